// The elements that several of the console's tabs use.

import { parameters } from "../lib/api.js";
import { bytes, fromTyped } from "../lib/bytes.js";
import { configure, el, fill, stylesheet } from "../lib/dom.js";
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
 * A form that asks for a key, a prefix or a name, and starts with the text that the URL has under `name`.
 * @param {{label: string, action: string, name: string, parameters: URLSearchParams}} field
 * @param {(changes: Record<string, string | null>) => unknown} submit Gets the parameters that {@link typed} reads.
 * @param {Child[]} before Other controls.
 */
export function bytesLookup({ label, action, name, parameters }, submit, ...before) {
  const hasEscapes = el("input", { type: "checkbox", checked: parameters.has("escapes") });
  const submitText = (/** @type {string} */ text) => submit({ [name]: text || null, escapes: text && hasEscapes.checked ? "1" : null });
  const form = lookup({ label, action, value: parameters.get(name) }, submitText, ...before);
  form.append(el("label", { class: "option", title: "Read escapes such as \\xff and \\\\" }, hasEscapes, "Escapes"));
  return form;
}

/**
 * Returns what the user has entered in a {@link bytesLookup}, escaped for the API.
 * @param {URLSearchParams} parameters
 * @param {string} name
 */
export function typed(parameters, name) {
  const text = parameters.get(name);
  return text ? fromTyped(text, parameters.has("escapes")) : null;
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
  if (problem.status === 410) return notice("loose", "This version was compacted.", "The cluster no longer has it, but a backup may.");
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

/**
 * A row that {@link refresh} recognizes by its id, wherever it moves.
 * @param {U64} id
 * @param {Child[]} cells
 */
export function rowWithId(id, ...cells) {
  return configure(row(...cells), { "data-id": id });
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
 * @param {Query} [search] The parameters that the next page keeps.
 */
export function pager(tab, isFirst, next, search = {}) {
  const links = [!isFirst && el("a", { href: `#${tab}` }, "Back to the start"), next !== null && el("a", { href: href(tab, { ...search, after: next }) }, "Next page")];
  return links.some(Boolean) && el("p", { class: "pager" }, links);
}

/**
 * Updates the children of an element, but keeps every node that is still the same. So a refresh does not disturb the
 * selection, the focus or a click, and a screen reader does not repeat itself. The children must have no listeners.
 * @param {HTMLElement} element
 * @param {Child[]} children
 */
export function refresh(element, ...children) {
  patch(element, fill(el("div"), ...children));
}

/**
 * Gives a node the children of `model`. An old child is reused for a new one with the same tag and attributes.
 * @param {Node} node
 * @param {Node} model
 */
function patch(node, model) {
  const unused = [...node.childNodes];
  const children = [...model.childNodes].map((fresh) => {
    const shell = fresh.cloneNode();
    const index = unused.findIndex((old) => old.cloneNode().isEqualNode(shell));
    if (index < 0) return fresh;

    const [old] = unused.splice(index, 1);
    if (!old.isEqualNode(fresh)) patch(old, fresh);
    return old;
  });

  // Removing comes first, so that the reused children need not move, which would clear a selection too.
  for (const old of unused) old.remove();
  for (const [i, child] of children.entries()) {
    if (node.childNodes[i] !== child) node.insertBefore(child, node.childNodes[i] ?? null);
  }
}
