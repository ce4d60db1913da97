// The last minute: faults, leaders, writes, and the reads of each level at each member.

import { get } from "../../page/lib/api.js";
import { el, fill } from "../../page/lib/dom.js";
import { showRead } from "./detail.js";
import { card } from "./parts.js";
import { LEVELS, staleTone } from "./words.js";

/** @import {Band, Panel, Run, Setup, Timeline} from "./types.js" */
/** @typedef {{level: string, member: number, at: number}} Target A read, named by its time. */

const SPAN_MS = 60_000;

/** A click this close to a stale or failed read means that read. */
const REACH_MS = 600;

/** Faults that overlap stack up to this many rows, and then share the last. */
const ROWS_MAX = 4;

/** The width of a character in a band's label, and of the label's padding. Both are rounded up. */
const CHARACTER_PX = 7.5;
const PADDING_PX = 10;

/**
 * @param {Setup} setup
 * @returns {Panel}
 */
export function timelinePanel(setup) {
  /** @type {Timeline} */
  let timeline = { faults: [], leaders: [], writes: [], reads: {} };
  let now = 0;
  /** @type {Target[]} The last read of each stale run, oldest first. */
  let stale = [];

  const [faults, leaders, writes] = ["faults", "leaders", "runs"].map((name) => el("div", { class: `track ${name}` }));
  const levels = Object.keys(LEVELS).map((level) => {
    const tracks = setup.members.map((member) => {
      const onclick = (/** @type {MouseEvent} */ event) => {
        const { right, width, top, height } = track.getBoundingClientRect();
        const at = snap(timeline.reads[level]?.[member] ?? [], now - ((right - event.clientX) / width) * SPAN_MS);
        if (at !== null) explain(new DOMRect(event.clientX, top, 0, height), { level, member, at });
      };
      const track = el("div", { class: "track runs", "data-member": member, onclick });
      return track;
    });
    const rows = tracks.flatMap((track, i) => [el("small", {}, `${setup.members[i]}`), track]);
    return { level, tracks, element: el("div", { class: "lane level", "data-level": level }, el("code", {}, level), rows) };
  });

  const latest = el("button", { class: "link" }, "Explain the last stale read");
  latest.addEventListener("click", () => browse(latest.getBoundingClientRect(), stale, stale.length - 1));
  const lanes = [lane("Faults", faults), lane("Leader", leaders), lane("Writes", writes), ...levels.map(({ element }) => element), lane("", axis())];
  return {
    element: card("timeline", "The last minute", [latest, legend()], el("div", { class: `lanes of-${setup.members.length}` }, lanes)),
    update(frame, shown) {
      levels.forEach(({ level, element }) => (element.hidden = !shown.includes(level)));
      if (!frame.timeline) return;
      [timeline, now] = [frame.timeline, frame.now];
      const msPerPixel = SPAN_MS / faults.clientWidth;
      drawBands(faults, timeline.faults, now, msPerPixel);
      drawBands(leaders, timeline.leaders, now, msPerPixel);
      drawRuns(writes, timeline.writes, now);
      for (const { level, tracks } of levels.filter(({ element }) => !element.hidden)) {
        tracks.forEach((track, i) => drawRuns(track, timeline.reads[level]?.[setup.members[i]] ?? [], now, level));
      }
      stale = staleReads(timeline, shown);
      latest.hidden = stale.length === 0;
    },
  };
}

/**
 * @param {string} name
 * @param {HTMLElement} track
 */
function lane(name, track) {
  return el("div", { class: "lane" }, el("span", {}, name), track);
}

function axis() {
  return el("div", { class: "axis" }, ["60 s ago", "45 s", "30 s", "15 s", "now"].map((label) => el("span", {}, el("span", {}, label))));
}

function legend() {
  const keys = Object.entries({ good: "current", stale: "stale, allowed", wrong: "stale, not allowed", slow: "slow write", failed: "error" });
  return el("p", { class: "legend" }, keys.map(([tone, words]) => el("span", {}, el("i", { class: `run ${tone}` }), words)));
}

