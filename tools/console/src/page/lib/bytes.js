// Shows keys, values and names. The API sends them in the escaped form that `escaped/mod.rs` defines.

import { el } from "./dom.js";

/** Matches a run of escapes. */
const ESCAPES = /((?:\\(?:x[0-9a-f]{2}|u\{[0-9a-f]+\}|[\\nrt]))+)/;
/** Escapes beyond this many runs are not marked, which keeps a binary value from creating countless elements. */
const MARKS_MAX = 1000;
/** @type {Record<string, string>} The escapes that ordinary text contains. */
const PLAIN = { "\\\\": "\\", "\\n": "\n", "\\t": "\t", "\\x20": " " };

/**
 * Shows escaped bytes. Text that needs no escape but for its backslashes appears as it is typed.
 * @param {string} escaped
 */
export function bytes(escaped) {
  const parts = escaped.split("\\\\");
  return parts.some((part) => part.includes("\\")) ? withEscapes(escaped) : isolated(parts.join("\\"));
}

/**
 * Shows escaped bytes, with every escape marked.
 * @param {string} escaped
 */
export function withEscapes(escaped) {
  const parts = escaped.split(ESCAPES);
  const marked = parts.slice(0, 2 * MARKS_MAX).map((part, i) => (i % 2 ? el("span", { class: "escape" }, part) : part));
  return isolated(marked, parts.slice(2 * MARKS_MAX).join(""));
}

/** @param {import("./dom.js").Child[]} parts */
function isolated(...parts) {
  return el("bdi", { class: "bytes", dir: "ltr" }, ...parts);
}

/**
 * Returns the ordinary text that escaped bytes stand for, or null if they contain anything invisible or invalid.
 * @param {string} escaped
 */
export function toPlain(escaped) {
  let isPlain = true;
  const text = escaped.replace(/\\(?:x20|.)/g, (escape) => {
    isPlain &&= escape in PLAIN;
    return PLAIN[escape] ?? escape;
  });
  return isPlain ? text : null;
}

/**
 * Escapes what the user has typed for the API. A backslash stands for itself, unless the user has asked for escapes.
 * @param {string} text
 * @param {boolean} hasEscapes
 */
export function fromTyped(text, hasEscapes) {
  return hasEscapes ? text : text.replaceAll("\\", "\\\\");
}
