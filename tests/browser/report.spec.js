// The report of a Jepsen-style run, opened from its file.

import { pathToFileURL } from "node:url";

import { run } from "./support/program.js";
import { expect, test } from "./support/test.js";

const STALE_READ = `
{:process 0, :type :invoke, :f :write, :value "<b>old</b>"}
{:process 0, :type :ok, :f :write, :value "<b>old</b>"}
{:process 0, :type :invoke, :f :write, :value "new"}
{:process 0, :type :ok, :f :write, :value "new"}
{:process 1, :type :invoke, :f :read, :value nil}
{:process 1, :type :ok, :f :read, :value "<b>old</b>"}
`;

test("the report of a run shows its verdict, its levels, its faults and a timeline", async ({ page }, info) => {
  test.slow();
  const out = info.outputPath("run");
  await run(["torture", "--duration=10s", "--nemesis=partition", "--workload=register", "--seed=1", `--out=${out}`]);

  await page.goto(pathToFileURL(`${out}/report.html`).href);
  await expect(page.locator("#verdict .verdict")).toHaveClass(/\bok\b/);
  await expect(page.locator("#violations")).toContainText("No violations were found.");
  await expect(page.locator("#matrix")).toContainText("eventual");
  await expect(page.locator("#faults")).toContainText("partition");

  const shownTime = page.locator("#window");
  await expect(shownTime).toContainText(" to ");
  const beforeZoom = await shownTime.innerText();
  await page.getByRole("button", { name: "Zoom in" }).click();
  await expect(shownTime).not.toHaveText(beforeZoom);

  // On a phone, long tables are folded, and their cards leave out the cells without a value.
  await page.setViewportSize({ width: 390, height: 700 });
  await page.reload();
  await expect(page.locator("#costs table")).toBeHidden();
  await page.locator("#costs summary").click();
  await expect(page.locator("#costs table")).toBeVisible();
  expect(await page.locator("#costs").innerText()).not.toContain("–");
});

test("the report leads to a violation, and shows values as text", async ({ page }, info) => {
  const report = info.outputPath("report.html");
  await expect(run(["check", "-", "--report", report], STALE_READ)).rejects.toMatchObject({ code: 1 });

  await page.goto(pathToFileURL(report).href);
  await page.getByRole("button", { name: "Violation →" }).click();
  await expect(page.locator("#case")).toContainText("stale-read");
  await expect(page.locator("#case")).toContainText("<b>old</b>");
});
