// How the page names levels, errors and times.

/** @type {Record<string, {promise: string, use?: string, isNeverStale?: boolean, needsClocks?: boolean, staleMsMax?: number}>} In the order of the grid. */
export const LEVELS = {
  linearizable: { promise: "Never stale. It checks with a majority first.", use: "locks, money, decisions", isNeverStale: true },
  lease: { promise: "Never stale, if clocks keep time. The leader answers alone.", use: "fast reads at the leader", isNeverStale: true, needsClocks: true },
  eventual: { promise: "Any member answers at once, maybe with old data.", use: "caches, dashboards" },
  "leader-local": { promise: "Whoever believes it leads answers, unchecked." },
  bounded: { promise: "At most 500 ms old, or an error. Read once a second.", staleMsMax: 500, needsClocks: true },
  session: { promise: "Waits for the client's own last write. Read once a second." },
  "lease-or-index": { promise: "Asks a majority if the lease has run out. Read once a second.", isNeverStale: true, needsClocks: true },
  log: { promise: "Never stale. Costs as much as a write. Read once a second.", isNeverStale: true },
};

/** The levels that cover most needs. */
export const MAIN_LEVELS = Object.keys(LEVELS).filter((level) => LEVELS[level].use);

/** @type {Record<string, [string, string]>} For each error, two words and a sentence. */
const ERRORS = {
  no_quorum: ["no majority", "The member could not reach a majority, so it refused rather than guess."],
  no_leader: ["no leader", "The member knew of no leader, so it refused rather than guess."],
  not_leader: ["not the leader", "The member knew that it was not the leader."],
  lease_expired: ["lease expired", "The leader had not heard from a majority in time, so its lease had run out."],
  too_stale: ["too old", "The member could not prove that its data was recent enough."],
  wait_timeout: ["behind", "The member did not catch up with the client's last write in time."],
  not_ready: ["not ready", "After a restart, a member answers only once a majority has confirmed its log. It also refuses while its disk hangs."],
  deadline: ["timed out", "No answer came within a second."],
  connection: ["no connection", "The member was down, or had been silent for so long that the client hung up."],
  unknown_outcome: ["outcome unknown", "The write may or may not have been applied."],
};

/** @param {string} reason */
export function errorWords(reason) {
  const [short, long] = ERRORS[reason] ?? [reason.replaceAll("_", " "), `The member answered with the error ${reason}.`];
  return { short, long };
}

/**
 * Formats a time with two or three digits.
 * @param {number} ms
 */
export function time(ms) {
  if (ms < 10) return `${ms.toFixed(1)}\u00a0ms`;
  if (ms < 1000) return `${ms.toFixed(0)}\u00a0ms`;
  return ms < 120_000 ? `${(ms / 1000).toFixed(ms < 10_000 ? 1 : 0)}\u00a0s` : `${(ms / 60_000).toFixed(0)}\u00a0min`;
}

/**
 * @param {number} count
 * @param {string} [noun] In the singular.
 */
export function counted(count, noun) {
  return count.toLocaleString("en") + (noun ? ` ${noun}${count === 1 ? "" : "s"}` : "");
}

/**
 * Returns the tone of a stale read: wrong if its level promises that it cannot be that stale.
 * @param {string} level
 * @param {number} [staleMs]
 * @returns {import("./types.js").Tone}
 */
export function staleTone(level, staleMs = 0) {
  const { isNeverStale, staleMsMax = Infinity } = LEVELS[level];
  return isNeverStale || staleMs > staleMsMax ? "wrong" : "stale";
}
