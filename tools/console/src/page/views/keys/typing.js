// The fields in which a key and its value are typed: as plain text, or with escapes if the value is not UTF-8.

import { fromTyped, toEscaped, toText } from "../../lib/bytes.js";
import { el, fill } from "../../lib/dom.js";
import { notice } from "../parts.js";
import { TextField } from "./text-field.js";

export class Typing {
  name = el("input", { required: true, spellcheck: "false", autocapitalize: "off" });
  field = new TextField();
  hasEscapes = el("input", { type: "checkbox", onchange: () => this.convert() });
  refusal = el("div");

  /**
   * @param {string} value Escaped.
   * @param {boolean} hasKey Whether the user types the key too.
   */
  constructor(value, hasKey) {
    const text = toText(value);
    this.hasEscapes.checked = text === null;
    this.initial = text ?? value;
    this.field.text = this.initial;
    this.wasText = text !== null;

    const scope = hasKey ? " in the key and the value" : " in the value";
    const label = el("span", {}, "Use escapes such as ", el("code", {}, "\\xff"), " and ", el("code", {}, "\\\\"), scope);
    this.fields = [
      hasKey && el("label", {}, "Key", this.name),
      el("label", {}, "Value", this.field.element),
      this.field.caption,
      el("label", { class: "option" }, this.hasEscapes, label),
      this.refusal,
    ];
  }

  /** Returns the key, escaped for the API. */
  key() {
    return fromTyped(this.name.value, this.hasEscapes.checked);
  }

  /** Returns the value, escaped for the API. */
  value() {
    return fromTyped(this.field.text, this.hasEscapes.checked);
  }

  isChanged() {
    return this.name.value !== "" || (this.wasText ? toText(this.value()) : this.value()) !== this.initial;
  }

  /** Rewrites the fields after a click on the checkbox, so that they stand for the same bytes as before. */
  convert() {
    fill(this.refusal);
    if (this.hasEscapes.checked) {
      this.name.value = toEscaped(this.name.value);
      this.field.text = toEscaped(this.field.text);
      return;
    }

    const [key, text] = [toText(this.name.value), toText(this.field.text)];
    if (text === null) return this.refuse("The value is not UTF-8, or has an invalid escape.");
    if (key === null || /[\r\n]/.test(key)) return this.refuse("The key is not one line of UTF-8, or has an invalid escape.");
    this.name.value = key;
    this.field.text = text;
  }

  /** @param {string} why */
  refuse(why) {
    this.hasEscapes.checked = true;
    fill(this.refusal, notice("loose", "Escapes stay on.", why));
  }
}
