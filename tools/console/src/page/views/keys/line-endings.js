// A text field turns every line ending into LF. This gives an edited text its own line endings back.

import { align } from "./align.js";

const ENDING = /\r\n?|\n/g;
const BYTE_ORDER_MARK = "\ufeff";

/**
 * Returns a text as a field shows it. The byte order mark is left out, because typing could move or delete it unseen.
 * @param {string} text
 */
export function forField(text) {
  return text.slice(markOf(text).length).replace(ENDING, "\n");
}

/**
 * Returns what a field holds, with the byte order mark and the line endings of the text that it started with.
 * A line keeps its ending, also if it was edited. A new line ends like the line above it.
 * @param {string} typed
 * @param {string} original
 */
export function fromField(typed, original) {
  const endings = original.match(ENDING) ?? ["\n"];
  if (endings.every((ending) => ending === endings[0])) return markOf(original) + typed.replaceAll("\n", endings[0]);

  const lines = typed.split("\n");
  const origins = originsOf(lines, forField(original).split("\n"));
  const parts = [markOf(original)];
  for (const [i, line] of lines.slice(0, -1).entries()) {
    const ending = endings[Math.min(origins[i], endings.length - 1)];
    // A CR and an LF with nothing between them would be one ending, and the empty line would be lost.
    const wouldMerge = parts.at(-1) === "\r" && line === "" && ending === "\n";
    parts.push(line, wouldMerge ? "\r\n" : ending);
  }
  return parts.join("") + lines.at(-1);
}

/** @param {string} text */
function markOf(text) {
  return text.startsWith(BYTE_ORDER_MARK) ? BYTE_ORDER_MARK : "";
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
