// A text field turns every line ending into LF. This gives an edited text its own line endings back.

import { align } from "./align.js";

const ENDING = /\r\n?|\n/g;
const BYTE_ORDER_MARK = "\ufeff";

/**
 * A text, split into what a field shows and what it cannot show.
 * @typedef {object} Text
 * @property {string} mark The byte order mark, if any. It stays out of the field, where typing could move or delete it unseen.
 * @property {string} shown With LF for every line ending.
 * @property {string[]} endings The ending of each line. The last of them also applies to any further lines.
 */

/**
 * @param {string} text
 * @returns {Text}
 */
export function split(text) {
  const mark = text.startsWith(BYTE_ORDER_MARK) ? BYTE_ORDER_MARK : "";
  return { mark, shown: text.slice(mark.length).replace(ENDING, "\n"), endings: text.match(ENDING) ?? [] };
}

/** @param {Text} text */
export function join({ mark, shown, endings }) {
  const lines = shown.split("\n");
  const parts = [mark];
  for (const [i, line] of lines.slice(0, -1).entries()) {
    const ending = endingOf(endings, i);
    // A CR and an LF with nothing between them would be one ending, and the empty line would be lost.
    const wouldMerge = parts.at(-1) === "\r" && line === "" && ending === "\n";
    parts.push(line, wouldMerge ? "\r\n" : ending);
  }
  return parts.join("") + lines.at(-1);
}

/**
 * Returns the part of a text between two positions in its field.
 * @param {Text} text
 * @param {number} start
 * @param {number} end
 */
export function excerpt({ shown, endings }, start, end) {
  const first = Math.min(breaksIn(shown.slice(0, start)), endings.length - 1);
  return join({ mark: "", shown: shown.slice(start, end), endings: endings.slice(first) });
}

/**
 * Returns a text after typing. A line keeps its ending, also if it was edited. A new line ends like the line above it.
 * @param {Text} text
 * @param {string} shown What the field holds now.
 * @returns {Text}
 */
export function edited(text, shown) {
  const { mark, endings } = text;
  if (endings.every((ending) => ending === endings[0])) return { mark, shown, endings };

  const origins = originsOf(shown.split("\n"), text.shown.split("\n"));
  return { mark, shown, endings: origins.map((origin) => endingOf(endings, origin)) };
}

/**
 * Returns a text after a paste, whose lines keep their own endings. Returns null if the paste is not in the field.
 * @param {Text} text
 * @param {string} paste
 * @param {string} shown What the field holds now.
 * @param {number} end Where the paste ends in the field.
 * @returns {Text | null}
 */
export function pasted(text, paste, shown, end) {
  const inserted = paste.replace(ENDING, "\n");
  const start = end - inserted.length;
  if (start < 0 || !shown.startsWith(inserted, start)) return null;

  const old = Array.from({ length: breaksIn(text.shown) }, (_, i) => endingOf(text.endings, i));
  const above = old.slice(0, breaksIn(shown.slice(0, start)));
  const below = old.slice(old.length - breaksIn(shown.slice(end)));
  const endings = [...above, ...(paste.match(ENDING) ?? []), ...below];

  const bringsMark = start === 0 && paste.startsWith(BYTE_ORDER_MARK);
  return { mark: bringsMark ? "" : text.mark, shown, endings: endings.length > 0 ? endings : text.endings.slice(0, 1) };
}

/**
 * @param {string[]} endings
 * @param {number} line
 */
function endingOf(endings, line) {
  return endings[line] ?? endings.at(-1) ?? "\n";
}

/** @param {string} shown */
function breaksIn(shown) {
  return shown.split("\n").length - 1;
}

/**
 * Returns for each line the index of the old line that it is, replaces or follows.
 * @param {string[]} lines
 * @param {string[]} oldLines
 */
function originsOf(lines, oldLines) {
  const origins = [];
  // The old lines from `unclaimed` up to `passed` were removed, and no line has replaced them yet.
  let [unclaimed, passed] = [0, 0];
  for (const { sign } of align(oldLines, lines)) {
    if (sign === "−") {
      passed++;
    } else if (sign === " ") {
      origins.push(passed++);
      unclaimed = passed;
    } else {
      origins.push(unclaimed < passed ? unclaimed++ : Math.max(passed - 1, 0));
    }
  }
  return origins;
}
