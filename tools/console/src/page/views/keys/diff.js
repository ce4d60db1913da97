// The difference between two values, line by line.

import { toPlain, withEscapes } from "../../lib/bytes.js";
import { el } from "../../lib/dom.js";
import { count } from "../format.js";
import { align, sharedEnds } from "./align.js";

/** @typedef {import("./align.js").Line} Line */

const LINES_SHOWN_MAX = 400;
const CONTEXT_LINES = 3;
/** A long line shows this many words and signs on each side of its change, and this many characters of it. */
const CONTEXT_TOKENS = 40;
const CHARACTERS_MAX = 2000;
/** An escape, a word or a character. */
const TOKEN = /\\(?:x..|u\{\w+\}|.)|\w{1,32}|./gsu;

/**
 * @param {string} from An escaped value.
 * @param {string} to
 */
export function difference(from, to) {
  if (from === to) return el("p", { class: "quiet" }, "The values are the same.");
  const [plainFrom, plainTo] = [toPlain(from), toPlain(to)];
  const isPlain = plainFrom !== null && plainTo !== null;
  const lines = isPlain ? align(plainFrom.split("\n"), plainTo.split("\n")) : align(escapedLines(from), escapedLines(to));
  const shown = nearChanges(lines);
  const rows = shown.slice(0, LINES_SHOWN_MAX).flatMap((index, i) => [
    index > (shown[i - 1] ?? -1) + 1 && el("div", { class: "skip" }, count(index - (shown[i - 1] ?? -1) - 1, "unchanged line")),
    lineRow(lines, index, isPlain ? (text) => text : withEscapes),
  ]);
  const cut = shown.length > LINES_SHOWN_MAX && el("div", { class: "skip" }, "The rest is not shown. Download both versions to compare them.");
  return el("div", { class: "diff", tabindex: 0, role: "group", "aria-label": "Difference" }, rows, cut);
}

/** @param {string} escaped */
function escapedLines(escaped) {
  return escaped.replace(/\\./g, (escape) => (escape === "\\n" ? "\n" : escape)).split("\n");
}

/**
 * Returns the indices of the changed lines and their neighbours.
 * @param {Line[]} lines
 */
function nearChanges(lines) {
  const around = (/** @type {number} */ i) => lines.slice(Math.max(0, i - CONTEXT_LINES), i + CONTEXT_LINES + 1);
  return [...lines.keys()].filter((i) => around(i).some((line) => line.sign !== " "));
}

/**
 * Shows a line. If it replaces exactly one other line, or is replaced by one, the part that differs is marked.
 * @param {Line[]} lines
 * @param {number} index
 * @param {(text: string) => Node | string} show
 */
function lineRow(lines, index, show) {
  const { sign, text } = lines[index];
  const removed = sign === "−" ? index : index - 1;
  const signs = [-1, 0, 1, 2].map((offset) => lines[removed + offset]?.sign ?? " ").join("");
  const isPaired = sign !== " " && signs === " −+ ";
  const [before, changed, after] = isPaired ? split(text, lines[sign === "−" ? index + 1 : removed].text) : [clip(text), "", ""];
  const tag = /** @type {const} */ ({ " ": "div", "−": "del", "+": "ins" })[sign];
  return el(tag, { "data-sign": sign }, show(before), changed && el("mark", {}, show(changed)), show(after));
}

/**
 * Splits a line into what comes before its difference from another line, the difference, and what comes after.
 * @param {string} text
 * @param {string} other
 */
function split(text, other) {
  const tokens = text.match(TOKEN) ?? [];
  const [start, shared] = sharedEnds(tokens, other.match(TOKEN) ?? []);
  const end = tokens.length - shared;
  const join = (/** @type {number} */ from, /** @type {number} */ to) => tokens.slice(Math.max(0, from), to).join("");
  return [
    (start > CONTEXT_TOKENS ? "…" : "") + join(start - CONTEXT_TOKENS, start),
    clip(join(start, end)),
    join(end, end + CONTEXT_TOKENS) + (shared > CONTEXT_TOKENS ? "…" : ""),
  ];
}

/** @param {string} text */
function clip(text) {
  return text.length > CHARACTERS_MAX ? `${text.slice(0, CHARACTERS_MAX)}…` : text;
}
