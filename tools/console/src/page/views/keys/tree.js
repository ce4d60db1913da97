// Folders and search results, loaded a page at a time.

import { bytes } from "../../lib/bytes.js";
import { configure, el, fill } from "../../lib/dom.js";
import { count } from "../format.js";
import { read } from "../live.js";
import { button, href } from "../parts.js";

/** @typedef {import("./index.js").Context & {opened: Set<string>}} Context */
/** @typedef {{key: string, name: string, is_folder: boolean}} Entry */
/** @typedef {{entries: Entry[], next: string | null, examined: number, is_restricted: boolean}} Page */

/** The server cuts a slow answer short. The page asks for the rest until it has this many entries, or this long. */
const ENTRIES_WANTED = 50;
const LOAD_TIME_MAX_MS = 3000;

/**
 * The entries of a folder, or the results of a search.
 * @param {import("../../lib/api.js").Query} query
 * @param {Context} context
 * @param {boolean} [isNested] Whether a folder above shows the prefix.
 */
export function listing(query, context, isNested = false) {
  const [entries, notices, footer] = [el("ul"), el("div"), el("p", { class: "more quiet" })];
  /** @type {string | null} */
  let from = "";
  let examined = 0;
  let isRestricted = false;
  const searched = () => `${count(entries.childElementCount, "result")} in ${count(examined, "key")}`;

  async function load() {
    const [before, deadline] = [entries.childElementCount, performance.now() + LOAD_TIME_MAX_MS];
    const hadFocus = footer.contains(document.activeElement);
    do {
      fill(footer, query.search ? `Searching: ${searched()}…` : "Loading…");
      /** @type {Page | undefined} */
      const page = await read("/keys", { ...query, from, stale: context.stale }, { ...context, notices });
      if (!page) return fill(footer);
      entries.append(...page.entries.map((entry) => item(isNested ? entry : { ...entry, name: entry.key }, context)));
      [from, examined, isRestricted] = [page.next, examined + page.examined, page.is_restricted];
    } while (from !== null && entries.childElementCount - before < ENTRIES_WANTED && performance.now() < deadline);
    fill(footer, ending());
    if (hadFocus) /** @type {HTMLElement | null} */ ((entries.children[before] ?? footer).querySelector("a, button"))?.focus();
  }

  function ending() {
    if (query.search) return from === null ? `${searched()}.` : [`${searched()} so far. `, button("Keep searching", load, "link")];
    if (from !== null) return button("Show more", load, "link");
    if (isRestricted) return entries.childElementCount === 0 ? "No keys here that this user may read." : !isNested && "Only the keys that this user may read.";
    return entries.childElementCount === 0 && (query.prefix ? "No keys start with this." : "The cluster has no keys.");
  }

  load();
  return el("div", { class: "listing" }, entries, notices, footer);
}

/**
 * @param {Entry} entry
 * @param {Context} context
 */
function item(entry, context) {
  if (entry.is_folder) return folder(entry, context);
  const onclick = (/** @type {MouseEvent} */ event) => {
    if (event.ctrlKey || event.metaKey || event.shiftKey) return;
    event.preventDefault();
    context.choose(entry.key);
  };
  const attributes = { href: href("keys", { key: entry.key }), "data-key": entry.key, "aria-current": entry.key === context.current() && "true" };
  // A key that ends with a slash has no name within its own folder.
  return el("li", {}, el("a", { ...attributes, onclick }, entry.name ? bytes(entry.name) : el("em", { class: "quiet" }, "the folder's own key")));
}

/**
 * @param {Entry} entry
 * @param {Context} context
 * @returns {HTMLElement}
 */
function folder({ key, name }, context) {
  const toggle = el("button", { type: "button", class: "folder", onclick: () => setOpen(!context.opened.has(key)) }, bytes(name));
  const element = el("li", {}, toggle);
  const setOpen = (/** @type {boolean} */ isOpen) => {
    context.opened[isOpen ? "add" : "delete"](key);
    configure(toggle, { "aria-expanded": String(isOpen) });
    if (isOpen) element.append(listing({ prefix: key }, context, true));
    else toggle.nextElementSibling?.remove();
  };
  setOpen(context.opened.has(key) || Boolean(context.current()?.startsWith(key)));
  return element;
}

/**
 * Marks the chosen key in the tree.
 * @param {HTMLElement} tree
 * @param {string | null} key
 */
export function markCurrent(tree, key) {
  tree.querySelectorAll("a").forEach((link) => configure(link, { "aria-current": link.dataset.key === key && "true" }));
}

/**
 * Handles the arrow keys: up and down move through the tree, right and left open and close a folder.
 * @param {KeyboardEvent & {target: HTMLElement, currentTarget: HTMLElement}} event
 */
export function moveFocus(event) {
  const { key, target, currentTarget: tree } = event;
  if (!key.startsWith("Arrow") || event.altKey) return;
  event.preventDefault();
  const stops = /** @type {HTMLElement[]} */ ([...tree.querySelectorAll("a, button")]);
  if (target.getAttribute("aria-expanded") === { ArrowRight: "false", ArrowLeft: "true" }[key]) target.click();
  else if (key === "ArrowLeft") /** @type {HTMLElement | null} */ (target.closest(".listing")?.previousElementSibling)?.focus();
  else stops[stops.indexOf(target) + (key === "ArrowUp" ? -1 : 1)]?.focus();
}
