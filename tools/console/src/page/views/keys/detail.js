// One key: its value, its facts and its history.

import { url } from "../../lib/api.js";
import { bytes } from "../../lib/bytes.js";
import { el, fill } from "../../lib/dom.js";
import { mayDiscardDraft } from "../../lib/draft.js";
import { size } from "../format.js";
import { read } from "../live.js";
import { button, empty, facts, href, leaseLink, notice } from "../parts.js";
import { deletion, editor, restoration } from "./editor.js";
import { history } from "./history.js";
import { valueBox } from "./value.js";

/** @typedef {import("../../lib/api.js").U64} U64 */
/** @typedef {import("./index.js").Context} Context */
/**
 * @template [Value=string]
 * @typedef {{value: Value, size: number, create_revision: U64, mod_revision: U64, version: U64, lease: U64, lock: string | null}} Version
 */
/** @typedef {{revision: U64, version: Version | null, time: string | null}} Snapshot A key at one revision. */

/**
 * @param {HTMLElement} pane
 * @param {{key: string | null, revision: string | null, outcome?: HTMLElement}} choice
 * @param {Context} context
 */
export async function showKey(pane, { key, revision, outcome }, context) {
  if (key === null) return void fill(pane, empty("Choose a key", "Its value and its history appear here."));
  const [actions, notices, main, rest] = [el("div", { class: "tools" }), el("div"), el("div"), el("div", { class: "stack" })];
  fill(pane, el("header", {}, el("h2", {}, bytes(key)), actions), outcome, notices, main, rest);

  /** @type {(revision: string | null) => Promise<Snapshot | undefined>} */
  const readAt = (revision) => read("/keys/value", { key, revision, stale: context.stale }, { ...context, notices });
  fill(main, el("p", { class: "quiet" }, "Loading…"));
  // Every change is made to the present key, even while a past version is shown. Reading it second keeps it the newer.
  const past = revision === null ? undefined : await readAt(revision);
  const pastNotices = [...notices.childNodes];
  const now = await readAt(null);
  fill(main);
  if (now === undefined) return;

  const base = { key, now };
  const isEditable = context.isWritable && !context.stale;
  /** @param {() => HTMLFormElement} makeForm */
  const openForm = (makeForm) => {
    // The outcome of the last change would seem to be that of this form.
    outcome?.remove();
    replace(main, makeForm);
  };
  const edit = (/** @type {string} */ value) => openForm(() => editor(base, value, context));
  /** @param {Snapshot} old */
  const restore = ({ revision, version }) => {
    if (version === null) return;
    const shown = valueBox(version.value);
    openForm(() => restoration(base, { revision, version, shown, edit }, context));
  };
  fill(rest, history(base, isEditable ? restore : null, context));

  const shown = revision === null ? now : past;
  if (revision !== null) {
    const present = el("a", { href: href("keys", { key, stale: context.stale || null }) }, "Show it as it is now");
    fill(notices, pastNotices, past ? notice("loose", `This is the key at revision ${revision}.`, present) : present);
  }
  if (shown === undefined) return;

  const { version, time } = shown;
  if (version === null) return void fill(main, absence(revision));
  fill(main, valueBox(version.value));
  rest.prepend(factsOf(version, time));

  const isCurrent = version.mod_revision === now.version?.mod_revision;
  fill(
    actions,
    el("a", { class: "button", href: url("/keys/download", { key, revision, stale: context.stale }), download: true }, "Download"),
    isEditable && isCurrent && button("Edit", () => edit(version.value)),
    isEditable && isCurrent && button("Delete", () => openForm(() => deletion(base, context)), "danger"),
    isEditable && !isCurrent && button("Restore", () => restore(shown)),
  );
}

/** @param {string | null} revision */
function absence(revision) {
  if (revision !== null) return empty("This key did not exist then");
  return empty("This key does not exist", "It was deleted, or never written.");
}

/**
 * @param {HTMLElement} pane
 * @param {Context} context
 */
export function showNewKey(pane, context) {
  const main = el("div");
  fill(pane, el("header", {}, el("h2", {}, "New key")), main);
  replace(main, () => editor(null, "", context));
}

/**
 * Shows a form again that the user left while it was being saved.
 * @param {HTMLElement} pane
 * @param {import("./outcomes.js").Draft} draft
 * @param {Context} context
 */
export function showDraft(pane, { key, resume }, context) {
  const main = el("div");
  fill(pane, el("header", {}, el("h2", {}, key === null ? "New key" : bytes(key))), main);
  replace(main, () => resume(context));
}

/**
 * Shows a form, unless the user prefers to keep a draft, and moves the focus to its first control.
 * @param {HTMLElement} place
 * @param {() => HTMLFormElement} makeForm
 */
function replace(place, makeForm) {
  if (!mayDiscardDraft()) return;
  const form = makeForm();
  fill(place, form);
  /** @type {HTMLElement} */ (form.elements[0]).focus();
}

/**
 * @param {Version} version
 * @param {string | null} time
 */
function factsOf(version, time) {
  return facts(
    ["Size", size(version.size)],
    ["Version", version.version],
    ["Modified at revision", version.mod_revision],
    ["Written", time ?? "unknown"],
    ["Created at revision", version.create_revision],
    ["Lease", version.lease === 0 ? "none" : leaseLink(version.lease)],
  );
}
