// The tab "Watch": changes as they happen, newest first.

import { subscribe } from "../lib/api.js";
import { el, fill } from "../lib/dom.js";
import { command } from "./command.js";
import { count, sentence } from "./format.js";
import { badge, button, bytesLookup, empty, heading, href, keyLink, layOut, notice, preview, refresh, row, table, typed } from "./parts.js";

/** @typedef {import("../lib/api.js").U64} U64 */
/** @typedef {{revision: U64, key: string, value: import("./parts.js").Preview | null}} Change */
/** @typedef {{changes: Change[], skipped: number, next: U64 | null, is_compacted: boolean, problem: string | null}} Batch */
/** @typedef {{type: "started", example_key: string | null} | {type: "quorum", problem: string | null} | ({type: "batch"} & Batch)} Message */

/** The page keeps this many rows, and drops the oldest. */
const ROWS_MAX = 300;

/** @type {Log | null} It outlives a visit to another tab, and then continues where it stopped. */
let lastLog = null;

/** The parameters of the last visit. The tab's link has none, and leads back to these. */
let lastParameters = new URLSearchParams({ prefix: "" });

/** @type {import("../main.js").View["show"]} */
export function show(root, signal, given) {
  const parameters = given.has("prefix") ? given : lastParameters;
  lastParameters = parameters;
  history.replaceState(null, "", `#watch?${parameters}`);

  const prefix = typed(parameters, "prefix");
  const log = lastLog?.prefix === prefix ? lastLog : new Log(prefix);
  lastLog = log;

  const field = { label: "Prefix, or empty for all keys", action: "Watch", name: "prefix", parameters };
  const choose = bytesLookup(field, (query) => (location.hash = href("watch", { ...query, prefix: query.prefix ?? "" })));
  layOut(root, heading("Watch", `Changes as they happen, newest first. The page keeps the last ${ROWS_MAX}.`, choose, log.toggle), log.element);

  signal.addEventListener("abort", () => log.connection.abort());
  log.setPaused(log.isPaused);
}

class Log {
  notices = el("div", { class: "notices" });
  state = el("p", { class: "state" });
  body = el("tbody");
  content = el("div", {}, empty("No changes yet"));
  element = el("div", { class: "log" }, this.notices, this.state, this.content);
  toggle = button("Pause", () => this.setPaused(!this.isPaused));
  connection = new AbortController();
  isPaused = false;
  /** @type {U64 | null} The revision at which to resume after a pause or a lost connection. */
  next = null;
  total = 0;
  /** @type {{quorum?: string | null, watch?: string | null}} Each is undefined until it is known, and null if all is well. */
  problems = {};

  /** @param {string | null} prefix */
  constructor(prefix) {
    this.prefix = prefix;
  }

  /** @param {boolean} isPaused */
  setPaused(isPaused) {
    this.isPaused = isPaused;
    this.toggle.textContent = isPaused ? "Resume" : "Pause";
    this.problems = {};
    this.showState();

    this.connection.abort();
    if (isPaused) return;
    this.connection = new AbortController();
    subscribe("/watch", (message) => this.receive(message), this.connection.signal, {
      query: () => ({ prefix: this.prefix, from: this.next }),
      onClose: () => this.disconnect(),
    });
  }

  /** Forgets that all was well. A problem stays, because it may be the reason why the stream has ended. */
  disconnect() {
    this.problems.quorum ??= undefined;
    this.problems.watch ??= undefined;
    this.showState();
  }

  /** @param {Message} message */
  receive(message) {
    if (message.type === "started") this.suggest(message.example_key);
    else if (message.type === "quorum") this.problems.quorum = message.problem && `no quorum answers: ${message.problem}`;
    else this.addBatch(message);
    this.showState();
  }

  /** @param {string | null} key */
  suggest(key) {
    if (key === null || this.body.childElementCount > 0) return;
    refresh(this.content, empty("No changes yet", "Run ", command("put", key, "hello"), " to see one."));
  }

  /** @param {Batch} batch */
  addBatch({ changes, skipped, next, is_compacted, problem }) {
    this.next = next ?? this.next;
    this.total += changes.length + skipped;
    this.problems.watch = problem;

    if (skipped > 0) this.add(gap(`${count(skipped, "change")} came too fast to be shown.`));
    changes.forEach((change) => this.add(changeRow(change)));
    if (is_compacted) this.add(gap(`Changes before revision ${next} were compacted before they could be shown.`));
  }

  /** @param {HTMLElement} line */
  add(line) {
    if (this.body.childElementCount === 0) {
      fill(this.content, el("div", { class: "card flush" }, table("changes", ["Revision", "Change", "Key", "Value"], this.body)));
    }
    this.body.prepend(line);
    if (this.body.childElementCount > ROWS_MAX) this.body.lastElementChild?.remove();
  }

  showState() {
    const problem = this.problems.quorum ?? this.problems.watch ?? null;
    refresh(this.notices, problem !== null && notice("bad", "The watch is interrupted.", sentence(problem), " Trying again."));
    refresh(this.state, this.stateBadge(), el("span", { class: "quiet num" }, count(this.total, "change")));
  }

  stateBadge() {
    const { quorum, watch } = this.problems;
    if (this.isPaused) return badge("", "paused");
    if (quorum || watch) return badge("bad", "✕ interrupted");
    return quorum === null && watch === null ? badge("good", "● live") : badge("", "connecting");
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
