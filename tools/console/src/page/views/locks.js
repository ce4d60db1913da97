// The tab "Locks": each lock or election, with its holders and its queue.

import { bytes } from "../lib/bytes.js";
import { el } from "../lib/dom.js";
import { command } from "./command.js";
import { number } from "./format.js";
import { poll } from "./live.js";
import { badge, bytesLookup, empty, heading, href, layOut, leaseLink, notice, pager, preview, refresh, rowWithId, table, typed } from "./parts.js";

/** @typedef {import("../lib/api.js").U64} U64 */
/** @typedef {{holds: boolean, mode: string, token: U64, lease: U64, value: import("./parts.js").Preview, since: string | null}} Entry */
/** @typedef {{name: string, argument: string | null, entries: Entry[], holders: number, waiters: number, has_more: boolean}} Lock */
/** @typedef {{locks: Lock[], next: U64 | null, is_partial: boolean, is_restricted: boolean}} Page */

const EXPLANATION = "An election is a lock whose holder is the leader. Each new holder gets a larger fencing token.";

/** @type {import("../main.js").View["show"]} */
export function show(root, signal, parameters) {
  const [name, after] = [typed(parameters, "name"), parameters.get("after")];
  const find = bytesLookup({ label: "Name contains", action: "Search", name: "name", parameters }, (query) => (location.hash = href("locks", query)));
  const notices = el("div", { class: "notices" });
  const list = el("div", { class: "stack" }, el("p", { class: "quiet" }, "Loading…"));
  layOut(root, heading("Locks and elections", EXPLANATION, find), notices, list);
  poll("/locks", { name, after }, { notices, signal }, (/** @type {Page} */ page) => {
    const isCut = page.next !== null || page.is_partial;
    refresh(
      list,
      isCut && notice("", "This list may be incomplete.", "The cluster has more leases or leased keys than one page searches. Any lock can be found by its whole name."),
      page.is_restricted && notice("", "Only the locks that this user may read."),
      page.locks.length > 0 ? page.locks.map(card) : none(name, isCut || after !== null, page.is_restricted),
      pager("locks", name === null && after === null, page.next, Object.fromEntries(parameters)),
    );
  });
}

/**
 * @param {string | null} name
 * @param {boolean} isPart Whether the page covers only some of the leases.
 * @param {boolean} isRestricted
 */
function none(name, isPart, isRestricted) {
  if (name !== null) return empty("No lock was found", "None of the locks that were searched has ", bytes(name), " in its name.");
  if (isPart) return empty("No locks on this page", "None of the leases that were searched has one.");
  if (isRestricted) return empty("No locks to show");
  return empty("No locks are held", "Run ", command("lock", "backup"), " in two terminals to see a holder and a queue.");
}

/** @param {Lock} lock */
function card({ name, argument, entries, holders, waiters, has_more }) {
  const advice = argument !== null && [" To see the whole queue, run ", command("lock", "inspect", argument)];
  if (entries.length === 0) {
    return notice("", "Not read:", "too many keys start with ", bytes(`${name}/`), ".", advice);
  }
  const atLeast = has_more ? "at least " : "";
  const hidden = holders + waiters - entries.length;
  let place = 0;
  const rows = entries.map((entry) =>
    rowWithId(entry.token, entry.holds ? badge("good", "✓ holds") : badge("", `waits, #${++place}`), preview(entry.value), entry.token, entry.mode, leaseLink(entry.lease), entry.since ?? "unknown"),
  );
  return el(
    "section",
    { class: "card lock", "data-id": name },
    el("header", {}, el("h2", {}, bytes(name)), el("span", { class: "quiet" }, `${number(holders)} holding, ${atLeast}${number(waiters)} waiting`)),
    table("queue", ["State", "Who", "Token", "Mode", "Lease", "Since"], el("tbody", {}, rows)),
    hidden > 0 && el("p", { class: "quiet" }, `And ${atLeast}${number(hidden)} more.`, advice),
  );
}
