// What the checker makes of all reads so far, and the buttons that save them.

import { url } from "../../page/lib/api.js";
import { configure, el } from "../../page/lib/dom.js";
import { act, card, drawer, prose, toned } from "./parts.js";
import { counted, staleTone, time } from "./words.js";

/** @import {Counts, Panel, Ruling, Setup, Tone} from "./types.js" */

/** @type {Record<Ruling["headline"]["label"], Tone>} */
const TONES = { ok: "good", excused: "excused", unknown: "stale", void: "stale", violated: "wrong" };

/**
 * @param {Setup} setup
 * @returns {Panel}
 */
export function verdictPanel(setup) {
  const [headline, rows, scope] = [el("div", { class: "headline", role: "status" }), el("tbody"), el("p", { class: "scope" })];
  const drawHeadline = drawer(headline, (/** @type {ReturnType<typeof judge>} */ { tone, title, rest, text }) => [
    toned(tone, prose(title)),
    rest && el("p", {}, prose(`${rest}.`)),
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
 * @returns {{tone: Tone, title: string, rest: string, text: string[]}}
 */
function judge({ verdict, why, headline }, key) {
  if (verdict === null) return { tone: "plain", title: "Nothing to check yet", rest: "", text: [] };

  // The card is narrow, so only the first words of the headline are bold.
  const [first, ...others] = headline.label === "excused" ? ["excused", headline.text] : headline.text.split(". ");
  const [title, rest] = [first.charAt(0).toUpperCase() + first.slice(1), others.join(". ")];
  const text = why === null ? [] : [why];
  if (verdict === "violated") text.push(`The checker knows only this page's writes. If you changed ${key} yourself, it has caught you.`);
  return { tone: TONES[headline.label], title, rest, text };
}

/** @param {[string, Counts]} entry */
function row([level, { reads, stale, excused, worst_ms }]) {
  const title = stale > 0 && `Up to ${time(worst_ms)} stale`;
  const strict = staleTone(level, worst_ms);
  const tone = strict === "wrong" && excused === stale ? "excused" : strict;
  const count = stale === 0 ? "0" : toned(tone, counted(stale), tone === "stale" && ", allowed", tone === "excused" && ", excused");
  const cells = [el("td", {}, counted(reads)), el("td", { title, "data-stale": stale }, count)];
  return el("tr", { "data-level": level }, el("th", { scope: "row" }, el("code", {}, level)), cells);
}

/**
 * Says what the verdict and the saved files leave out.
 * @param {Ruling} ruling
 */
function limits({ unchecked, saves }) {
  const sentences = [
    unchecked > 0 && `${counted(unchecked, "read")} of values over an hour old went unchecked.`,
    saves !== null && `Saving keeps an excerpt: ${saves}.`,
  ];
  return sentences.filter(Boolean).join(" ");
}
