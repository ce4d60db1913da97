// The members and their links, drawn. Each is a button that opens a menu of faults.

import { configure, el, svg } from "../../page/lib/dom.js";
import { has, openLinkMenu, openMemberMenu } from "./controls.js";
import { act, card, drawer, toned } from "./parts.js";

/** @import {Frame, Link, Member, Panel, Setup} from "./types.js" */
/** @typedef {{x: number, y: number}} Point In per cent of the drawing. */

/** @type {Record<number, [number, number][]>} The places of the members, for each size of cluster. */
const LAYOUTS = {
  3: [[50, 18], [19, 69], [81, 69]],
  5: [[50, 13], [12, 44], [25, 80], [75, 80], [88, 44]],
};

/** @type {Record<string, number>} With five members, how far along a link its handle is, if the middle is crowded. */
const HANDLES = { "1–2": 0.45, "1–5": 0.45, "1–3": 0.35, "1–4": 0.35, "2–4": 0.4, "3–5": 0.6 };

const REGIONS = { kind: "regions" };

/**
 * @param {Setup} setup
 * @param {Frame} first
 * @returns {Panel}
 */
export function clusterPanel(setup, first) {
  let frame = first;
  const place = (/** @type {number} */ id) => {
    const [x, y] = LAYOUTS[setup.members.length][id - 1];
    return { x, y };
  };
  const along = (/** @type {Link} */ { a, b }) => (setup.members.length === 5 && HANDLES[`${a}–${b}`]) || 0.5;
  const links = first.links.map((link) => linkView(link, place(link.a), place(link.b), along(link), () => frame));
  const members = setup.members.map((id) => memberView(id, place(id), setup.lease_ms, () => frame));
  const lines = svg("svg", { "aria-hidden": "true" }, links.map((link) => link.line));
  const drawing = el("div", { class: `drawing of-${members.length}` }, lines, [...members, ...links].map((view) => view.element));

  const isolate = el("button", { onclick: () => act("inject", { kind: "isolate", member: frame.leader }) }, "Cut off the leader");
  const regions = el("button", { onclick: () => act(has(frame, REGIONS) ? "end" : "inject", REGIONS) }, "Three regions");
  const heal = el("button", { onclick: () => act("heal") }, "Heal all");
  const hint = el("p", {}, "Click a member or a link to break it");
  return {
    element: card("cluster", "The cluster", hint, drawing, el("footer", {}, isolate, regions, heal)),
    update(next) {
      frame = next;
      members.forEach((view, i) => view.update(frame.members[i]));
      links.forEach((view, i) => view.update(frame.links[i]));
      isolate.disabled = frame.leader === null;
      configure(regions, { "aria-pressed": String(has(frame, REGIONS)) });
      configure(heal, { class: frame.faults.length > 0 && !frame.story && "primary", "aria-disabled": String(frame.faults.length === 0) });
    },
  };
}

/**
 * Says what a member is doing, in a word or two.
 * @param {Frame} frame
 * @param {Member} member
 */
export function roleOf(frame, { id, role }) {
  if (has(frame, { kind: "kill", member: id })) return "killed";
  if (has(frame, { kind: "pause", member: id })) return "paused";
  if (role === "leader" && frame.leader !== id) return "old leader";
  return role === "down" ? "starting" : role;
}

/**
 * @param {number} id
 * @param {Point} place
 * @param {number} leaseMs
 * @param {() => Frame} current
 */
function memberView(id, place, leaseMs, current) {
  const ring = svg("circle", { cx: 50, cy: 50, r: 47, pathLength: 100 });
  const isAtEdge = Math.abs(place.x - 50) > 35;
  const role = el("small");
  const button = el("button", { "aria-haspopup": "dialog" }, svg("svg", { viewBox: "0 0 100 100" }, ring), el("b", {}, `${id}`), role);
  button.addEventListener("click", () => openMemberMenu(button, current(), id));
  const [caption, tags] = [el("div", { class: "caption" }), el("div", { class: "tags" })];
  const element = el("div", { class: `member ${place.y < 50 ? "upper" : "lower"}`, "data-member": id, style: at(place) }, button, caption, tags);
  const drawCaption = drawer(caption, (/** @type {{region: string | null, lines: string[]}} */ { region, lines }) => [
    region && el("strong", {}, region),
    lines.filter(Boolean).map((line) => el("span", {}, line)),
  ]);
  const drawTags = drawer(tags, (/** @type {string[]} */ names) => names.map((name) => el("span", {}, name)));
  return {
    element,
    /** @param {Member} member */
    update(member) {
      const frame = current();
      const name = roleOf(frame, member);
      const faults = Object.entries({ isolate: "cut off", "slow-clock": "slow clock", "disk-hang": "disk hangs" });
      const names = faults.filter(([kind]) => has(frame, { kind, member: id })).map(([, words]) => words);
      const lease = member.lease_left_ms > 0 ? `lease ${(member.lease_left_ms / 1000).toFixed(1)} s` : "lease expired";
      role.textContent = name;
      configure(button, { "data-role": name, "aria-label": [`Member ${id}`, name, ...names].join(", ") });
      ring.style.strokeDashoffset = String(100 - (100 * member.lease_left_ms) / leaseMs);
      const position = [`term ${member.term}`, `rev ${member.revision}`];
      drawCaption({ region: member.region, lines: [...(isAtEdge ? position : [position.join(" · ")]), name.endsWith("leader") ? lease : ""] });
      drawTags(names);
    },
  };
}

/**
 * @param {Link} link
 * @param {Point} from
 * @param {Point} to
 * @param {number} along The place of the handle, from 0 at `from` to 1 at `to`.
 * @param {() => Frame} current
 */
function linkView(link, from, to, along, current) {
  const line = svg("line", { x1: `${from.x}%`, y1: `${from.y}%`, x2: `${to.x}%`, y2: `${to.y}%` });
  const place = { x: from.x + (to.x - from.x) * along, y: from.y + (to.y - from.y) * along };
  const element = el("button", { class: "handle", style: at(place), "aria-haspopup": "dialog" });
  for (const target of [element, line]) target.addEventListener("click", () => openLinkMenu(element, current(), link));
  const draw = drawer(element, (/** @type {{state: string, label: string}} */ { state, label }) =>
    state.startsWith("cut") ? toned("failed", label) : label,
  );
  return {
    line,
    element,
    /** @param {Link} now */
    update(now) {
      const { state, label } = describe(now);
      configure(line, { "data-state": state });
      configure(element, { "data-state": state, "aria-label": `Link ${link.a}–${link.b}, ${state} ${label}`.trim() });
      draw({ state, label });
    },
  };
}

/** @param {Link} link */
function describe({ a, b, is_cut_from_a, is_cut_from_b, round_trip_ms }) {
  if (is_cut_from_a && is_cut_from_b) return { state: "cut", label: "" };
  if (is_cut_from_a || is_cut_from_b) return { state: "cut one way", label: is_cut_from_a ? `${a}→${b}` : `${b}→${a}` };
  return round_trip_ms > 0 ? { state: "delayed", label: `${round_trip_ms} ms` } : { state: "open", label: "" };
}

/** @param {Point} place */
function at({ x, y }) {
  return { left: `${x}%`, top: `${y}%` };
}
