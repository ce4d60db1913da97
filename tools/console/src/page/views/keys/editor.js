// The forms that change a key. Each change applies only if the key is still as the user saw it.

import { Problem, get } from "../../lib/api.js";
import { bytes } from "../../lib/bytes.js";
import { el, fill } from "../../lib/dom.js";
import { protectDraft } from "../../lib/draft.js";
import { sentence } from "../format.js";
import { button, href, notice } from "../parts.js";
import { Submitter } from "./submit.js";
import { Typing } from "./typing.js";
import { valueBox } from "./value.js";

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
  const typing = new Typing(value, base === null);
  const submit = el("button", { class: "primary" }, "Save");
  const rival = el("div", { class: "rival", tabindex: -1 });
  const condition = el("span", {}, conditionOf(base, "Saved"));

  /** What the user has last seen of the key, which a save may replace. */
  let known = base;
  /** @param {Base | null} latest */
  const rebase = (latest) => {
    known = latest;
    fill(rival, latest && rivalOf(latest));
    fill(submit, latest ? "Save anyway" : "Save");
    fill(condition, conditionOf(latest, "Saved"));
  };
  typing.name.addEventListener("input", () => rebase(null));

  const edit = () => {
    const change = { put: { value: typing.value(), lease: known?.now.version?.lease ?? 0 } };
    return known ? editOf(known, change) : { key: typing.key(), mod_revision: 0, change };
  };
  /** @param {Base} latest */
  const onConflict = (latest) => {
    rebase(latest);
    // With the focus on the button, a second Enter would replace a value that the user has not read.
    rival.focus();
  };
  const element = form({ fields: typing.fields, details: rival, submit, condition, done: "Saved", edit, onConflict }, context);
  protectDraft(element, () => typing.isChanged());
  return element;
}

/**
 * Shows what another client has made of a key.
 * @param {Base} latest
 */
function rivalOf({ now: { version } }) {
  if (!version) return el("p", {}, "The key no longer exists. Saving creates it again, without a lease.");
  return [el("p", {}, `Saving replaces this value, of revision ${version.mod_revision}:`), valueBox(version.value)];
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
  const condition = conditionOf(base, "Saved");
  return form({ fields, submit, other, condition, done: "Saved", edit: () => editOf(base, { restore: revision }) }, context);
}

/**
 * A form that asks before it deletes a key.
 * @param {Base} base
 * @param {Context} context
 */
export function deletion(base, context) {
  const lock = base.now.version?.lock;
  const harm = ". Its holder loses the lock at once, even if it is still working. A waiter loses its place.";
  const fields = lock ? notice("loose", "This key is an entry of a lock or an election:", bytes(lock), harm) : null;
  const submit = el("button", { class: "danger" }, "Delete this key");
  const condition = conditionOf(base, "Deleted");
  return form({ fields, submit, condition, done: "Deleted", edit: () => editOf(base, "delete") }, context);
}

/**
 * @param {Base | null} base
 * @param {string} done
 */
function conditionOf(base, done) {
  const version = base?.now.version;
  return `${done} only if the key ${version ? `is unchanged since revision ${version.mod_revision}` : "does not exist"}.`;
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
 * @param {object} parts
 * @param {Child} parts.fields
 * @param {HTMLElement} [parts.details] Follows the explanation of a failure.
 * @param {HTMLElement} parts.submit
 * @param {HTMLElement} [parts.other] Another button.
 * @param {string | HTMLElement} parts.condition
 * @param {string} parts.done
 * @param {() => Edit} parts.edit
 * @param {(latest: Base) => void} [parts.onConflict] Called if the key has changed. Without it, the key is shown anew.
 * @param {Context} context
 */
function form({ fields, details, submit, other, condition, done, edit, onConflict }, context) {
  const cancel = button("Cancel", () => context.choose(context.current()));
  const outcome = el("div");
  const element = el("form", { class: "editor" }, fields, outcome, details, el("div", { class: "tools" }, submit, other, cancel, el("span", { class: "quiet small" }, condition)));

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
      const latest = error.status === 409 ? await readIfChanged(request) : null;
      if (!element.isConnected || context.signal.aborted) return;
      if (latest && !onConflict) return context.conclude(request.key, explain(error, request.key));

      // The form stays, so that the user's text is not lost.
      fill(outcome, explain(error, request.key));
      setBusy(false);
      if (latest) onConflict?.(latest);
      else submit.focus();
    }
  };
  return element;
}

/**
 * Returns the key of a refused edit, if it is no longer as the user saw it. If the read fails, the next attempt is
 * refused too, and reads again.
 * @param {Edit} edit
 * @returns {Promise<Base | null>}
 */
async function readIfChanged({ key, mod_revision }) {
  const now = await get("/keys/value", { key }).catch(() => null);
  return now && (now.version?.mod_revision ?? 0) !== mod_revision ? { key, now } : null;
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
  return notice("bad", "This attempt changed nothing.", why);
}
