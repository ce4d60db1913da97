// The commands that the tabs suggest. tests/browser/console-commands.spec.js runs each of them.

import { get } from "../lib/api.js";
import { el } from "../lib/dom.js";

/** @type {string[]} The options that lead a command to the console's cluster. A failure shows its own notice. */
const options = await get("/client-options").catch(() => []);

/**
 * A command that can be pasted into a shell.
 * @param {string[]} words Already quoted.
 */
export function command(...words) {
  return el("code", { class: "command" }, ["quorate", ...options, ...words].join(" "));
}
