// The menus of faults for a member and for a link.

import { el } from "../../page/lib/dom.js";
import { act, openPopup, popup } from "./parts.js";

/** @import {Fault, Frame, Link} from "./types.js" */

/**
 * Whether a fault is in force.
 * @param {Frame} frame
 * @param {Fault} fault
 */
export function has(frame, fault) {
  const fields = /** @type {(keyof Fault)[]} */ (Object.keys(fault));
  return frame.faults.some((other) => fields.every((field) => other[field] === fault[field]));
}

/**
 * @param {HTMLElement} button
 * @param {Frame} frame
 * @param {number} member
 */
export function openMemberMenu(button, frame, member) {
  const kill = { kind: "kill", member };
  const restart = () => act("inject", kill).then(() => act("end", kill));
  const ifRunning = [
    toggle(frame, { kind: "pause", member }, "Pause", "Resume", "Freeze the process (SIGSTOP)"),
    item("Restart", "Kill it, and start it again at once", restart),
  ];
  openMenu(button, `Member ${member}`, [
    toggle(frame, { kind: "disk-hang", member }, "Hang its disk", "Repair its disk", "Its syncs do not return; a leader then gives way"),
    toggle(frame, { kind: "isolate", member }, "Cut off", "Reconnect", "Clients still reach it, but no member does"),
    toggle(frame, { kind: "slow-clock", member }, "Slow its clock", "Repair its clock", "Ten times too slow"),
    ...(has(frame, kill) ? [] : ifRunning),
    toggle(frame, kill, "Kill", "Start again", "End the process (SIGKILL)"),
  ]);
}

/**
 * @param {HTMLElement} button
 * @param {Frame} frame
 * @param {Link} link
 */
export function openLinkMenu(button, frame, { a, b }) {
  const oneWay = (/** @type {number} */ from, /** @type {number} */ to) =>
    toggle(frame, { kind: "one-way", from, to }, `Cut ${from} → ${to}`, `Restore ${from} → ${to}`, "The other direction stays open");
  openMenu(button, `Link between members ${a} and ${b}`, [
    toggle(frame, { kind: "cut", a, b }, "Cut both ways", "Restore both ways", "Nothing gets through"),
    oneWay(a, b),
    oneWay(b, a),
    toggle(frame, { kind: "delay", a, b }, "Delay", "End the delay", "Add 50 ms each way"),
  ]);
}

/**
 * @param {HTMLElement} button
 * @param {string} title
 * @param {HTMLButtonElement[]} items
 */
function openMenu(button, title, items) {
  const onkeydown = (/** @type {KeyboardEvent} */ event) => {
    const step = { ArrowDown: 1, ArrowUp: items.length - 1 }[event.key];
    if (!step) return;
    event.preventDefault();
    items[(items.findIndex((item) => item === event.target) + step) % items.length].focus();
  };
  openPopup(button.getBoundingClientRect(), title, el("div", { class: "menu", onkeydown }, items));
  items[0].focus({ preventScroll: true });
}

/**
 * Creates the item that injects a fault, or ends it if it is in force.
 * @param {Frame} frame
 * @param {Fault} fault
 * @param {string} inject
 * @param {string} end
 * @param {string} effect
 */
function toggle(frame, fault, inject, end, effect) {
  return has(frame, fault) ? item(end, "", () => act("end", fault)) : item(inject, effect, () => act("inject", fault));
}

/**
 * @param {string} name
 * @param {string} effect Empty for an item that repairs something.
 * @param {() => unknown} run
 */
function item(name, effect, run) {
  const onclick = () => {
    popup.hidePopover();
    run();
  };
  return el("button", { class: !effect && "repairs", onclick }, el("b", {}, name), effect && el("small", {}, effect));
}
