// The playground's tab. Each frame from the program has the whole state, and every panel redraws from it.

import { get, subscribe } from "../../page/lib/api.js";
import { el, fill, stylesheet } from "../../page/lib/dom.js";
import { clusterPanel } from "./cluster.js";
import { gridPanel } from "./grid.js";
import { popup } from "./parts.js";
import { scenePanel } from "./scene.js";
import { storiesPanel } from "./stories.js";
import { timelinePanel } from "./timeline.js";
import { verdictPanel } from "./verdict.js";
import { LEVELS, MAIN_LEVELS } from "./words.js";

/** @import {Frame, Panel, Setup} from "./types.js" */

await stylesheet("/playground/page/style.css");

/**
 * @param {HTMLElement} root
 * @param {AbortSignal} signal
 */
export async function show(root, signal) {
  /** @type {Setup | null} Null if the program is gone, which shows its own notice. */
  const setup = await get("/playground/setup", {}, signal).catch(() => null);
  if (!setup) return;
  let isUnfolded = false;
  /** @type {Panel[]} */
  let panels = [];
  const draw = (/** @type {Frame} */ frame) => {
    if (panels.length === 0) {
      const grid = gridPanel(setup, (wanted) => (isUnfolded = wanted));
      panels = [storiesPanel(setup), clusterPanel(setup, frame), grid, scenePanel(), verdictPanel(setup), timelinePanel(setup)];
      fill(root, introduction(setup), el("div", { class: "panels" }, panels.map((panel) => panel.element)), commands(setup), popup);
    }
    const unfolds = setup.stories.find((story) => story.id === frame.story?.id)?.unfolds;
    const isWanted = (/** @type {string} */ level) => isUnfolded || MAIN_LEVELS.includes(level) || level === unfolds;
    const levels = frame.scene.length > 0 ? [] : Object.keys(LEVELS).filter(isWanted);
    panels.forEach((panel) => panel.update(frame, levels));
  };
  subscribe("/playground/frames", draw, signal);
}

/** @param {Setup} setup */
function introduction({ members }) {
  const text = `${members.length === 3 ? "Three" : "Five"} real Quorate processes run on your machine. One client counts 1, 2, 3, … while others read the count at every member.`;
  return el("div", { class: "introduction" }, el("h1", {}, "Break the cluster. See which reads stay right."), el("p", {}, text));
}

/** @param {Setup} setup */
function commands({ endpoints, key }) {
  const command = el("code", {}, `quorate --endpoints ${endpoints.join(",")} get ${key} --evidence`);
  return el("p", { class: "commands" }, "Read it yourself, also with etcdctl: ", command);
}
