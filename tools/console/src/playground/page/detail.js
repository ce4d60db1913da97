// Explains one read. For a stale read, it shows the acknowledged write that the read missed.

import { bytes } from "../../page/lib/bytes.js";
import { el } from "../../page/lib/dom.js";
import { openPopup, prose, toned } from "./parts.js";
import { LEVELS, counted, errorWords, staleTone, time } from "./words.js";

/** @import {Missed, Read} from "./types.js" */

/**
 * @param {DOMRect} place
 * @param {string} level
 * @param {number} member
 * @param {Read} read
 * @param {HTMLElement} [footer]
 */
export function showRead(place, level, member, read, footer) {
  const title = `\`${level}\` read at member ${member}`;
  openPopup(place, title, el("div", { class: "detail" }, explain(level, member, read)), footer);
}

/**
 * @param {string} level
 * @param {number} member
 * @param {Read} read
 */
function explain(level, member, read) {
  if (read.error) return [toned("failed", `Failed after ${time(read.latency_ms)}`), el("p", {}, errorWords(read.error).long)];
  const proof = read.bound_ms === null ? "The answer proved no maximum age." : `The answer claimed an age of at most ${time(read.bound_ms)}.`;
  if (!read.missed) {
    const text = ["It returned ", value(read.value), ", and missed no write that was acknowledged before it began. ", proof, read.is_local && " The member answered from its own lease, and asked nobody."];
    return [toned("good", `Current, after ${time(read.latency_ms)}`), el("p", {}, text)];
  }
  const tone = staleTone(level, read.missed.stale_ms);
  const text = prose(judge(level, read, read.missed, proof));
  return [toned(tone, `${time(read.missed.stale_ms)} stale`), sequence(member, read, read.missed), el("p", {}, text)];
}

/**
 * Says whether a stale read's level allows it, and names a slow clock that explains it.
 * @param {string} level
 * @param {Read} read
 * @param {Missed} missed
 * @param {string} proof What the answer claimed about its age.
 */
function judge(level, read, { stale_ms, slow_clock }, proof) {
  const isAllowed = staleTone(level, stale_ms) !== "wrong";
  const clock = slow_clock !== null && `member ${slow_clock}'s clock was slowed`;

  if (isAllowed) {
    const excuse = clock && isBoundWrong(read) ? ` That was too low, because ${clock}.` : "";
    return `\`${level}\` allows this. ${proof}${excuse}`;
  }
  if (clock && LEVELS[level].needsClocks) return `\`${level}\` assumes that clocks keep time, but ${clock}. ${proof}`;
  return `\`${level}\` promises that this does not happen. ${proof}`;
}

/**
 * Whether a read was staler than its answer claimed, as it can be at a member whose clock is slow.
 * @param {Read} read
 */
export function isBoundWrong({ missed, bound_ms }) {
  return missed !== null && bound_ms !== null && missed.stale_ms > bound_ms;
}

/**
 * @param {number} member
 * @param {Read} read
 * @param {Missed} missed
 */
function sequence(member, read, missed) {
  const others = missed.count > 1 ? `, and ${counted(missed.count - 1, "more write")}` : "";
  return el(
    "ol",
    {},
    el("li", {}, `Member ${missed.by} acknowledged the write of `, value(missed.value), el("small", {}, `revision ${missed.revision}`)),
    el("li", { class: "gap" }, `${time(missed.stale_ms)} passed${others}`),
    el("li", {}, `The read began, and member ${member} returned `, value(read.value), el("small", {}, `revision ${read.revision}`)),
  );
}

/** @param {string | null} escaped */
function value(escaped) {
  return el("b", {}, escaped === null ? "nothing" : bytes(escaped));
}
