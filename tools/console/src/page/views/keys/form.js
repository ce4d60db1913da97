// What all forms that change a key share: sending the edit, and showing its outcome wherever the user is by then.

import { Problem, get } from "../../lib/api.js";
import { el, fill } from "../../lib/dom.js";
import { protectDraft } from "../../lib/draft.js";
import { sentence } from "../format.js";
import { button, href, notice } from "../parts.js";
import { Report } from "./outcomes.js";
import { Submitter } from "./submit.js";

/** @typedef {import("../../lib/dom.js").Child} Child */
/** @typedef {import("./editor.js").Base} Base */
/** @typedef {import("./index.js").Context} Context */
/** @typedef {import("./submit.js").Edit} Edit */

/**
 * @typedef {object} Parts
 * @property {Child} fields
 * @property {Child} [details] Follows the explanation of a failure.
 * @property {HTMLElement} submit
 * @property {HTMLElement} [other] Another button.
 * @property {string | HTMLElement} condition
 * @property {import("./outcomes.js").Verb} verb
 * @property {() => Edit} edit
 * @property {Typed} [typed] Only for a form with text. Any other gives way to its key if the key has changed.
 */

/**
 * @typedef {object} Typed
 * @property {string | null} key Null if the form asks for the key.
 * @property {() => boolean} isChanged
 * @property {(latest: Base) => void} onConflict Called if the key has changed.
 */

/** Dispatches the event `written`, with the key as its `detail`, for a write whose form the user has left. */
export const lateWrites = new EventTarget();

export class Form {
  outcome = el("div");
  submitter = new Submitter();
  isBusy = false;

  /**
   * @param {Parts} parts
   * @param {Context} context
   */
  constructor(parts, context) {
    this.parts = parts;
    this.context = context;

    const cancel = button("Cancel", () => this.context.choose(this.context.current()));
    const tools = el("div", { class: "tools" }, parts.submit, parts.other, cancel, el("span", { class: "quiet small" }, parts.condition));
    this.element = el("form", { class: "editor" }, parts.fields, this.outcome, parts.details, tools);
    this.element.onsubmit = (event) => {
      event.preventDefault();
      this.send();
    };
    this.protect();
  }

  protect() {
    const { typed } = this.parts;
    // Leaving does not stop a write, so there is nothing to discard. If the write fails, its report keeps the text.
    if (typed) protectDraft(this.element, () => !this.isBusy && typed.isChanged());
  }

  isShown() {
    return this.element.isConnected && !this.context.signal.aborted;
  }

  /**
   * Text that is typed during a save would be lost when the save succeeds.
   * @param {boolean} isBusy
   */
  setBusy(isBusy) {
    this.isBusy = isBusy;
    for (const control of this.element.elements) control.toggleAttribute("disabled", isBusy);
  }

  async send() {
    const edit = this.parts.edit();
    const report = new Report(this.parts.verb, edit.key);
    this.setBusy(true);
    fill(this.outcome);

    await this.submitter.submit(edit).then(
      (written) => this.succeed(written, report),
      (error) => this.fail(edit, error instanceof Problem ? error : new Problem(String(error), 0, true), report),
    );
  }

  /**
   * @param {import("./submit.js").Written & {wasEarlier?: boolean}} written
   * @param {Report} report
   */
  succeed({ key, revision, wasEarlier }, report) {
    const summary = `${this.parts.verb.done} at revision ${revision}.`;
    const success = wasEarlier ? notice("good", "Your change was saved.", `${summary} Only the response was lost.`) : notice("good", summary);

    if (this.isShown()) {
      report.remove();
      this.context.conclude(key, success);
      this.context.relist();
    } else {
      report.finish(success);
      lateWrites.dispatchEvent(new CustomEvent("written", { detail: key }));
    }
  }

  /**
   * @param {Edit} edit
   * @param {Problem} problem
   * @param {Report} report
   */
  async fail(edit, problem, report) {
    const { typed, submit } = this.parts;
    const latest = problem.status === 409 ? await readIfChanged(edit) : null;
    // After a conflict, the submitter has looked for the earlier attempts.
    const isEarlierInDoubt = problem.status !== 409 && this.submitter.inDoubt.length > 0;
    const explanation = () => explain(problem, edit.key, isEarlierInDoubt);

    // The form stays usable, so that the user's text is not lost.
    fill(this.outcome, explanation());
    this.setBusy(false);
    if (latest) typed?.onConflict(latest);

    if (!this.isShown()) return report.finish(explanation(), typed && { key: typed.key, resume: (context) => this.resume(context) });
    report.remove();
    if (!latest) submit.focus();
    else if (!typed) this.context.conclude(edit.key, explanation());
  }

  /** @param {Context} context */
  resume(context) {
    this.context = context;
    this.protect();
    return this.element;
  }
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
 * @param {boolean} isEarlierInDoubt
 */
function explain(problem, key, isEarlierInDoubt) {
  const look = el("a", { href: href("keys", { key }), target: "_blank" }, "Open the key in a new tab");
  if (problem.maybeCommitted) {
    return notice("loose", "The outcome is unknown.", sentence(problem.message), " The change may have been applied, or may still be. It is safe to try again. ", look);
  }
  const why = problem.status === 410 ? "This version was compacted." : sentence(problem.message);
  return notice("bad", "This attempt changed nothing.", why, isEarlierInDoubt && [" An earlier attempt may have been applied. ", look]);
}
