// Takes the README's picture: the playground, while its leader is cut off. Run by `make playground-picture`.

import { chromium, expect } from "@playwright/test";

import { open, step } from "./playground.js";
import { Process, ROOT } from "./program.js";

const playground = new Process(["playground"]);
const browser = await chromium.launch({ executablePath: process.env.CHROMIUM });
try {
  const page = await browser.newPage({ viewport: { width: 1440, height: 900 } });
  await open(page, playground);
  await step(page, "The leader is cut off");
  // The waits fill the timeline.
  await page.waitForTimeout(35_000);
  await step(page, "Cut it off");
  await page.waitForTimeout(22_000);
  await expect(page.getByRole("button", { name: /old leader/ })).toBeVisible();
  await page.mouse.move(0, 0);
  await page.screenshot({ path: `${ROOT}docs/playground.png` });
} finally {
  await browser.close();
  await playground.stop();
}
