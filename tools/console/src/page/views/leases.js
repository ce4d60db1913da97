// The tab "Leases": each lease with the time that it has left, and the keys of one lease.

import { el, fill } from "../lib/dom.js";
import { command } from "./command.js";
import { duration, number } from "./format.js";
import { poll } from "./live.js";
import { badge, empty, heading, href, keyLink, layOut, leaseLink, lookup, notice, pager, refresh, rowWithId, table } from "./parts.js";

/** @typedef {import("../lib/api.js").U64} U64 */
/** @typedef {{id: U64, ttl_ms: U64, remaining_ms: U64, is_session: boolean, key_count: U64}} Lease */

const EXPLANATION = "A lease that is not renewed in time expires, and its keys are deleted.";
const TICK_MS = 100;
/** An answer is too old to count down from after this long: the lease may have been renewed since. */
const ANSWER_AGE_MAX_MS = 4000;

/** @type {import("../main.js").View["show"]} */
export function show(root, signal, parameters) {
  const [id, after] = [parameters.get("id"), parameters.get("after")];
  const field = { label: "Lease id, in decimal", action: "Find", value: id, pattern: "[0-9]{1,20}" };
  const find = lookup(field, (text) => (location.hash = href("leases", { id: text || null })));
  const notices = el("div", { class: "notices" });
  const list = el("div", { class: "stack" }, el("p", { class: "quiet" }, "Loading…"));
  layOut(root, heading("Leases", EXPLANATION, find), notices, list);

  /** @type {(() => void)[]} */
  let ticks = [];
  const timer = setInterval(() => ticks.forEach((tick) => tick()), TICK_MS);
  signal.addEventListener("abort", () => clearInterval(timer));

  const [scope, leases, links] = [el("div"), el("div"), el("div")];
  const keys = id === null ? null : keysOf(id, parameters.get("keys_after"), signal);
  poll("/leases", { id, after }, { notices, signal }, (/** @type {{leases: Lease[], next: U64 | null, is_restricted: boolean}} */ page) => {
    if (!leases.isConnected) fill(list, scope, leases, keys, links);
    if (keys) keys.hidden = page.leases.length === 0;
    refresh(scope, page.is_restricted && notice("", "Only the leases that this user may see."));
    refresh(leases, page.leases.length > 0 ? card(page.leases) : none(id, page.is_restricted));
    ticks = [...leases.querySelectorAll(".countdown")].map((cell, i) => countdown(cell, page.leases[i]));
    refresh(links, pager("leases", id === null && after === null, page.next));
  });
}

/**
 * @param {string | null} id
 * @param {boolean} isRestricted
 */
function none(id, isRestricted) {
  if (isRestricted) return empty("No leases to show");
  if (id !== null) return empty("No such lease", `Lease ${id} has expired, was revoked, or never existed.`);
  return empty("No leases", "Run ", command("lease", "grant", "--ttl", "60s"), " to see one count down.");
}

/** @param {Lease[]} leases */
function card(leases) {
  const rows = leases.map(({ id, ttl_ms, is_session, key_count }) =>
    rowWithId(id, [leaseLink(id), " ", is_session && badge("", "session")], el("div", { class: "countdown" }), duration(ttl_ms), number(key_count)),
  );
  return el("div", { class: "card flush" }, table("leases", ["Lease", "Time left", "Time to live", "Keys"], el("tbody", {}, rows)));
}

/**
 * Fills a cell with the time that a lease has left, and returns the function that updates it.
 * @param {Element} cell
 * @param {Lease} lease
 */
function countdown(cell, { ttl_ms, remaining_ms }) {
  const [text, bar] = [el("span", { class: "left" }), el("i")];
  const meter = el("span", { class: "meter" }, bar);
  fill(cell, text, meter);
  const received = performance.now();
  const tick = () => {
    const age = performance.now() - received;
    const isKnown = age < ANSWER_AGE_MAX_MS;
    const left = isKnown ? Math.max(0, Number(remaining_ms) - age) : 0;
    text.textContent = isKnown ? duration(left) : "unknown";
    bar.style.width = `${(100 * left) / Number(ttl_ms)}%`;
    meter.classList.toggle("low", left < Number(ttl_ms) / 3);
  };
  tick();
  return tick;
}

/**
 * A card with one page of the keys of a lease.
 * @param {string} id
 * @param {string | null} after
 * @param {AbortSignal} signal
 */
function keysOf(id, after, signal) {
  const list = el("div");
  // The list of leases reports failures, so these notices stay off the page.
  poll("/leases/keys", { id, after }, { notices: el("div"), signal }, (/** @type {{keys: string[], next: string | null}} */ page) =>
    refresh(
      list,
      page.keys.length === 0 && el("p", { class: "quiet" }, "None."),
      el("ul", { class: "plain" }, page.keys.map((key) => el("li", {}, keyLink(key)))),
      page.next !== null && el("a", { href: href("leases", { id, keys_after: page.next }) }, "More keys"),
    ),
  );
  return el("section", { class: "card" }, el("h2", {}, "Attached keys"), list);
}
