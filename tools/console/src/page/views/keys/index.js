// The tab "Keys": the tree or the results of a search, beside the chosen key.

import { get } from "../../lib/api.js";
import { configure, el, fill } from "../../lib/dom.js";
import { mayDiscardDraft } from "../../lib/draft.js";
import { poll } from "../live.js";
import { outage } from "../members.js";
import { badge, button, bytesLookup, heading, href, layOut, notice, refresh, typed } from "../parts.js";
import { showDraft, showKey, showNewKey } from "./detail.js";
import { lateWrites } from "./form.js";
import { takeDraft } from "./outcomes.js";
import { listing, markCurrent, moveFocus } from "./tree.js";

/**
 * What the parts of this tab share.
 * @typedef {object} Context
 * @property {AbortSignal} signal
 * @property {boolean} stale Whether reads may come from a member that is behind.
 * @property {boolean} isWritable
 * @property {() => import("../../lib/dom.js").Child} remedy What to offer when a read fails.
 * @property {() => string | null} current Returns the chosen key.
 * @property {(key: string | null) => void} choose Shows a key, unless the user prefers to keep a draft.
 * @property {(key: string, outcome: HTMLElement) => void} conclude Shows a key with the outcome of its edit.
 * @property {() => void} relist Reads the tree again.
 */

/** @type {Record<string, [label: string, query: (text: string) => import("../../lib/api.js").Query]>} */
const SEARCHES = {
  key: ["Key contains", (search) => ({ search })],
  prefix: ["Key starts with", (prefix) => ({ prefix })],
  value: ["Value contains", (search) => ({ search, in_values: true })],
};

/** @type {Set<string>} The folders that the user has opened. They stay open when Back shows the tab anew. */
const opened = new Set();

/**
 * @param {HTMLElement} root
 * @param {AbortSignal} signal
 * @param {URLSearchParams} parameters
 */
