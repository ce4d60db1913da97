// A text field that keeps the line endings of its text and of what is pasted into it, and says which they are.

import { el, fill } from "../../lib/dom.js";
import { number } from "../format.js";
import { button } from "../parts.js";
import { edited, excerpt, join, pasted, split } from "./line-endings.js";

/** @typedef {import("./line-endings.js").Text} Text */
/** @typedef {{before: Text, shownBefore: string, after: Text}} Paste */

/** @type {Record<string, string>} */
const NAMES = { "\n": "LF", "\r\n": "CRLF", "\r": "CR" };
/** Text that is copied from the field has this format too, because on Windows, plain text is copied with CRLF. */
const EXACT_FORMAT = "application/x-quorate-text";
/** Each paste holds copies of the text. Undoing an older one brings back its lines, but maybe not their endings. */
const PASTES_MAX = 50;

export class TextField {
  element = el("textarea", { rows: 10, spellcheck: "false", autocapitalize: "off" });
  caption = el("p", { class: "endings quiet small" });

  /** The text as it was last set or pasted into. The lines that the field holds now get their endings from it. */
  #origin = split("");
  /** What the field held before the edit that is under way. */
  #shownBefore = "";
  /** The last text that was pasted or dropped, before the browser changed its line endings. */
  #offered = "";
  /** The same, while the browser is inserting it. */
  #incoming = "";
  /** @type {Paste[]} */
  #done = [];
  /** @type {Paste[]} */
  #undone = [];

  constructor() {
    const { element } = this;
    element.addEventListener("paste", (event) => this.#receive(event.clipboardData));
    element.addEventListener("drop", (event) => this.#receive(event.dataTransfer));
    element.addEventListener("beforeinput", (event) => this.#prepare(event));
    element.addEventListener("input", (event) => this.#follow(/** @type {InputEvent} */ (event).inputType));
    element.addEventListener("copy", (event) => this.#copy(event));
    element.addEventListener("cut", (event) => this.#copy(event));
    element.addEventListener("dragstart", (event) => this.#offer(event.dataTransfer));
  }

  get text() {
    return join(this.#current());
  }

  set text(text) {
    this.#origin = split(text);
    this.element.value = this.#origin.shown;
    [this.#done, this.#undone] = [[], []];
    this.#describe();
  }

  #current() {
    return edited(this.#origin, this.element.value);
  }

  /** @param {DataTransfer | null} transfer */
  #receive(transfer) {
    this.#offered = transfer?.getData(EXACT_FORMAT) || transfer?.getData("text/plain") || "";
  }

  /** @param {InputEvent} event */
  #prepare({ inputType, data }) {
    this.#shownBefore = this.element.value;
    if (inputType === "insertFromPaste" || inputType === "insertFromDrop") this.#incoming = this.#offered;
    // The keyboard of a phone pastes by typing.
    else this.#incoming = data?.includes("\r") ? data : "";
  }

  /** @param {string} inputType */
  #follow(inputType) {
    if (inputType === "historyUndo") this.#undo();
    else if (inputType === "historyRedo") this.#redo();
    else if (this.#incoming) this.#adopt();
    this.#describe();
  }

  #adopt() {
    const [before, shownBefore] = [this.#origin, this.#shownBefore];
    const after = pasted(edited(before, shownBefore), this.#incoming, this.element.value, this.element.selectionEnd);
    // A browser may insert the text line by line.
    if (after === null) return;

    this.#origin = after;
    this.#incoming = "";
    this.#done = [...this.#done, { before, shownBefore, after }].slice(-PASTES_MAX);
    this.#undone = [];
  }

  #undo() {
    const paste = this.#done.at(-1);
    if (paste?.after.shown !== this.#shownBefore || paste.shownBefore !== this.element.value) return;
    this.#origin = paste.before;
    this.#undone.push(...this.#done.splice(-1));
  }

  #redo() {
    const paste = this.#undone.at(-1);
    if (paste?.shownBefore !== this.#shownBefore || paste.after.shown !== this.element.value) return;
    this.#origin = paste.after;
    this.#done.push(...this.#undone.splice(-1));
  }

  /** @param {ClipboardEvent} event */
  #copy(event) {
    if (!this.#offer(event.clipboardData)) return;
    event.preventDefault();
    // Unlike an assignment to the field, this can be undone.
    if (event.type === "cut") document.execCommand("delete");
  }

  /**
   * Hands over the selection with its line endings. Returns false if it has none.
   * @param {DataTransfer | null} transfer
   */
  #offer(transfer) {
    const text = excerpt(this.#current(), this.element.selectionStart, this.element.selectionEnd);
    if (transfer === null || !/[\r\n]/.test(text)) return false;
    for (const format of ["text/plain", EXACT_FORMAT]) transfer.setData(format, text);
    return true;
  }

  /** Says what the field cannot show. */
  #describe() {
    const { mark, endings } = split(this.text);
    const kinds = Map.groupBy(endings, (ending) => ending);
    const isMixed = kinds.size > 1;
    const names = [...kinds].map(([ending, all]) => (isMixed ? `${number(all.length)} ${NAMES[ending]}` : NAMES[ending]));
    const targets = Object.keys(NAMES).filter((ending) => (kinds.has(ending) ? isMixed : ending === "\n" && kinds.size > 0));

    fill(
      this.caption,
      mark !== "" && el("span", {}, "Starts with a byte order mark."),
      kinds.size > 0 && el("span", {}, `${isMixed ? "Mixed line" : "Line"} endings: ${names.join(", ")}.`),
      targets.map((ending) => button(`Convert to ${NAMES[ending]}`, () => this.#convert(ending), "link")),
    );
  }

  /** @param {string} ending */
  #convert(ending) {
    this.#origin = { ...this.#current(), endings: [ending] };
    this.#describe();
    this.element.focus();
  }
}
