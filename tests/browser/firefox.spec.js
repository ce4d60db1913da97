// A short check of each page in Firefox. The other tests use Chromium.

import { pathToFileURL } from "node:url";

import { open, step } from "./support/playground.js";
import { run } from "./support/program.js";
import { expect, test } from "./support/test.js";

test("the playground plays a story, and explains a stale read", { tag: "@long" }, async ({ page, start }) => {
  const { cell } = await open(page, start("playground"));
  await step(page, "The leader is cut off");
  const { member } = await step(page, "Cut it off");

  await expect(cell("eventual", member)).toContainText("stale");
  await page.getByRole("button", { name: "Explain the last stale read" }).click();
  await expect(page.getByRole("dialog")).toContainText("acknowledged the write of");
  await expect(page.getByRole("status")).toHaveAttribute("data-verdict", "ok");
});

test("the console opens every tab, shows a key, and follows its changes", { tag: "@long" }, async ({ page, start, cluster }) => {
  await cluster.put(["firefox/key", "first"]);
  const url = await start("console", ...cluster.options).url();

  await page.goto(url);
  for (const tab of ["Leases", "Locks", "Watch", "Members", "Keys"]) {
    await page.getByRole("link", { name: tab, exact: true }).click();
    await expect(page.locator(`#tab-${tab.toLowerCase()}`)).not.toBeEmpty();
  }
  await expect(page.getByText("firefox/").first()).toBeVisible();

  await page.getByRole("link", { name: "Watch", exact: true }).click();
  await expect(page.getByText("● live")).toBeVisible();
  await cluster.put(["firefox/key", "second"]);
  await expect(page.locator("tbody tr").first()).toHaveText(/put.*firefox\/key.*second/);
});

test("the report shows its verdict, and zooms its timeline", { tag: "@long" }, async ({ page }, info) => {
  const out = info.outputPath("run");
  await run(["torture", "--duration=10s", "--nemesis=partition", "--workload=register", "--seed=1", `--out=${out}`]);

  await page.goto(pathToFileURL(`${out}/report.html`).href);
  await expect(page.locator("#verdict .verdict")).toHaveClass(/\bok\b/);
  await expect(page.locator("#matrix")).toContainText("eventual");

  const shownTime = page.locator("#window");
  await expect(shownTime).toContainText(" to ");
  const beforeZoom = await shownTime.innerText();
  await page.getByRole("button", { name: "Zoom in" }).click();
  await expect(shownTime).not.toHaveText(beforeZoom);
});
