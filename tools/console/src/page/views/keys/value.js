// Shows a whole value.

import { toText, withEscapes, withInvisibles } from "../../lib/bytes.js";
import { el, fill } from "../../lib/dom.js";
import { badge, button } from "../parts.js";

/** A longer value is shown in part, because laying out megabytes of text takes a browser seconds. */
const SHOWN_CHARACTERS_MAX = 20_000;

/**
 * Shows UTF-8 as text, and any other value with its escapes.
 * @param {string} escaped
 */
export function valueBox(escaped) {
  const text = toText(escaped);
  const [whole, show] = text === null ? [escaped, withEscapes] : [text, withInvisibles];
  const box = el("pre", { class: "value", tabindex: 0, "aria-label": "Value" });
  const rest = el("span", { class: "quiet" });
  const showUpTo = (/** @type {number} */ length) => {
    fill(box, whole === "" ? el("em", { class: "quiet" }, "empty") : show(whole.slice(0, length)));
    fill(rest, length < whole.length && ["Only the beginning is shown. ", button("Show all", () => showUpTo(Infinity), "link")]);
  };
  showUpTo(SHOWN_CHARACTERS_MAX);

  const kind = text === null && [badge("", "escaped"), el("span", { class: "quiet" }, "The value is not UTF-8.")];
  return el("div", {}, box, el("p", { class: "caption small" }, kind, rest));
}
