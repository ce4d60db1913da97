// The forms that change a key. Each change applies only if the key is still as the user saw it.

import { Problem, post } from "../../lib/api.js";
import { fromPlain, toPlain } from "../../lib/bytes.js";
import { el, fill } from "../../lib/dom.js";
import { sentence } from "../format.js";
import { button, href, notice } from "../parts.js";

/** @typedef {import("./index.js").Context} Context */
/** @typedef {import("./detail.js").Version} Version */
/** @typedef {{key: string, mod_revision: import("../../lib/api.js").U64, change: unknown}} Edit */

/**
 * A form that writes a value. It asks for the key if that is null, and creates the key if `base` is null.
 * @param {{key: string | null, base: Version | null, value: string}} draft
 * @param {Context} context
 */
export function editor({ key, base, value }, context) {
  const plain = toPlain(value);
  const name = el("input", { required: true, spellcheck: "false", autocapitalize: "off" });
  const text = el("textarea", { rows: 10, spellcheck: "false", autocapitalize: "off" });
  text.value = plain ?? value;
  const hasEscapes = el("input", { type: "checkbox", checked: plain === null });
  const fields = [
    key === null && el("label", {}, "Key", name),
    el("label", {}, "Value", text),
    el("label", { class: "option" }, hasEscapes, el("span", {}, "Read escapes such as ", el("code", {}, "\\xff"), " and ", el("code", {}, "\\\\"), " in the value")),
  ];
  const edit = () => ({
    key: key ?? name.value,
    mod_revision: base?.mod_revision ?? 0,
    change: { put: { value: hasEscapes.checked ? text.value : fromPlain(text.value), lease: base?.lease ?? 0 } },
  });
  const condition = base ? `Saved only if the key is unchanged since revision ${base.mod_revision}.` : "Saved only if the key does not exist.";
  return form({ fields, submit: el("button", { class: "primary" }, "Save"), condition, done: "Saved", edit }, context);
}

/**
 * A form that asks before it deletes a key.
 * @param {string} key
 * @param {Version} base
 * @param {Context} context
 */
export function deletion(key, base, context) {
  const edit = () => ({ key, mod_revision: base.mod_revision, change: "delete" });
  const condition = `Deleted only if the key is unchanged since revision ${base.mod_revision}.`;
  return form({ fields: [], submit: el("button", { class: "danger" }, "Delete this key"), condition, done: "Deleted", edit }, context);
}

/**
 * @param {{fields: import("../../lib/dom.js").Child, submit: HTMLButtonElement, condition: string, done: string, edit: () => Edit}} parts
 * @param {Context} context
 */
function form({ fields, submit, condition, done, edit }, context) {
  const outcome = el("div");
  const cancel = button("Cancel", () => context.choose(context.current()));
  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    const request = edit();
    submit.disabled = cancel.disabled = true;
    fill(outcome);
    try {
      const revision = await post("/keys/write", request);
      if (!context.signal.aborted) context.choose(request.key, notice("good", `${done} at revision ${revision}.`));
      context.relist();
    } catch (error) {
      if (!(error instanceof Problem)) throw error;
      // The form stays, so that the user's text is not lost.
      fill(outcome, explain(error, request.key));
      submit.disabled = cancel.disabled = false;
      submit.focus();
    }
  };
  return el("form", { class: "editor", onsubmit }, fields, outcome, el("div", { class: "tools" }, submit, cancel, el("span", { class: "quiet small" }, condition)));
}

/**
 * @param {Problem} problem
 * @param {string} key
 */
function explain(problem, key) {
  const look = el("a", { href: href("keys", { key }), target: "_blank" }, "Open the key in a new tab");
  if (problem.maybeCommitted) {
    return notice("loose", "The outcome is unknown.", sentence(problem.message), " The change may have been applied, or may still be. ", look);
  }
  return notice("bad", "This attempt changed nothing.", sentence(problem.message), " ", problem.status === 409 && look);
}
