// Shows the tab that the URL names. After the `#` come the tab's id and its parameters: `#keys?key=a`.

import { get } from "./lib/api.js";
import { configure, el, fill } from "./lib/dom.js";
import { mayDiscardDraft } from "./lib/draft.js";

/** @typedef {{id: string, title: string, module: string}} Tab */

/**
 * The module of a tab. `show` fills an empty element; the signal aborts when the user leaves.
 * @typedef {{show: (root: HTMLElement, signal: AbortSignal, parameters: URLSearchParams) => void}} View
 */

const navigation = /** @type {HTMLElement} */ (document.getElementById("tabs"));
const main = /** @type {HTMLElement} */ (document.getElementById("view"));
let visit = new AbortController();

/** @param {Tab[]} tabs */
async function showCurrent(tabs) {
  visit.abort();
  visit = new AbortController();
  const { signal } = visit;
  const [id, query] = location.hash.slice(1).split("?");
  const tab = tabs.find((tab) => tab.id === id) ?? tabs[0];
  navigation.querySelectorAll("a").forEach((link, i) => configure(link, { "aria-current": tabs[i] === tab && "page" }));
  document.title = `${tab.title} · Quorate`;

  /** @type {View} */
  const view = await import(`/${tab.module}`).catch(unavailable);
  if (signal.aborted) return;
  const root = el("div", { id: `tab-${tab.id}` });
  fill(main, root);
  view.show(root, signal, new URLSearchParams(query));
}

/**
 * Stands in for a tab whose module did not load. The browser remembers that until the page is reloaded.
 * @param {unknown} error
 * @returns {View}
 */
function unavailable(error) {
  return { show: (root) => fill(root, el("p", { class: "note bad", role: "alert" }, `Reload the page to see this tab. ${error}`)) };
}

/** @type {Tab[]} Empty if the call fails, which shows its own notice. */
const tabs = await get("/tabs").catch(() => []);
if (tabs.length > 0) {
  fill(navigation, tabs.map((tab) => el("a", { href: `#${tab.id}` }, tab.title)));
  addEventListener("hashchange", ({ oldURL }) => {
    // The browser has changed the URL already, and cannot be stopped.
    if (mayDiscardDraft()) showCurrent(tabs);
    else history.pushState(null, "", oldURL);
  });
  await showCurrent(tabs);
}
