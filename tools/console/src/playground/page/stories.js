// The list of stories, and the current step of the one that is playing.

import { el } from "../../page/lib/dom.js";
import { act, drawer, prose, toned } from "./parts.js";
import { errorWords } from "./words.js";

/** @import {Fact, Panel, Progress, Setup, Story} from "./types.js" */

/**
 * @param {Setup} setup
 * @returns {Panel}
 */
export function storiesPanel({ stories }) {
  const element = el("section", { class: "card stories", "aria-label": "Stories", "aria-live": "polite", tabindex: -1 });
  const draw = drawer(element, (/** @type {Progress | null} */ progress) => {
    const index = stories.findIndex((story) => story.id === progress?.id);
    return progress ? playing(stories[index], progress, stories[index + 1]) : menu(stories);
  });
  return {
    element,
    update({ story }) {
      const focused = element.contains(document.activeElement) && document.activeElement;
      draw(story);
      // Redrawing removes the button that was pressed. Enter should lead through a whole story.
      const next = element.querySelector("button.primary");
      if (focused && (!focused.isConnected || (focused === element && next))) {
        (next instanceof HTMLElement ? next : element).focus({ preventScroll: true });
      }
    },
  };
}

/** @param {Story[]} stories */
function menu(stories) {
  const item = (/** @type {Story} */ { id, title, teaser }) =>
    el("li", {}, el("button", { onclick: () => act("story", { id }) }, el("b", {}, title), el("small", {}, prose(teaser))));
  return [
    el("header", {}, el("h2", {}, "Start with a story")),
    el("p", { class: "quiet" }, "Half a minute each, on this very cluster."),
    el("ol", { class: "choices" }, stories.map(item)),
  ];
}

/**
 * @param {Story} story
 * @param {Progress} progress
 * @param {Story | undefined} following
 */
function playing(story, { step, observed, surprise }, following) {
  const leave = el("button", { class: "link", onclick: () => act("story", { id: null }) }, "Leave");
  const bars = story.steps.map((_, i) => el("i", { class: i <= step && "reached" }));
  const isOver = observed && step === story.steps.length - 1;
  const next = onward(story, step, following, surprise !== null);
  return [
    el("header", {}, el("h2", {}, story.title), leave),
    el("div", { class: "steps", role: "img", "aria-label": `Step ${step + 1} of ${story.steps.length}` }, bars),
    !isOver && el("p", { class: "action" }, prose(story.steps[step].action)),
    observed && el("div", { class: "observed" }, el("p", {}, prose(observed.text)), el("dl", {}, observed.facts.map(fact))),
    isOver && el("p", { class: "lesson" }, prose(story.lesson)),
    surprise && el("p", { class: "note loose" }, prose(surprise)),
    el("footer", {}, observed || surprise ? next : el("span", { class: "busy" }, "Watching the cluster…")),
  ];
}

/**
 * Creates the button that leads on.
 * @param {Story} story
 * @param {number} step
 * @param {Story | undefined} following
 * @param {boolean} hasFailed
 */
function onward(story, step, following, hasFailed) {
  // A step can end between the clicks of a double click. The second would then skip its result.
  const button = (/** @type {string} */ name, /** @type {() => unknown} */ run) =>
    el("button", { class: "primary", onclick: (/** @type {MouseEvent} */ click) => click.detail < 2 && run() }, name);
  if (hasFailed) return button("Try again", () => act("story", { id: story.id }));
  if (step + 1 < story.steps.length) return button(story.steps[step + 1].title, () => act("next"));
  return button(following ? `Next: ${following.title}` : "Now break it yourself", () => act("story", { id: following?.id ?? null }));
}

/** @param {Fact} fact */
function fact({ label, value, error, tone }) {
  return el("div", {}, el("dt", {}, prose(label)), el("dd", {}, toned(tone, value, error && `: ${errorWords(error).short}`)));
}
