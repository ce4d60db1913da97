// Shows the writes that are under way, and the outcomes of those whose forms the user has left. They stay on every tab.

import { bytes } from "../../lib/bytes.js";
import { el, fill } from "../../lib/dom.js";
import { button, href, keyLink, notice } from "../parts.js";

/** @typedef {{doing: string, done: string, subject: string}} Verb The words for a kind of write. */

/**
 * A form whose text was not saved, or maybe not.
 * @typedef {object} Draft
 * @property {string | null} key Null if the form asks for the key.
 * @property {(context: import("./index.js").Context) => HTMLFormElement} resume Prepares the form for a new place.
 */

const list = el("section", { id: "outcomes", "aria-label": "Your changes" });
document.body.append(list);

/** @type {Set<Report>} Closing the page would lose the outcome or the text of each. */
const unsettled = new Set();
let reports = 0;

addEventListener("beforeunload", (event) => {
  if (unsettled.size > 0) event.preventDefault();
});

/** The entry of one write. */
export class Report {
  id = String(++reports);
  element = el("div", { class: "pending" });
  /** @type {Draft | undefined} */
  draft;

  /**
   * @param {Verb} verb
   * @param {string} key
   */
  constructor({ doing, subject }, key) {
    this.subject = subject;
    this.key = key;
    list.append(fill(this.element, notice("", `${doing}…`, bytes(key))));
    unsettled.add(this);
  }

  /**
   * Shows the outcome until the user dismisses it.
   * @param {HTMLElement} outcome
   * @param {Draft} [draft]
   */
  finish(outcome, draft) {
    this.draft = draft;
    if (!draft) unsettled.delete(this);

    const back = draft && el("a", { href: href("keys", { key: draft.key, draft: this.id }) }, "Return to your text");
    const dismiss = button(draft ? "Discard your text" : "Dismiss", () => this.remove(), "link");
    this.element.className = "";
    fill(this.element, el("header", {}, this.subject, keyLink(this.key), back, dismiss), outcome);
    list.scrollTop = this.element.offsetTop;
  }

  remove() {
    this.element.remove();
    unsettled.delete(this);
  }
}

/**
 * Removes the entry that a link "Return to your text" names, and returns its draft.
 * @param {string | null} id
 */
export function takeDraft(id) {
  const report = [...unsettled].find((report) => report.draft && report.id === id);
  report?.remove();
  return report?.draft;
}
