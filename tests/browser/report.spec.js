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

const WRITE_SKEW = `
{:process 0, :type :invoke, :f :txn, :value [[:r :x nil] [:append :y 1]]}
{:process 1, :type :invoke, :f :txn, :value [[:r :y nil] [:append :x 2]]}
{:process 0, :type :ok, :f :txn, :value [[:r :x []] [:append :y 1]]}
{:process 1, :type :ok, :f :txn, :value [[:r :y []] [:append :x 2]]}
`;

const SECOND = 1e9;

/**
 * Returns an operation on the key `a` that takes a millisecond. Its index is the second in which it happens.
 * @param {number} second
 * @param {object} fields
 */
function operation(second, fields) {
  const call = second * SECOND;
  return { index: second, process: second, call, ret: call + 1e6, outcome: "ok", key: "a", ...fields };
}

/**
 * @param {number} from
 * @param {number} to
 * @param {object} fields
 */
function fault(from, to, fields) {
  return { fault: { from: from * SECOND, to: to * SECOND, landed: true, ...fields } };
}

const OLD = { f: "read", found: { value: "old" }, revision: 2 };

/** Member 2 misses a write while it is paused, and member 1 because its clock is slow. Member 4 is a read replica. */
const STALE_READS = [
  { quorate_history: 1, nodes: 3 },
  operation(1, { f: "write", value: "old", revision: 2 }),
  fault(2, 8, { kind: "pause", what: "member 2 paused", nodes: [2] }),
  fault(2, 5, { kind: "clock", what: "member 1 at a fifth", nodes: [1], breaks: "bounded drift" }),
  operation(3, { f: "write", value: "new", revision: 3 }),
  operation(4, { ...OLD, level: "lease", node: 1, role: "leader" }),
  fault(8.5, 10, { kind: "kill", what: "member 4 killed", nodes: [4] }),
  operation(9, { ...OLD, level: "eventual", node: 2, role: "follower" }),
]
  .map((row) => JSON.stringify(row))
  .join("\n");

/**
 * Checks a history, and opens its report on a laptop's screen.
 * @param {import("@playwright/test").Page} page
 * @param {string} history
 * @param {number} [code] The exit code of the check.
 */
async function openReport(page, history, code = 0) {
  const report = test.info().outputPath("report.html");
  const checked = run(["check", "-", "--report", report], history);
  await (code === 0 ? checked : expect(checked).rejects.toMatchObject({ code }));

  await page.setViewportSize({ width: 1280, height: 800 });
  await page.goto(pathToFileURL(report).href);
}

test("the report of a run shows its verdict, its levels, its faults and a timeline", async ({ page }, info) => {
  test.slow();
  const out = info.outputPath("run");
  await run(["torture", "--duration=10s", "--nemesis=partition", "--workload=register", "--seed=1", `--out=${out}`]);

  await page.goto(pathToFileURL(`${out}/report.html`).href);
  await expect(page.locator("#verdict .verdict")).toHaveClass(/\bok\b/);
  await expect(page.locator("#violations")).toContainText("No violations in ");
  await expect(page.locator("#matrix")).toContainText("eventual");
  await expect(page.locator("#faults")).toContainText("partition");
  await expect(page.locator("#costs")).toContainText("follower, linearizable");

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

test("the report leads to a violation, and shows values as text", async ({ page }) => {
  await openReport(page, STALE_READ, 1);
  await page.getByRole("button", { name: "Violation →" }).click();
  await expect(page.locator("#case")).toContainText("stale-read");
  await expect(page.locator("#case")).toContainText("<b>old</b>");
});

test("stale lease reads under a slow clock are the verdict", async ({ page }) => {
  await openReport(page, STALE_READS);

  const verdict = page.locator("#verdict .verdict");
  await expect(verdict).toHaveClass(/excused/);
  await expect(verdict).toContainText("Excused: 1 stale `lease` read under a faulty clock (member 1 at a fifth)");
  await expect(page.locator("main")).not.toContainText("No violations");
});

test("the stalest follower read names the write that it missed and the fault on its member", async ({ page }) => {
  await openReport(page, STALE_READS);
  await page.locator("#costs tr", { hasText: "follower, eventual" }).getByRole("button").click();

  const explanation = page.locator("#case");
  await expect(explanation).toContainText("The read #9 missed the write #3, which clients knew of 6.00 s before");
  await expect(explanation).toContainText("write a = new");
  await expect(explanation.locator(".faults")).toHaveText(/^On member 2, which answered: pause .* to 8.000 s.$/);
  await expect(page.locator("#details .panel")).toBeInViewport({ ratio: 1 });
  await expect.poll(async () => parseFloat(await page.locator("#window").innerText())).toBeLessThan(2);
});

test("a second read replaces the explanation of the first", async ({ page }) => {
  await openReport(page, STALE_READS);

  await page.locator("#matrix .excused").getByRole("button").first().click();
  await expect(page.locator("#case")).toContainText("member 1 at a fifth");

  await page.locator("#stale-charts .chart", { hasText: "eventual" }).getByRole("button").click();
  await expect(page.locator("#case")).toContainText("eventual: a stale read");
  await expect(page.locator("#case")).not.toContainText("lease");
});

test("the report accounts for every member that a fault names", async ({ page }) => {
  await openReport(page, STALE_READS);
  await expect(page.locator("#verdict")).toContainText("The run began with 3 voters. It added member 4 ");
});

test("a cycle shows the steps of each transaction", async ({ page }) => {
  await openReport(page, WRITE_SKEW, 1);
  await page.getByRole("button", { name: "Violation →" }).click();

  for (const place of ["#verdict", "#case", "#violations > ol > li:first-child"]) {
    const steps = await page.locator(`${place} .steps li`).allTextContents();
    expect(steps.sort(), place).toEqual([":x += 2", ":y += 1", "read :x → []", "read :y → []"]);
  }
});
