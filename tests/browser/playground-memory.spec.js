// The page's memory over a long run, in compressed time.

import { open, step } from "./support/playground.js";
import { expect, test } from "./support/test.js";

/** The frames of six minutes. */
const FRAMES = 3000;

test("thousands of frames do not make the page grow", { tag: "@long" }, async ({ page, start }) => {
  await page.addInitScript(recordFrames);
  const playground = start("playground");
  await open(page, playground);
  for (const name of ["The leader is cut off", "Cut it off", "Heal the network"]) await step(page, name);
  await playground.stop();

  const devtools = await page.context().newCDPSession(page);
  const replay = async (/** @type {number} */ frames) => {
    await page.evaluate(`replayFrames(${frames})`);
    await devtools.send("HeapProfiler.collectGarbage");
    const [{ usedSize }, { nodes }] = [await devtools.send("Runtime.getHeapUsage"), await devtools.send("Memory.getDOMCounters")];
    return { mib: usedSize / 2 ** 20, nodes };
  };
  const [before, after] = [await replay(500), await replay(FRAMES)];
  console.log({ before, after });
  expect(after.mib).toBeLessThan(Math.min(before.mib + 0.5, 10));
  expect(after.nodes).toBeLessThan(5000);
});

/** Runs in the page: keeps the frames that it receives, and defines `replayFrames`, which draws them again. */
function recordFrames() {
  /** @type {MessageEvent[]} */
  const frames = [];
  /** @type {((frame: MessageEvent) => unknown) | null} */
  let draw = null;
  window.EventSource = class extends EventSource {
    /** @param {string | URL} url */
    constructor(url) {
      super(url);
      this.addEventListener("message", (frame) => {
        frames.push(frame);
        draw = this.onmessage;
      });
    }
  };
  const replayFrames = (/** @type {number} */ count) => {
    for (let i = 0; i < count; i++) draw?.(frames[i % frames.length]);
  };
  Object.assign(window, { replayFrames });
}
