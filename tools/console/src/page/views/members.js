// The tab "Members": the health of the cluster, and a card for each member.

import { el } from "../lib/dom.js";
import { count, duration, number, sentence, size } from "./format.js";
import { poll } from "./live.js";
import { badge, facts, heading, layOut, notice, refresh } from "./parts.js";

/** @typedef {import("../lib/api.js").U64} U64 */
/**
 * @typedef {object} Status
 * @property {string} role
 * @property {boolean} is_ready
 * @property {boolean} has_leader
 * @property {U64 | null} contact_age_ms
 * @property {U64} term
 * @property {U64} revision
 * @property {U64 | null} lag
 * @property {U64} keys
 * @property {U64} state_bytes
 * @property {U64} log_bytes
 * @property {U64} free_disk_bytes
 * @property {U64} client_connections
 * @property {U64} uptime_ms
 * @property {string} version
 * @property {string[]} warnings
 */
/** @typedef {{id: U64 | null, address: string, is_voter: boolean, status: Status | null, error: string | null}} Member */

/** @type {import("../main.js").View["show"]} */
export function show(root, signal) {
  const notices = el("div", { class: "notices" }, notice("", "Asking the members…"));
  const health = el("div", { class: "health" });
  const cards = el("div", { class: "members" });
  layOut(root, heading("Members", "Each member is asked for its own status, every second."), notices, health, cards);
  poll("/members", {}, { notices, signal }, (/** @type {Member[]} */ members) => {
    refresh(health, outage(members) ?? summary(members));
    refresh(cards, members.map(card));
  });
}

/**
 * Returns a notice if the cluster cannot serve, and otherwise null.
 * @param {Member[]} rows
 */
export function outage(rows) {
  if (!rows.some((row) => row.status)) {
    return notice("bad", "No member answers.", "Check that the cluster runs, and check --endpoints and the TLS options. This page keeps trying.");
  }
  if (hasQuorum(rows.flatMap((row) => row.status ?? []))) return null;

  const { voters, quorum } = census(rows);
  const answering = voters.filter((voter) => voter.status).length;
  const tally = `${answering} of ${count(voters.length, "voter")} can be reached from here, and ${quorum} must be in contact.`;
  return notice("bad", "No quorum.", `${tally} Writes and linearizable reads fail until they are.`);
}

/** @param {Member[]} rows */
function census(rows) {
  const members = rows.filter((row) => row.id !== null);
  const voters = members.filter((member) => member.is_voter);
  return { members, voters, quorum: Math.floor(voters.length / 2) + 1 };
}

/** @param {Member[]} rows Of a cluster that has a quorum. */
function summary(rows) {
  const { members, voters, quorum } = census(rows);
  const spare = voters.filter((voter) => voter.status?.is_ready).length - quorum;
  const troubled = members.filter((member) => !member.status?.is_ready).map(trouble);
  if (troubled.length > 0) return notice("loose", "Degraded.", `${troubled.join(" ")} ${margin(spare)}`);
  if (members.some((member) => member.status?.warnings.length)) return notice("loose", "Needs attention.", "See the warnings below.");
  return notice("good", "Healthy.", `Every member is ready. ${margin(spare)}`);
}

/**
 * A ready follower shows that there is a quorum, unless its leader says otherwise.
 * @param {Status[]} statuses
 */
function hasQuorum(statuses) {
  const cutOff = statuses.filter((status) => status.role === "leader" && !status.is_ready);
  return statuses.some((status) => status.is_ready && !cutOff.some((leader) => leader.term === status.term));
}

/** @param {Status} status */
function whyNotReady({ role, contact_age_ms }) {
  const other = role === "leader" ? "a quorum" : "a leader";
  return contact_age_ms === null ? `It has not heard from ${other} yet.` : `It last heard from ${other} ${duration(contact_age_ms)} ago.`;
}

/** @param {Member} member */
function trouble({ id, status }) {
  if (!status) return `Member ${id} cannot be reached.`;
  return `Member ${id} ${status.has_leader ? "is not ready" : "has no leader"}.`;
}

/** @param {number} spare The number of ready voters beyond a quorum. */
function margin(spare) {
  if (spare < 0) return "The cluster has a quorum, but not all of it can be reached from here.";
  return spare === 0 ? "The cluster works, but stops if a voter fails." : `The cluster survives the loss of ${count(spare, "voter")}.`;
}

/** @param {Member} member */
function card({ id, address, status, error }) {
  const name = id === null ? "Endpoint" : `Member ${id}`;
  const unready = status?.has_leader ? "! not ready" : "! no leader";
  const state = !status ? badge("bad", "✕ unreachable") : status.is_ready ? badge("good", "✓ ready") : badge("loose", unready);
  const role = status && el("span", { class: `badge ${status.role === "leader" && status.is_ready ? "leader" : ""}` }, status.role);
  return el(
    "section",
    { class: `card member ${status ? "" : "silent"}`, "aria-label": name },
    el("header", {}, el("h2", {}, name), role, state),
    el("p", { class: "address quiet" }, el("span", { class: "mono" }, address), status && el("span", { class: "small" }, `version ${status.version}`)),
    status ? figures(status) : el("p", { class: "why" }, sentence(error ?? "")),
    status && !status.is_ready && el("p", { class: "note loose" }, whyNotReady(status)),
    status?.warnings.map((warning) => el("p", { class: "note loose" }, sentence(warning))),
  );
}

/** @param {Status} status */
function figures(status) {
  return facts(
    ["Revision", status.revision],
    ["Term", status.term],
    ["Entries behind", status.lag === null ? "–" : number(status.lag)],
    ["Keys", number(status.keys)],
    ["State", size(status.state_bytes)],
    ["Log", size(status.log_bytes)],
    ["Free disk", size(status.free_disk_bytes)],
    ["Connections", number(status.client_connections)],
    ["Up for", duration(status.uptime_ms)],
  );
}
