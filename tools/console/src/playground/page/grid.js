// The latest read of each level at each member.

import { bytes } from "../../page/lib/bytes.js";
import { configure, el } from "../../page/lib/dom.js";
import { roleOf } from "./cluster.js";
import { isBoundWrong, showRead } from "./detail.js";
import { card, drawer, toned } from "./parts.js";
import { LEVELS, MAIN_LEVELS, errorWords, staleTone, time } from "./words.js";

/** @import {Cell, Frame, Grid, Panel, Read, Setup, Tone} from "./types.js" */

/** A cell stops showing its last answer once the next read has waited this long. */
const WAITING_MS = 300;

/** After a write, the grid waits this long for the reads that follow it, so that both appear together. */
const ROUND_MS = 300;

/**
 * @param {Setup} setup
 * @param {(isUnfolded: boolean) => void} unfold
 * @returns {Panel}
 */
export function gridPanel(setup, unfold) {
  const written = el("p", { class: "written" });
  const drawWritten = drawer(written, lastWrite);
  const roles = setup.members.map(() => el("small"));
  const heads = setup.members.map((id, i) => el("th", { scope: "col" }, `Member ${id} `, roles[i]));
  const rows = Object.keys(LEVELS).map((level) => rowView(level, setup.members));
  const head = el("thead", {}, el("tr", {}, el("th", { scope: "col" }, el("small", {}, "Consistency level")), heads));
  const table = el("table", { class: `of-${heads.length}`, style: { "--members": String(heads.length) } }, head, el("tbody", {}, rows.map((row) => row.element)));

  const more = el("button", { class: "link", "aria-expanded": "false" }, "Show all eight levels");
  more.addEventListener("click", () => {
    const isUnfolded = more.ariaExpanded !== "true";
    Object.assign(more, { ariaExpanded: String(isUnfolded), textContent: isUnfolded ? "Show the main levels" : "Show all eight levels" });
    unfold(isUnfolded);
  });
  const key = el("span", {}, "Current: missed no earlier write. Age: as the answer proves it.");
  const element = card("reads", "What a read returns", written, table, el("footer", {}, more, key));
  /** @type {{grid: Grid, at: number} | null} */
  let shown = null;
  return {
    element,
    update(frame, levels) {
      if (!shown || Math.abs(frame.now - shown.at) > ROUND_MS || !isMidRound(frame.grid)) shown = { grid: frame.grid, at: frame.now };
      const { grid } = shown;

      element.hidden = levels.length === 0;
      drawWritten({ written: grid.written, write_ms: grid.write_ms, write_error: grid.write_error });
      frame.members.forEach((member, i) => (roles[i].textContent = roleOf(frame, member)));
      element.classList.toggle("dense", levels.length > MAIN_LEVELS.length);
      rows.forEach((row) => row.update({ ...frame, grid }, levels));
    },
  };
}

/**
 * Whether a read missed no write, but began before the last one was acknowledged.
 * @param {Read | null} read
 * @param {string | null} written
 */
function isOvertaken(read, written) {
  return read !== null && !read.error && !read.missed && Number(read.value) < Number(written);
}

/**
 * Whether some of the levels that are read after every write have not seen the last one yet.
 * @param {Grid} grid
 */
function isMidRound({ cells, written }) {
  const isDue = (/** @type {Cell} */ cell) => isOvertaken(cell.read, written) && (cell.waiting_ms ?? 0) <= WAITING_MS;
  return MAIN_LEVELS.some((level) => cells[level].some(isDue));
}

/** @param {Omit<Grid, "cells">} grid */
function lastWrite({ written, write_ms, write_error }) {
  const failure = write_error && toned("failed", `writes fail: ${errorWords(write_error).short}`);
  const latency = !failure && write_ms !== null && el("small", {}, `took ${time(write_ms)}`);
  return [failure, el("span", {}, "Last acknowledged write", el("b", {}, written ?? "–")), latency];
}

/**
 * @param {string} level
 * @param {number[]} members
 */
function rowView(level, members) {
  const { promise, use } = LEVELS[level];
  const cells = members.map((member) => cellView(level, member));
  const head = el("th", { scope: "row" }, el("code", {}, level), el("span", {}, promise), use && el("span", { class: "use" }, `For ${use}`));
  const element = el("tr", { "data-level": level }, head, cells.map((cell) => el("td", {}, cell.element)));
  return {
    element,
    /**
     * @param {Frame} frame
     * @param {string[]} levels
     */
    update(frame, levels) {
      element.hidden = !levels.includes(level);
      if (element.hidden) return;
      const isOffered = (/** @type {number} */ i) => level !== "leader-local" || frame.members[i].role === "leader";
      cells.forEach((cell, i) => cell.update(isOffered(i) ? frame.grid.cells[level][i] : null, frame.grid.written));
    },
  };
}

/**
 * @param {string} level
 * @param {number} member
 */
function cellView(level, member) {
  /** @type {Read | null} */
  let read = null;
  const element = el("button", { class: "cell", "data-member": member, "aria-haspopup": "dialog" });
  element.addEventListener("click", () => read && showRead(element.getBoundingClientRect(), level, member, read));
  const draw = drawer(element, content);
  return {
    element,
    /**
     * @param {Cell | null} cell Null if the member does not offer the level.
     * @param {string | null} written
     */
    update(cell, written) {
      read = cell?.read ?? null;
      const summary = summarize(level, cell, written);
      configure(element, { "data-tone": summary.tone });
      draw(summary);
    },
  };
}

/** @typedef {{tone: Tone, state: string, value?: string, notes: string[]}} Summary */

/**
 * @param {string} level
 * @param {Cell | null} cell
 * @param {string | null} written The last acknowledged value.
 * @returns {Summary}
 */
function summarize(level, cell, written) {
  if (!cell) return { tone: "plain", state: "not the leader", notes: [] };
  const { read, typical_ms, waiting_ms } = cell;
  if (read?.error) return { tone: "failed", state: "error", notes: [errorWords(read.error).short] };
  if (!read || (waiting_ms ?? 0) > WAITING_MS) return { tone: "plain", state: "waiting…", notes: [] };
  const age = isBoundWrong(read) ? "claims" : "age";
  const proof = read.bound_ms === null ? "age not proved" : `${age} ≤ ${time(read.bound_ms).replace(/\.0(?=\sms)/, "")}`;
  const answer = { value: read.value ?? "none", notes: [`took ${time(typical_ms ?? read.latency_ms)}`, proof] };
  if (isOvertaken(read, written)) return { tone: "good", state: "earlier", ...answer };
  if (!read.missed) return { tone: "good", state: read.is_local ? "current, local" : "current", ...answer };
  return { tone: staleTone(level, read.missed.stale_ms), state: `${time(read.missed.stale_ms)} stale`, ...answer };
}

/** @param {Summary} summary */
function content({ tone, state, value, notes }) {
  return [value !== undefined && el("b", {}, bytes(value)), toned(tone, state), ...notes.map((note) => el("small", {}, note))];
}
