// The tab "Watch": changes as they happen, newest first.

import { subscribe } from "../lib/api.js";
import { el, fill } from "../lib/dom.js";
import { count, sentence } from "./format.js";
import { badge, button, empty, heading, href, keyLink, layOut, lookup, notice, preview, refresh, row, table } from "./parts.js";

/** @typedef {import("../lib/api.js").U64} U64 */
/** @typedef {{revision: U64, key: string, value: import("./parts.js").Preview | null}} Change */
/** @typedef {{changes: Change[], skipped: number, next: U64 | null, is_compacted: boolean, problem: string | null}} Batch */

/** The page keeps this many rows, and drops the oldest. */
const ROWS_MAX = 300;

/** @type {import("../main.js").View["show"]} */
export function show(root, signal, parameters) {
  const prefix = parameters.get("prefix");
  const field = { label: "Prefix, or empty for all keys", action: "Watch", value: prefix };
  const choose = lookup(field, (text) => (location.hash = href("watch", { prefix: text || null })));
  const log = new Log();
  const toggle = button("Pause", () => {
    toggle.textContent = log.toggle() ? "Resume" : "Pause";
  });
  layOut(root, heading("Watch", `Changes as they happen, newest first. The page keeps the last ${ROWS_MAX}.`, choose, toggle), log.element);
  signal.addEventListener("abort", () => log.connection.abort());
  log.start(prefix);
}

class Log {
  notices = el("div", { class: "notices" });
  state = el("p", { class: "state" }, badge("", "connecting"));
  body = el("tbody");
  content = el("div", {}, empty("No changes yet", "Run ", el("code", {}, "quorate put greeting hello"), " to see one."));
  element = el("div", { class: "log" }, this.notices, this.state, this.content);
  connection = new AbortController();
  /** @type {string | null} */
  prefix = null;
  /** @type {U64 | null} The revision at which to resume after a pause or a lost connection. */
  next = null;
  total = 0;

  /** @param {string | null} prefix */
  start(prefix) {
    this.prefix = prefix;
    this.connection = new AbortController();
    subscribe("/watch", (batch) => this.receive(batch), this.connection.signal, () => ({ prefix, from: this.next }));
  }

  /** Pauses or resumes, and returns true if the watch is now paused. */
  toggle() {
    const isPausing = !this.connection.signal.aborted;
    if (isPausing) this.connection.abort();
    else this.start(this.prefix);
    this.showState(badge("", isPausing ? "paused" : "connecting"));
    return isPausing;
  }

  /** @param {Batch} batch */
  receive({ changes, skipped, next, is_compacted, problem }) {
    this.next = next ?? this.next;
    this.total += changes.length + skipped;
    if (skipped > 0) this.add(gap(`${count(skipped, "change")} came too fast to be shown.`));
    changes.forEach((change) => this.add(changeRow(change)));
    if (is_compacted) this.add(gap(`Changes before revision ${next} were compacted before they could be shown.`));
    refresh(this.notices, problem !== null && notice("bad", "The watch is interrupted.", sentence(problem), " Trying again."));
    this.showState(problem === null ? badge("good", "● live") : badge("bad", "✕ interrupted"));
  }

  /** @param {HTMLElement} line */
  add(line) {
    if (!this.body.isConnected) {
      fill(this.content, el("div", { class: "card flush" }, table("changes", ["Revision", "Change", "Key", "Value"], this.body)));
    }
    this.body.prepend(line);
    if (this.body.childElementCount > ROWS_MAX) this.body.lastElementChild?.remove();
  }

  /** @param {HTMLElement} state */
  showState(state) {
    refresh(this.state, state, el("span", { class: "quiet num" }, count(this.total, "change")));
  }
}

/** @param {Change} change */
function changeRow({ revision, key, value }) {
  if (value) return row(revision, badge("good", "put"), keyLink(key), preview(value));
  return row(revision, badge("bad", "delete"), keyLink(key, String(BigInt(revision) - 1n)), null);
}

/** @param {string} text */
function gap(text) {
  return el("tr", { class: "gap" }, el("td", { colspan: 4 }, text));
}
