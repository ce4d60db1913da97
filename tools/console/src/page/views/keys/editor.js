// The forms that change a key. Each change applies only if the key is still as the user saw it.

import { bytes } from "../../lib/bytes.js";
import { el, fill } from "../../lib/dom.js";
import { button, notice } from "../parts.js";
import { Form } from "./form.js";
import { Lifetime, lifetimeOf } from "./lifetime.js";
import { Typing } from "./typing.js";
import { valueBox } from "./value.js";

/** @typedef {import("./index.js").Context} Context */
/** @typedef {import("./submit.js").Edit} Edit */
/** @typedef {{key: string, now: import("./detail.js").Snapshot}} Base A key as the user saw it. */

const SAVE = { doing: "Saving", done: "Saved", subject: "Your change to" };
const DELETE = { doing: "Deleting", done: "Deleted", subject: "Your deletion of" };

/**
 * A form that writes a value. Without a base, it asks for the name of a new key.
 * @param {Base | null} base
 * @param {string} value
 * @param {Context} context
 */
export function editor(base, value, context) {
  const typing = new Typing(value, base === null);
  const lifetime = new Lifetime(base?.now.version?.lease ?? 0);
  const submit = el("button", { class: "primary" }, "Save");
  const rival = el("div", { class: "rival", tabindex: -1 });
  const condition = el("span", {}, conditionOf(base, "Saved"));

  /** What the user has last seen of the key, which a save may replace. */
  let known = base;
  /** @param {Base | null} latest */
  const rebase = (latest) => {
    known = latest;
    fill(rival, latest && rivalOf(latest));
    if (latest) lifetime.contest(latest.now.version);
    else lifetime.reset();
    fill(submit, latest ? "Save anyway" : "Save");
    fill(condition, conditionOf(latest, "Saved"));
  };

  const edit = () => {
    const change = { put: { value: typing.value(), lease: lifetime.lease } };
    return known ? editOf(known, change) : { key: typing.key(), mod_revision: 0, change };
  };
  /** @param {Base} latest */
  const onConflict = (latest) => {
    rebase(latest);
    // With the focus on the button, a second Enter would replace a value that the user has not read.
    rival.focus();
  };
  const typed = { key: base?.key ?? null, isChanged: () => typing.isChanged(), onConflict };
  const form = new Form({ fields: typing.fields, details: [rival, lifetime.element], submit, condition, verb: SAVE, edit, typed }, context);

  typing.name.addEventListener("input", () => {
    // A conflict concerns the former name.
    if (known) fill(form.outcome);
    rebase(null);
  });
  return form.element;
}

/**
 * Shows what another client has made of a key.
 * @param {Base} latest
 */
function rivalOf({ now: { version } }) {
  if (!version) return el("p", {}, "The key no longer exists. Saving creates it again.");
  const lease = version.lease === 0 ? "" : ` and on lease ${version.lease}`;
  return [el("p", {}, `Saving replaces this value, of revision ${version.mod_revision}${lease}:`), valueBox(version.value)];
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
  const fields = [el("p", {}, `Restore the value of revision ${version.mod_revision}?`), shown, el("p", { class: "lifetime" }, lifetimeOf(version.lease))];
  const submit = el("button", { class: "primary" }, "Save");
  const other = button("Edit a copy", () => edit(version.value));
  const condition = conditionOf(base, "Saved");
  return new Form({ fields, submit, other, condition, verb: SAVE, edit: () => editOf(base, { restore: revision }) }, context).element;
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
  return new Form({ fields, submit, condition, verb: DELETE, edit: () => editOf(base, "delete") }, context).element;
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
