// The parts of a story that is not about the counter. They take the place of the grid.

import { el } from "../../page/lib/dom.js";
import { card, drawer, toned } from "./parts.js";

/** @import {Panel, Part} from "./types.js" */

/** @returns {Panel} */
export function scenePanel() {
  const tiles = el("div", { class: "tiles" });
  const draw = drawer(tiles, (/** @type {Part[]} */ parts) => parts.map(tile));
  const element = card("scene", "Who does what", el("p", {}, "Now, and what came before"), tiles);
  return {
    element,
    update({ scene }) {
      element.hidden = scene.length === 0;
      draw(scene);
    },
  };
}

/** @param {Part} part */
function tile({ name, states }) {
  const [now, ...earlier] = [...states].reverse();
  return el(
    "div",
    { "data-part": name, "data-tone": now?.tone ?? "plain" },
    el("h3", {}, name),
    now && toned(now.tone, now.label),
    earlier.map(({ label }) => el("small", {}, label)),
  );
}
