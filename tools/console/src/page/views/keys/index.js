// The tab "Keys": the tree or the results of a search, beside the chosen key.

import { get } from "../../lib/api.js";
import { configure, el, fill } from "../../lib/dom.js";
import { badge, button, heading, href, layOut, lookup, notice } from "../parts.js";
import { showKey, showNewKey } from "./detail.js";
import { listing, markCurrent, moveFocus } from "./tree.js";

/**
 * What the parts of this tab share.
 * @typedef {object} Context
 * @property {AbortSignal} signal
 * @property {boolean} stale Whether reads may come from a member that is behind.
 * @property {boolean} isWritable
 * @property {() => import("../../lib/dom.js").Child} remedy What to offer when a read fails.
 * @property {() => string | null} current Returns the chosen key.
 * @property {(key: string | null, outcome?: HTMLElement) => void} choose Shows a key, with the outcome of an edit.
 * @property {() => void} relist Reads the tree again.
 */

/** @type {Record<string, [label: string, query: (text: string) => import("../../lib/api.js").Query]>} */
const SEARCHES = {
  key: ["Key contains", (search) => ({ search })],
  prefix: ["Key starts with", (prefix) => ({ prefix })],
  value: ["Value contains", (search) => ({ search, in_values: true })],
};

/**
 * @param {HTMLElement} root
 * @param {AbortSignal} signal
 * @param {URLSearchParams} parameters
 */
export async function show(root, signal, parameters) {
  const isWritable = await get("/keys/writable", {}, signal).catch(() => false);
  const list = el("nav", { class: "tree", "aria-label": "Keys", onkeydown: moveFocus });
  const detail = el("section", { class: "card detail", "aria-label": "Chosen key", tabindex: -1 });
  const [nextListing, nextDetail] = [successive(signal), successive(signal)];
  /** @type {Set<string>} The folders that the user has opened. */
  const opened = new Set();

  /** Records the state in the URL, without showing the tab anew. */
  const remember = (/** @type {Record<string, string | null>} */ changes) => {
    Object.entries(changes).forEach(([name, value]) => (value ? parameters.set(name, value) : parameters.delete(name)));
    history.replaceState(null, "", href("keys", Object.fromEntries(parameters)));
  };
  /** @type {Context} */
  const context = {
    signal,
    isWritable,
    stale: parameters.has("stale"),
    remedy: () => !parameters.has("stale") && [", or ", el("a", { href: href("keys", { ...Object.fromEntries(parameters), stale: 1 }) }, "accept stale data"), "."],
    current: () => parameters.get("key"),
    choose(key, outcome) {
      remember({ key, revision: null });
      markCurrent(list, key);
      // On a narrow screen, the key appears below the tree, and the focus brings it into view.
      const takesFocus = !list.contains(document.activeElement) || matchMedia("(max-width: 760px)").matches;
      showKey(detail, { key, revision: null, outcome }, { ...context, signal: nextDetail() });
      if (takesFocus) detail.focus();
    },
    relist() {
      const text = parameters.get("text");
      const query = text ? (SEARCHES[parameters.get("by") ?? ""] ?? SEARCHES.key)[1](text) : {};
      fill(list, listing(query, { ...context, opened, signal: nextListing() }));
    },
  };

  const search = searchForm(parameters, (by, text) => {
    remember({ by: text && by, text });
    context.relist();
  });
  const create = isWritable
    ? button("New key", () => showNewKey(detail, { ...context, signal: nextDetail() }), "primary")
    : configure(badge("", "read-only"), { title: "To edit keys, start the console with --allow-writes." });
  layOut(
    root,
    heading("Keys", "Each slash in a key makes a folder.", create),
    context.stale && notice("loose", "This data may be stale.", "It comes from any member that answers. ", el("a", { href: "#keys" }, "Read current data")),
    el("div", { class: "panes" }, el("div", { class: "card browser" }, search, list), detail),
  );
  context.relist();
  showKey(detail, { key: context.current(), revision: parameters.get("revision") }, { ...context, signal: nextDetail() });
}

/**
 * @param {URLSearchParams} parameters
 * @param {(by: string, text: string) => void} search
 */
function searchForm(parameters, search) {
  const options = Object.entries(SEARCHES).map(([value, [label]]) => el("option", { value, selected: value === parameters.get("by") }, label));
  const by = el("select", { "aria-label": "Kind of search" }, options);
  const form = lookup({ label: "Text", action: "Search", value: parameters.get("text") }, (text) => search(by.value, text), by);
  // Emptying the field brings the tree back.
  return configure(form, { oninput: (event) => event.target.value === "" && search(by.value, "") });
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
