// What the panels share.

import { post } from "../../page/lib/api.js";
import { el, fill, svg } from "../../page/lib/dom.js";

/** @typedef {import("../../page/lib/dom.js").Child} Child */

/** @type {Record<string, string>} Each tone has a shape, so that nothing depends on colour alone. */
const ICONS = {
  good: "M3 8.5l3.2 3.2L13 4.8",
  stale: "M8 2a6 6 0 100 12A6 6 0 008 2zM8 5v3.2l2 1.3",
  failed: "M4 4l8 8M12 4l-8 8",
  wrong: "M8 2.2L14.3 13.3H1.7zM8 6.6v2.8M8 11.3v.1",
  excused: "M8 2a6 6 0 100 12A6 6 0 008 2zM8 5v3.4M8 10.9v.1",
};

const GAP = 8;

/** The one box that floats above the page. The browser closes it on Escape, and on a click outside. */
export const popup = el("div", { class: "popup", popover: "auto", role: "dialog", tabindex: -1 });

/**
 * Creates a panel.
 * @param {string} name Its class.
 * @param {string} title
 * @param {Child} aside What stands beside the title.
 * @param {Child[]} children
 */
export function card(name, title, aside, ...children) {
  const header = el("header", {}, el("h2", {}, title), aside);
  return el("section", { class: `card ${name}`, "aria-label": title }, header, ...children);
}

/**
 * Shows words in a tone, after its icon.
 * @param {import("./types.js").Tone} tone
 * @param {Child[]} words
 */
export function toned(tone, ...words) {
  const icon = tone in ICONS && svg("svg", { viewBox: "0 0 16 16", "aria-hidden": "true" }, svg("path", { d: ICONS[tone] }));
  return el("span", { class: `toned tone-${tone}` }, icon, el("span", {}, ...words));
}

/**
 * Turns text in which backticks mark code into elements.
 * @param {string} text
 */
export function prose(text) {
  return text.split("`").map((part, i) => (i % 2 ? el("code", {}, part) : part));
}

/**
 * Returns a function that refills an element, but only if its data has changed. Focus and selections survive.
 * @template T
 * @param {Element} element
 * @param {(data: T) => Child} render
 */
export function drawer(element, render) {
  let drawn = "";
  return (/** @type {T} */ data) => {
    const key = JSON.stringify(data);
    if (key !== drawn) fill(element, render(data));
    drawn = key;
  };
}

/**
 * Opens the popup below a place, or above it if there is no room.
 * @param {DOMRect} place
 * @param {string} title
 * @param {Child[]} children
 */
export function openPopup(place, title, ...children) {
  fill(popup, el("h3", {}, prose(title)), ...children).setAttribute("aria-label", title.replaceAll("`", ""));
  if (!popup.matches(":popover-open")) popup.showPopover();
  const { width, height } = popup.getBoundingClientRect();
  const left = Math.min(place.left + (place.width - width) / 2, document.documentElement.clientWidth - width - GAP);
  const top = place.bottom + height + 2 * GAP < innerHeight ? place.bottom + GAP : place.top - height - GAP;
  popup.style.translate = `${Math.max(GAP, left) + scrollX}px ${Math.max(GAP, top) + scrollY}px`;
  popup.focus({ preventScroll: true });
}

/**
 * Asks the playground to do something. A refusal appears next to the focused control.
 * @param {string} action The route after `/playground/`.
 * @param {unknown} [body]
 */
export async function act(action, body) {
  try {
    await post(`/playground/${action}`, body);
  } catch (problem) {
    const place = (document.activeElement ?? document.body).getBoundingClientRect();
    openPopup(place, "That did not work", el("p", {}, problem instanceof Error ? problem.message : ""));
  }
}
