// The elements that several of the console's tabs use.

import { parameters } from "../lib/api.js";
import { bytes } from "../lib/bytes.js";
import { el, fill, stylesheet } from "../lib/dom.js";
import { sentence, size } from "./format.js";

/** @typedef {import("../lib/api.js").U64} U64 */
/** @typedef {import("../lib/api.js").Query} Query */
/** @typedef {import("../lib/dom.js").Child} Child */
/** @typedef {{start: string, size: number, is_cut: boolean}} Preview */

await stylesheet("/page/views/style.css");

/**
 * Returns the address of a tab with parameters.
 * @param {string} tab
 * @param {Query} query
 */
export function href(tab, query) {
  return `#${tab}?${parameters(query)}`;
}

/**
 * Fills a tab, and applies the console's styles to it.
 * @param {HTMLElement} root
 * @param {Child[]} children
 */
export function layOut(root, ...children) {
  fill(root, ...children).classList.add("console");
}

/**
 * @param {string} title
 * @param {string} explanation
 * @param {Child[]} tools
 */
export function heading(title, explanation, ...tools) {
  return el(
    "div",
    { class: "heading" },
    el("div", {}, el("h1", {}, title), el("p", { class: "quiet" }, explanation)),
    tools.length > 0 && el("div", { class: "tools" }, ...tools),
  );
}

/**
 * A form with one field.
 * @param {{label: string, action: string, value: string | null, pattern?: string}} field
 * @param {(text: string) => unknown} submit
 * @param {Child[]} before Other controls.
 */
export function lookup({ label, action, value, pattern }, submit, ...before) {
  const attributes = { type: "search", "aria-label": label, placeholder: label, spellcheck: "false", autocapitalize: "off" };
  const input = el("input", { ...attributes, value, pattern });
  const onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    submit(input.value);
  };
  return el("form", { class: "lookup", onsubmit }, ...before, input, el("button", {}, action));
}

/**
 * @param {string} label
 * @param {() => unknown} onclick
 * @param {string} [kind] A class of the theme.
 */
export function button(label, onclick, kind) {
  return el("button", { type: "button", class: kind, onclick }, label);
}

/**
 * @param {"good" | "loose" | "bad" | ""} state
 * @param {string} text
 */
export function badge(state, text) {
  return el("span", { class: `badge ${state}` }, text);
}

/**
 * @param {"good" | "loose" | "bad" | ""} state
 * @param {string} title
 * @param {Child[]} details
 */
export function notice(state, title, ...details) {
  return el("p", { class: `note ${state}`, role: state === "bad" ? "alert" : "status" }, el("strong", {}, title), " ", ...details);
}

/**
 * Explains a failed read. Stays silent if the whole page is cut off, which has a notice of its own.
 * @param {import("../lib/api.js").Problem} problem
 * @param {Child[]} remedies
 */
export function failure(problem, ...remedies) {
  if (problem.status === 0) return null;
  if (problem.status !== 502) return notice("bad", "The request was refused.", sentence(problem.message));
  const members = el("a", { href: "#members" }, "See the members");
  return notice("bad", "Cannot read from the cluster.", sentence(problem.message), " Trying again. ", members, ...remedies);
}

/**
 * What a list shows while it has no rows.
 * @param {string} title
 * @param {Child[]} details
 */
export function empty(title, ...details) {
  return el("div", { class: "empty" }, el("h2", {}, title), el("p", { class: "quiet" }, ...details));
}

/**
 * A table whose columns have classes, for their widths and their places on a narrow screen.
 * @param {string} name
 * @param {string[]} columns
 * @param {HTMLElement} body
 */
export function table(name, columns, body) {
  const head = el("tr", {}, columns.map((column) => el("th", { scope: "col" }, column)));
  return el("table", { class: name }, el("thead", {}, head), body);
}

/** @param {Child[]} cells */
export function row(...cells) {
  return el("tr", {}, cells.map((cell) => el("td", {}, cell)));
}

/** @param {[name: string, value: Child][]} pairs */
export function facts(...pairs) {
  return el("dl", { class: "facts" }, pairs.map(([name, value]) => el("div", {}, el("dt", {}, name), el("dd", {}, value))));
}

/** @param {Preview} value */
export function preview(value) {
  if (value.size === 0) return el("span", { class: "quiet" }, "empty");
  return el("span", {}, bytes(value.start), value.is_cut && el("span", { class: "quiet" }, `… ${size(value.size)}`));
}

/**
 * @param {string} key
 * @param {U64} [revision]
 */
export function keyLink(key, revision) {
  return el("a", { href: href("keys", { key, revision }) }, bytes(key));
}

/** @param {U64} id */
export function leaseLink(id) {
  return el("a", { href: href("leases", { id }), class: "mono" }, id);
}

/**
 * Links to the first and the next page of a list.
 * @param {string} tab
 * @param {boolean} isFirst
 * @param {U64 | null} next
 */
export function pager(tab, isFirst, next) {
  const links = [!isFirst && el("a", { href: `#${tab}` }, "Back to the start"), next !== null && el("a", { href: href(tab, { after: next }) }, "Next page")];
  return links.some(Boolean) && el("p", { class: "pager" }, links);
}

/**
 * Replaces the children of an element unless they are the same, so that a refresh keeps the user's selection and a
 * screen reader does not repeat itself. The focus stays on the link that had it.
 * @param {HTMLElement} element
 * @param {Child[]} children
 */
export function refresh(element, ...children) {
  const fresh = fill(/** @type {HTMLElement} */ (element.cloneNode()), ...children);
  if (fresh.isEqualNode(element)) return;
  const focused = element.contains(document.activeElement) && document.activeElement;
  fill(element, [...fresh.childNodes]);
  if (focused) [...element.querySelectorAll("a")].find((link) => link.isEqualNode(focused))?.focus();
}
