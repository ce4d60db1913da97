// The shapes that `view/mod.rs` sends. Times are in milliseconds. Only the type checker reads this file.

/**
 * @typedef {{title: string, action: string}} Step
 * @typedef {{id: string, title: string, teaser: string, unfolds: string | null, steps: Step[], lesson: string}} Story
 * @typedef {{members: number[], endpoints: string[], key: string, lease_ms: number, stories: Story[]}} Setup
 *
 * @typedef {"good" | "stale" | "failed" | "wrong" | "excused" | "plain"} Tone
 * @typedef {{label: string, value: string, error: string | null, tone: Tone}} Fact
 * @typedef {{id: string, step: number, observed: {text: string, facts: Fact[]} | null, surprise: string | null}} Progress
 * @typedef {{name: string, states: {label: string, tone: Tone}[]}} Part
 *
 * @typedef {{kind: string, member?: number, a?: number, b?: number, from?: number, to?: number}} Fault
 * @typedef {{id: number, role: string, term: number, revision: number, lease_left_ms: number, region: string | null}} Member
 * @typedef {{a: number, b: number, is_cut_from_a: boolean, is_cut_from_b: boolean, round_trip_ms: number}} Link
 *
 * @typedef {{value: string, revision: number, by: number, stale_ms: number, count: number, slow_clock: number | null}} Missed
 * @typedef {{at: number, latency_ms: number, value: string | null, revision: number, error: string | null, bound_ms: number | null, missed: Missed | null, is_local: boolean}} Read
 * @typedef {{read: Read | null, typical_ms: number | null, waiting_ms: number | null}} Cell
 * @typedef {{written: string | null, write_ms: number | null, write_error: string | null, cells: Record<string, Cell[]>}} Grid
 *
 * @typedef {{label: string, from: number, to: number | null}} Band
 * @typedef {{kind: "good" | "stale" | "slow" | "failed", from: number, last: number, to: number, stale_ms: number}} Run
 * @typedef {{faults: Band[], leaders: Band[], writes: Run[], reads: Record<string, Record<number, Run[]>>}} Timeline
 *
 * @typedef {{reads: number, stale: number, excused: number, worst_ms: number}} Counts
 * @typedef {object} Ruling
 * @property {"ok" | "unknown" | "violated" | null} verdict
 * @property {string | null} why
 * @property {{label: "ok" | "excused" | "unknown" | "void" | "violated", text: string}} headline
 * @property {Record<string, Counts>} levels
 * @property {number} unchecked
 * @property {string | null} saves
 *
 * @typedef {object} Frame
 * @property {number} now
 * @property {number | null} leader
 * @property {Member[]} members
 * @property {Link[]} links
 * @property {Fault[]} faults
 * @property {Grid} grid
 * @property {Timeline | null} timeline Null if the last one still serves.
 * @property {Ruling} ruling
 * @property {Progress | null} story
 * @property {Part[]} scene Empty unless a story shows it instead of the levels.
 *
 * @typedef {{element: HTMLElement, update: (frame: Frame, levels: string[]) => void}} Panel `levels` are those on show.
 */

export {};