/**
 * Places a span of time in a track.
 * @param {number} from
 * @param {number} to
 * @param {number} now
 */
function span(from, to, now) {
  const age = (/** @type {number} */ time) => Math.min(100, (100 * (now - time)) / SPAN_MS);
  return { right: `${age(to)}%`, width: `${age(from) - age(to)}%` };
}

/**
 * @param {HTMLElement} track
 * @param {Band[]} bands
 * @param {number} now
 * @param {number} msPerPixel A label that does not fit into its band stands before it.
 */
function drawBands(track, bands, now, msPerPixel) {
  /** @type {number[]} When the last band of each row ends. */
  const ends = [];
  const elements = bands.map(({ label, from, to }) => {
    const labelMs = (label.length * CHARACTER_PX + PADDING_PX) * msPerPixel;
    const rowFrom = (/** @type {number} */ start) => [...ends, -Infinity].findIndex((end) => end <= start);
    const hasRoomBefore = from - labelMs > now - SPAN_MS && rowFrom(from - labelMs) < ROWS_MAX;
    const isShort = (to ?? now) - from < labelMs && hasRoomBefore;

    const row = Math.min(rowFrom(isShort ? from - labelMs : from), ROWS_MAX - 1);
    ends[row] = to ?? Infinity;
    const style = { ...span(from, to ?? now, now), "--row": String(row) };
    return el("span", { class: isShort ? "band short" : "band", title: label, style }, el("span", {}, label));
  });
  fill(track, elements).style.setProperty("--rows", String(Math.max(1, ends.length)));
}

/**
 * @param {HTMLElement} track
 * @param {Run[]} runs
 * @param {number} now
 * @param {string} [level] the level of the reads; writes have none
 */
function drawRuns(track, runs, now, level) {
  const draw = (/** @type {Run} */ { kind, from, last, to, stale_ms }) =>
    el("i", { class: `run ${level && kind === "stale" ? staleTone(level, stale_ms) : kind}`, "data-single": from === last, style: span(from, to, now) });
  fill(track, runs.map(draw));
}

/**
 * Returns the time of the read that a click means, or null if there is none near it.
 * @param {Run[]} runs
 * @param {number} at
 */
function snap(runs, at) {
  const distance = (/** @type {Run} */ run) => Math.max(run.from - at, at - run.to, 0);
  const near = runs.filter((run) => distance(run) < REACH_MS).sort((a, b) => distance(a) - distance(b));
  const run = near.find(({ kind }) => kind !== "good") ?? near[0];
  return run ? Math.min(Math.max(at, run.from), run.last) : null;
}

/**
 * @param {Timeline} timeline
 * @param {string[]} levels
 */
function staleReads(timeline, levels) {
  const inLevel = (/** @type {string} */ level) =>
    Object.entries(timeline.reads[level] ?? {}).flatMap(([member, runs]) =>
      runs.filter(({ kind }) => kind === "stale").map((run) => ({ level, member: Number(member), at: run.last })),
    );
  return levels.flatMap(inLevel).sort((a, b) => a.at - b.at);
}

/**
 * Explains one of several reads, with buttons that lead to its neighbours. This is the keyboard's way to them.
 * @param {DOMRect} place
 * @param {Target[]} targets
 * @param {number} index
 */
function browse(place, targets, index) {
  const button = (/** @type {string} */ name, /** @type {number} */ other) =>
    el("button", { disabled: !(other in targets), onclick: () => browse(place, targets, other) }, name);
  explain(place, targets[index], el("footer", {}, button("Earlier", index - 1), button("Later", index + 1)));
}

/**
 * @param {DOMRect} place
 * @param {Target} target
 * @param {HTMLElement} [footer]
 */
async function explain(place, { level, member, at }, footer) {
  // The read is gone if another page has just started over.
  const read = await get("/playground/read", { level, member, at_ms: at }).catch(() => null);
  if (read) showRead(place, level, member, read, footer);
}
