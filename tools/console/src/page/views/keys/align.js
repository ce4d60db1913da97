// Finds the lines that two texts share.

/** @typedef {{sign: " " | "−" | "+", text: string}} Line */

/** Beyond this many pairs of lines, the changed part is split first, because aligning it is quadratic. */
const PAIRS_MAX = 4_000_000;

/**
 * Returns how many items two lists share at their start, and how many more at their end.
 * @param {string[]} a
 * @param {string[]} b
 */
export function sharedEnds(a, b) {
  const length = Math.min(a.length, b.length);
  let [start, end] = [0, 0];
  while (start < length && a[start] === b[start]) start++;
  while (start + end < length && a.at(-1 - end) === b.at(-1 - end)) end++;
  return [start, end];
}

/**
 * @param {Line["sign"]} sign
 * @param {string[]} texts
 */
function signed(sign, texts) {
  return texts.map((text) => ({ sign, text }));
}

/**
 * Returns the lines of both values in one list, each marked as kept, removed or added. Where lines are replaced, the
 * removed ones come first.
 * @param {string[]} from
 * @param {string[]} to
 */
export function align(from, to) {
  const [start, end] = sharedEnds(from, to);
  const [a, b] = [from, to].map((lines) => lines.slice(start, lines.length - end));
  const middle = a.length * b.length > PAIRS_MAX ? alignInHalves(a, b) : alignExactly(a, b);
  return [...signed(" ", from.slice(0, start)), ...middle, ...signed(" ", from.slice(from.length - end))];
}

/**
 * Splits both lists at a line that occurs once in each. If there is none, all lines count as replaced.
 * @param {string[]} a
 * @param {string[]} b
 * @returns {Line[]}
 */
function alignInHalves(a, b) {
  const [inA, inB] = [a, b].map((lines) => Map.groupBy(lines.keys(), (i) => lines[i]));
  const unique = a.filter((text) => inA.get(text)?.length === 1 && inB.get(text)?.length === 1);
  if (unique.length === 0) return [...signed("−", a), ...signed("+", b)];

  const text = unique[Math.floor(unique.length / 2)];
  const [i, j] = [a.indexOf(text), b.indexOf(text)];
  return [...align(a.slice(0, i), b.slice(0, j)), { sign: " ", text }, ...align(a.slice(i + 1), b.slice(j + 1))];
}

/**
 * Keeps a longest common subsequence of the lines.
 * @param {string[]} a
 * @param {string[]} b
 */
function alignExactly(a, b) {
  // The cell for i and j holds the length of that subsequence for the lines from a[i] and b[j] on.
  const width = b.length + 1;
  const lengths = new Uint16Array((a.length + 1) * width);
  const at = (/** @type {number} */ i, /** @type {number} */ j) => lengths[i * width + j];
  for (let i = a.length - 1; i >= 0; i--) {
    for (let j = b.length - 1; j >= 0; j--) {
      lengths[i * width + j] = a[i] === b[j] ? at(i + 1, j + 1) + 1 : Math.max(at(i + 1, j), at(i, j + 1));
    }
  }

  /** @type {Line[][]} */
  const runs = [];
  let [i, j, changedI, changedJ] = [0, 0, 0, 0];
  while (i < a.length && j < b.length) {
    if (a[i] === b[j]) {
      runs.push(signed("−", a.slice(changedI, i)), signed("+", b.slice(changedJ, j)), signed(" ", [a[i]]));
      [changedI, changedJ] = [++i, ++j];
    } else if (at(i + 1, j + 1) === at(i, j)) {
      // Of equally good choices, a line that was edited in place is the likeliest.
      [i, j] = [i + 1, j + 1];
    } else if (at(i + 1, j) >= at(i, j + 1)) {
      i++;
    } else {
      j++;
    }
  }
  return [...runs.flat(), ...signed("−", a.slice(changedI)), ...signed("+", b.slice(changedJ))];
}
