// The changes of a key, and the difference between two of its versions.

import { el, fill } from "../../lib/dom.js";
import { read } from "../live.js";
import { badge, button, preview, row, table } from "../parts.js";
import { difference } from "./diff.js";

/** @typedef {import("../../lib/api.js").U64} U64 */
/** @typedef {import("./detail.js").Snapshot} Snapshot */
/** @typedef {import("./detail.js").Version<import("../parts.js").Preview>} Summary */
/** @typedef {{revision: U64, until: U64, version: Summary | null, time: string | null}} Change A deletion has no version. */
/** @typedef {{changes: Change[], next: U64 | null, is_compacted: boolean}} Page */

/**
 * @param {import("./editor.js").Base} base
 * @param {((old: Snapshot) => void) | null} restore Offers to restore an old version.
 * @param {import("./index.js").Context} context
 */
export function history({ key, now }, restore, context) {
  const [body, notices, footer, comparison] = [el("tbody"), el("div"), el("p", { class: "quiet small" }), el("div")];
  const versions = table("versions", ["Version", "Revision", "Value", "Written", "From", "To", ""], body);
  /** @type {(change: Change, notices: HTMLElement) => Promise<Snapshot | undefined>} */
  const open = async (change, notices) =>
    isCurrent(change) ? now : read("/keys/value", { key, revision: change.until, stale: context.stale }, { ...context, notices });
  const isCurrent = (/** @type {Change} */ change) => change.revision === now.version?.mod_revision;

  /** @type {{from?: Change, to?: Change}} The versions that are compared. */
  const chosen = {};
  let comparisons = 0;

  async function compare() {
    if (!chosen.from || !chosen.to) return;
    const ticket = ++comparisons;
    const [older, newer] = [chosen.from, chosen.to];

    // One after the other, so that a successful read does not clear the notice of a failed one.
    const problems = el("div");
    fill(comparison, problems);
    const from = (await open(older, problems))?.version;
    const to = from && (await open(newer, problems))?.version;
    if (ticket !== comparisons || !from || !to) return;
    fill(comparison, el("h3", {}, `From revision ${from.mod_revision} to revision ${to.mod_revision}`), difference(from.value, to.value));
  }

  /**
   * @param {"from" | "to"} side
   * @param {Change} change
   */
  function radio(side, change) {
    const onchange = () => {
      chosen[side] = change;
      compare();
    };
    const label = `Compare ${side} version ${change.version?.version}, of revision ${change.revision}`;
    return el("input", { type: "radio", name: side, "aria-label": label, checked: chosen[side] === change, onchange });
  }

  /** @param {Change} change */
  function changeRow(change) {
    const { revision, version } = change;
    const time = change.time ?? "unknown";
    if (version === null) return row("–", revision, badge("bad", "deleted"), time, null, null, null);

    // A failure appears directly below the version that it concerns.
    const problems = el("div");
    const below = el("tr", { class: "problems" }, el("td", { colspan: 7 }, problems));
    const offer = async () => {
      line.after(below);
      const old = await open(change, problems);
      if (old) restore?.(old);
    };
    const action = restore && !isCurrent(change) && button("Restore", offer, "link");
    const line = row(version.version, revision, preview(version.value), time, radio("from", change), radio("to", change), action);
    return line;
  }

  /** @param {Page} page */
  function ending({ changes, next, is_compacted }) {
    if (next !== null) return button("Older versions", () => load(next), "link");
    if (is_compacted) return changes.at(-1)?.version?.version === 1 ? "Any earlier changes were compacted." : "Older versions were compacted.";
    if (context.stale) return "Deletions, and the versions before them, are listed only with current data.";
    return body.childElementCount === 0 && "The kept history has no change of this key.";
  }

  /** @param {U64} revision */
  async function load(revision) {
    fill(footer, "Loading…");
    /** @type {Page | undefined} */
    const page = await read("/keys/history", { key, revision, stale: context.stale }, { ...context, notices });
    if (!page) return void fill(footer);

    if (!chosen.to) {
      [chosen.to, chosen.from] = page.changes.filter((change) => change.version);
      compare();
    }
    body.append(...page.changes.map(changeRow));
    versions.hidden = body.childElementCount === 0;
    fill(footer, ending(page));
  }

  versions.hidden = true;
  load(now.revision);
  return el("section", { class: "history" }, el("h3", {}, "History"), versions, notices, footer, comparison);
}
