// What the checker makes of all reads so far, and the buttons that save them.

import { url } from "../../page/lib/api.js";
import { configure, el } from "../../page/lib/dom.js";
import { act, card, drawer, prose, toned } from "./parts.js";
import { counted, staleTone, time } from "./words.js";

/** @import {Counts, Panel, Ruling, Setup, Tone} from "./types.js" */

/** @type {Record<Ruling["headline"]["label"], Tone>} */
const TONES = { ok: "good", excused: "wrong", unknown: "stale", void: "stale", violated: "wrong" };

/**
 * @param {Setup} setup
 * @returns {Panel}
 */
export function verdictPanel(setup) {
  const [headline, rows, scope] = [el("div", { class: "headline", role: "status" }), el("tbody"), el("p", { class: "scope" })];
  const drawHeadline = drawer(headline, (/** @type {ReturnType<typeof judge>} */ { tone, title, text }) => [
    toned(tone, prose(title)),
    text.map((paragraph) => el("p", {}, paragraph)),
  ]);
  const drawRows = drawer(rows, (/** @type {[string, Counts][]} */ levels) => levels.map(row));
  const head = el("thead", {}, el("tr", {}, ["Level", "Reads", "Stale"].map((name) => el("th", { scope: "col" }, name))));
  const save = ["history", "report"].map((name) => el("a", { href: url(`/playground/${name}`), download: true }, `Save ${name}`));
  const reset = el("button", { class: "link", onclick: () => act("start-over") }, "Start over");
  const table = el("table", {}, head, rows);
  const blindSpot = el("p", {}, "The store has applied or refused each write as it should. The checker knows nothing of deposits, so it cannot see a lost one.");
  const element = card("verdict", "The checker's verdict", reset, headline, blindSpot, table, scope, el("footer", {}, save));
  return {
    element,
    update({ ruling, scene }, levels) {
      const judgement = judge(ruling, setup.key);
      configure(headline, { "data-tone": judgement.tone, "data-verdict": ruling.verdict });
      drawHeadline(judgement);
      drawRows(levels.filter((level) => level in ruling.levels).map((level) => [level, ruling.levels[level]]));
      scope.textContent = limits(ruling);

      // A good verdict on the levels would seem to deny what a scene shows.
      headline.hidden = scene.length > 0 && judgement.tone === "good";
      blindSpot.hidden = !headline.hidden;
      table.hidden = levels.length === 0;
    },
  };
}

/**
 * @param {Ruling} ruling
 * @param {string} key
 * @returns {{tone: Tone, title: string, text: string[]}}
 */
function judge({ verdict, why, headline }, key) {
  if (verdict === null) return { tone: "plain", title: "Nothing to check yet", text: [] };

  const line = headline.label === "excused" ? `excused: ${headline.text}` : headline.text;
  const title = line.charAt(0).toUpperCase() + line.slice(1);
  const text = why === null ? [] : [why];
  if (verdict === "violated") text.push(`The checker knows only this page's writes. If you changed ${key} yourself, it has caught you.`);
  return { tone: TONES[headline.label], title, text };
}

/** @param {[string, Counts]} entry */
function row([level, { reads, stale, worst_ms }]) {
  const title = stale > 0 && `Up to ${time(worst_ms)} stale`;
  const tone = staleTone(level, worst_ms);
  const count = stale === 0 ? "0" : toned(tone, counted(stale), tone === "stale" && ", allowed");
  const cells = [el("td", {}, counted(reads)), el("td", { title, "data-stale": stale }, count)];
  return el("tr", { "data-level": level }, el("th", { scope: "row" }, el("code", {}, level)), cells);
}

/**
 * Says what the verdict and the saved files leave out.
 * @param {Ruling} ruling
 */
function limits({ unchecked, saves_last_s, saves_violation }) {
  const saved = saves_violation ? "the minutes with the violation" : `the last ${time(1000 * (saves_last_s ?? 0))}`;
  const sentences = [
    unchecked > 0 && `${counted(unchecked, "read")} of values over an hour old went unchecked.`,
    saves_last_s !== null && `Saving keeps ${saved}.`,
  ];
  return sentences.filter(Boolean).join(" ");
}
