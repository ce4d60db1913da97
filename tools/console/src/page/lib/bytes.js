// Shows keys, values and names. The API sends them in the escaped form that `escaped/mod.rs` defines.

import { el } from "./dom.js";

/** Matches a run of escapes. */
const ESCAPES = /((?:\\(?:x[0-9a-f]{2}|u\{[0-9a-f]+\}|[\\nrt]))+)/;
/** Escapes beyond this many runs are not marked, which keeps a binary value from creating countless elements. */
const MARKS_MAX = 1000;
/** @type {Record<string, string>} The escapes that ordinary text contains. */
const PLAIN = { "\\\\": "\\", "\\n": "\n", "\\t": "\t", "\\x20": " " };
/** @type {Record<string, string>} The escapes that have a letter. */
const NAMED = { ...PLAIN, "\\r": "\r" };
/** Matches a run of characters that a reader cannot see. Spaces, tabs, line feeds and the parts of an emoji are seen. */
const INVISIBLE = /((?:(?![ \t\n]|(?<=[\p{ExtPict}\p{EMod}]\ufe0f?)[\ufe0f\u200d])[\p{C}\p{Z}\p{DI}])+)/u;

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
  return isolated(...marked(escaped.split(ESCAPES)));
}

/**
 * Shows text, with a marked escape in place of each invisible character.
 * @param {string} text
 */
export function withInvisibles(text) {
  // An escape without its mark would look like text, so the characters beyond the last mark stay as they are.
  const parts = text.split(INVISIBLE).map((part, i) => (i % 2 && i < 2 * MARKS_MAX ? toEscaped(part) : part));
  return el("span", {}, ...marked(parts));
}

/** @param {string[]} parts Every second one consists of escapes. */
function marked(parts) {
  const first = parts.slice(0, 2 * MARKS_MAX).map((part, i) => (i % 2 ? el("span", { class: "escape" }, part) : part));
  return [first, parts.slice(2 * MARKS_MAX).join("")];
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
 * Returns the text that escaped bytes stand for, or null if they are not UTF-8 or have an invalid escape.
 * @param {string} escaped
 */
export function toText(escaped) {
  /** @type {(escape: string, bytes?: string, codePoint?: string) => string} */
  const decode = (escape, bytes, codePoint) => {
    if (bytes) return decodeURIComponent(bytes.replaceAll("\\x", "%"));
    if (codePoint) return String.fromCodePoint(parseInt(codePoint, 16));
    if (escape in NAMED) return NAMED[escape];
    throw new RangeError("not an escape");
  };

  try {
    const text = escaped.replace(/((?:\\x\p{AHex}{2})+)|\\u\{(\p{AHex}+)\}|\\.?/gu, decode);
    return text.isWellFormed() ? text : null;
  } catch {
    return null;
  }
}

/**
 * Returns a text in the escaped form, which is one line of visible characters.
 * @param {string} text
 */
export function toEscaped(text) {
  return text.replace(/(?! )[\\\p{C}\p{Z}\p{DI}]/gu, (character) => {
    const digits = Number(character.codePointAt(0)).toString(16);
    const named = Object.keys(NAMED).find((escape) => NAMED[escape] === character);
    return named ?? (character < "\x80" ? `\\x${digits.padStart(2, "0")}` : `\\u{${digits}}`);
  });
}

/**
 * Escapes what the user has typed for the API. A backslash stands for itself, unless the user has asked for escapes.
 * @param {string} text
 * @param {boolean} hasEscapes
 */
export function fromTyped(text, hasEscapes) {
  return hasEscapes ? text : text.replaceAll("\\", "\\\\");
}