export async function show(root, signal, parameters) {
  const isWritable = await get("/keys/writable", {}, signal).catch(() => false);
  if (signal.aborted) return;

  const list = el("nav", { class: "tree", "aria-label": "Keys", onkeydown: moveFocus });
  const detail = el("section", { class: "card detail", "aria-label": "Chosen key", tabindex: -1 });
  const [nextListing, nextDetail] = [successive(signal), successive(signal)];

  // These links lead to the same place, but with stale data instead of current data, or the other way round.
  const switched = () => href("keys", { ...Object.fromEntries(parameters), stale: parameters.has("stale") ? null : 1 });
  const switchLink = (/** @type {string} */ text) => el("a", { class: "switch", href: switched() }, text);

  /**
   * Records the state in the URL, without showing the tab anew.
   * @param {Record<string, string | null>} changes
   * @param {"pushState" | "replaceState"} method
   */
  function remember(changes, method) {
    Object.entries(changes).forEach(([name, value]) => (value ? parameters.set(name, value) : parameters.delete(name)));
    history[method](null, "", href("keys", Object.fromEntries(parameters)));
    root.querySelectorAll("a.switch").forEach((link) => link.setAttribute("href", switched()));
  }

  /** @type {HTMLElement | undefined} */
  let lastOutcome;

  /**
   * @param {string | null} key
   * @param {HTMLElement} [outcome]
   */
  function open(key, outcome) {
    lastOutcome = outcome;
    remember({ key, revision: null }, key === context.current() ? "replaceState" : "pushState");
    markCurrent(list, key);
    // On a narrow screen, the key appears below the tree, and the focus brings it into view.
    const takesFocus = !list.contains(document.activeElement) || matchMedia("(max-width: 760px)").matches;
    showKey(detail, { key, revision: null, outcome }, { ...context, signal: nextDetail() });
    if (takesFocus) detail.focus();
  }

  /** @type {Context} */
  const context = {
    signal,
    isWritable,
    stale: parameters.has("stale"),
    remedy: () => !parameters.has("stale") && [", or ", switchLink("accept stale data"), "."],
    current: () => parameters.get("key"),
    choose: (key) => mayDiscardDraft() && open(key),
    conclude: open,
    relist() {
      const text = typed(parameters, "text");
      const query = text ? (SEARCHES[parameters.get("by") ?? ""] ?? SEARCHES.key)[1](text) : {};
      const results = listing(query, { ...context, opened, signal: nextListing() });
      // No listing has a deleted key, so this is the way to its history.
      const byName = text && !query.in_values && button("Open the key with exactly this name, even if it was deleted", () => context.choose(text), "link");
      fill(list, results, byName && el("p", { class: "more" }, byName));
    },
  };

  const search = searchForm(parameters, (changes) => {
    remember(changes, "replaceState");
    context.relist();
  });
  const create = isWritable
    ? button("New key", () => mayDiscardDraft() && showNewKey(detail, { ...context, signal: nextDetail() }), "primary")
    : configure(badge("", "read-only"), { title: "To edit keys, start the console with --allow-writes." });
  const health = el("div", { class: "notices outage" });
  layOut(
    root,
    heading("Keys", "Each slash in a key makes a folder.", create),
    context.stale && notice("loose", "This data may be stale.", "It comes from any member that answers. ", switchLink("Read current data")),
    health,
    el("div", { class: "panes" }, el("div", { class: "card browser" }, search, list), detail),
  );

  const draft = takeDraft(parameters.get("draft"));
  if (parameters.has("draft")) remember({ draft: null }, "replaceState");
  if (draft) showDraft(detail, draft, { ...context, signal: nextDetail() });

  const load = () => {
    context.relist();
    if (detail.querySelector("form")) return;

    // A write that waited out an outage ends just before this reload, which must not remove its outcome.
    const outcome = lastOutcome?.isConnected ? lastOutcome : undefined;
    showKey(detail, { key: context.current(), revision: parameters.get("revision"), outcome }, { ...context, signal: nextDetail() });
  };
  load();

  const onLateWrite = (/** @type {Event} */ event) => (/** @type {CustomEvent} */ (event).detail === context.current() ? load() : context.relist());
  lateWrites.addEventListener("written", onLateWrite, { signal });
  // Stale data is marked as such already, and is meant to be read during an outage.
  if (!context.stale) reportOutages(health, signal, load);
}

/**
 * Shows an outage for as long as it lasts, and calls `recover` when it ends.
 * @param {HTMLElement} place
 * @param {AbortSignal} signal
 * @param {() => void} recover
 */
function reportOutages(place, signal, recover) {
  // The tree reports a refusal, so these notices stay off the page.
  poll("/members", {}, { notices: el("div"), signal }, (members) => {
    const problem = outage(members);
    if (!problem && place.hasChildNodes()) recover();
    refresh(place, problem);
  });
}

/**
 * @param {URLSearchParams} parameters
 * @param {(changes: Record<string, string | null>) => void} search
 */
function searchForm(parameters, search) {
  const options = Object.entries(SEARCHES).map(([value, [label]]) => el("option", { value, selected: value === parameters.get("by") }, label));
  const by = el("select", { "aria-label": "Kind of search" }, options);
  const field = { label: "Text", action: "Search", name: "text", parameters };
  const form = bytesLookup(field, (changes) => search({ by: changes.text && by.value, ...changes }), by);
  // Emptying the field brings the tree back.
  return configure(form, { oninput: (event) => event.target.value === "" && form.requestSubmit() });
}

/**
 * Returns a function that makes signals. Each aborts when the next is made, or when `parent` aborts.
 * @param {AbortSignal} parent
 */
function successive(parent) {
  let current = new AbortController();
  parent.addEventListener("abort", () => current.abort());
  return () => {
    current.abort();
    if (!parent.aborted) current = new AbortController();
    return current.signal;
  };
}
