// Shows keys, values and names. The API sends them in the escaped form that `escaped/mod.rs` defines.

import { el } from "./dom.js";

/** Matches a run of escapes. */
const ESCAPES = /((?:\\(?:x[0-9a-f]{2}|u\{[0-9a-f]+\}|[\\nrt]))+)/;
/** Escapes beyond this many runs are not marked, which keeps a binary value from creating countless elements. */
const MARKS_MAX = 1000;
/** @type {Record<string, string>} The escapes that ordinary text contains. */
const PLAIN = { "\\\\": "\\", "\\n": "\n", "\\t": "\t", "\\x20": " " };

/**
 * Shows escaped bytes, with the escapes marked.
 * @param {string} escaped
 */
export function bytes(escaped) {
  const parts = escaped.split(ESCAPES);
  const marked = parts.slice(0, 2 * MARKS_MAX).map((part, i) => (i % 2 ? el("span", { class: "escape" }, part) : part));
  return el("bdi", { class: "bytes", dir: "ltr" }, marked, parts.slice(2 * MARKS_MAX).join(""));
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
 * Escapes ordinary text for the API.
 * @param {string} text
 */
export function fromPlain(text) {
  return text.replaceAll("\\", "\\\\");
}
