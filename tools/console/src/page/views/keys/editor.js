// The forms that change a key. Each change applies only if the key is still as the user saw it.

import { Problem } from "../../lib/api.js";
import { fromTyped, toPlain } from "../../lib/bytes.js";
import { el, fill } from "../../lib/dom.js";
import { protectDraft } from "../../lib/draft.js";
import { sentence } from "../format.js";
import { button, href, notice } from "../parts.js";
import { Submitter } from "./submit.js";

/** @typedef {import("../../lib/dom.js").Child} Child */
/** @typedef {import("./index.js").Context} Context */
/** @typedef {import("./submit.js").Edit} Edit */
/** @typedef {{key: string, now: import("./detail.js").Snapshot}} Base A key as the user saw it. */

/**
 * A form that writes a value. Without a base, it asks for the name of a new key.
 * @param {Base | null} base
 * @param {string} value
 * @param {Context} context
 */
export function editor(base, value, context) {
  const plain = toPlain(value);
  const name = el("input", { required: true, spellcheck: "false", autocapitalize: "off" });
  const text = el("textarea", { rows: 10, spellcheck: "false", autocapitalize: "off" });
  const initial = plain ?? value;
  text.value = initial;
  const hasEscapes = el("input", { type: "checkbox", checked: plain === null });
  const scope = base ? " in the value" : " in the key and the value";
  const fields = [
    !base && el("label", {}, "Key", name),
    el("label", {}, "Value", text),
    el("label", { class: "option" }, hasEscapes, el("span", {}, "Read escapes such as ", el("code", {}, "\\xff"), " and ", el("code", {}, "\\\\"), scope)),
  ];

  const edit = () => {
    const change = { put: { value: fromTyped(text.value, hasEscapes.checked), lease: base?.now.version?.lease ?? 0 } };
    return base ? editOf(base, change) : { key: fromTyped(name.value, hasEscapes.checked), mod_revision: 0, change };
  };
  const element = form({ base, fields, submit: el("button", { class: "primary" }, "Save"), done: "Saved", edit }, context);
  protectDraft(element, () => name.value !== "" || text.value !== initial);
  return element;
}

/**
 * A form that asks before it restores an old version, as the command `undo` would.
 * @param {Base} base
 * @param {object} old
 * @param {import("../../lib/api.js").U64} old.revision A revision at which the key had this version.
 * @param {import("./detail.js").Version} old.version
 * @param {HTMLElement} old.shown Its value.
 * @param {(value: string) => void} old.edit Opens the editor instead.
 * @param {Context} context
 */
export function restoration(base, { revision, version, shown, edit }, context) {
  const lease = version.lease === 0 ? "without a lease" : `on lease ${version.lease}`;
  const fields = [el("p", {}, `Restore the value of revision ${version.mod_revision}, ${lease}?`), shown];
  const submit = el("button", { class: "primary" }, "Save");
  const other = button("Edit a copy", () => edit(version.value));
  return form({ base, fields, submit, other, done: "Saved", edit: () => editOf(base, { restore: revision }) }, context);
}

/**
 * A form that asks before it deletes a key.
 * @param {Base} base
 * @param {Context} context
 */
export function deletion(base, context) {
  const submit = el("button", { class: "danger" }, "Delete this key");
  return form({ base, fields: [], submit, done: "Deleted", edit: () => editOf(base, "delete") }, context);
}

/**
 * @param {Base} base
 * @param {unknown} change
 * @returns {Edit}
 */
function editOf({ key, now }, change) {
  return { key, seen: now.revision, mod_revision: now.version?.mod_revision ?? 0, change };
}

/**
 * @param {{base: Base | null, fields: Child, submit: HTMLElement, other?: HTMLElement, done: string, edit: () => Edit}} parts
 * @param {Context} context
 */
function form({ base, fields, submit, other, done, edit }, context) {
  const version = base?.now.version;
  const condition = `${done} only if the key ${version ? `is unchanged since revision ${version.mod_revision}` : "does not exist"}.`;
  const cancel = button("Cancel", () => context.choose(context.current()));
  const outcome = el("div");
  const element = el("form", { class: "editor" }, fields, outcome, el("div", { class: "tools" }, submit, other, cancel, el("span", { class: "quiet small" }, condition)));

  const submitter = new Submitter();
  // Text that is typed during a save would be lost when the save succeeds.
  const setBusy = (/** @type {boolean} */ isBusy) => [...element.elements].forEach((control) => control.toggleAttribute("disabled", isBusy));
  element.onsubmit = async (event) => {
    event.preventDefault();
    const request = edit();
    setBusy(true);
    fill(outcome);
    try {
      const { key, revision, wasEarlier } = await submitter.submit(request);
      const summary = `${done} at revision ${revision}.`;
      const success = wasEarlier ? notice("good", "Your change was saved.", `${summary} Only the response was lost.`) : notice("good", summary);
      // The user may have left, or opened another form.
      if (element.isConnected && !context.signal.aborted) context.conclude(key, success);
      context.relist();
    } catch (error) {
      if (!(error instanceof Problem)) throw error;
      // The form stays, so that the user's text is not lost.
      fill(outcome, explain(error, request.key));
      setBusy(false);
      submit.focus();
    }
  };
  return element;
}

/**
 * @param {Problem} problem
 * @param {string} key
 */
function explain(problem, key) {
  const look = el("a", { href: href("keys", { key }), target: "_blank" }, "Open the key in a new tab");
  if (problem.maybeCommitted) {
    return notice("loose", "The outcome is unknown.", sentence(problem.message), " The change may have been applied, or may still be. It is safe to try again. ", look);
  }
  const why = problem.status === 410 ? "This version was compacted." : sentence(problem.message);
  return notice("bad", "This attempt changed nothing.", why, " ", problem.status === 409 && look);
}
