// The report of a Jepsen-style run, opened from its file.

import { readFileSync } from "node:fs";
import { pathToFileURL } from "node:url";

import { ROOT, run } from "./support/program.js";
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

const CIRCULAR = readFileSync(`${ROOT}tools/check/tests/histories/circular-information.edn`, "utf8");
const NOT_CIRCULAR = readFileSync(`${ROOT}tools/check/tests/histories/circular-information-good.edn`, "utf8");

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

/** @param {object[]} rows */
function jsonLines(rows) {
  return rows.map((row) => JSON.stringify(row)).join("\n");
}

const OLD = { f: "read", found: { value: "old" }, revision: 2 };

/** Member 2 misses a write while it is paused, and member 1 because its clock is slow. Member 4 is a read replica. */
const STALE_READS = jsonLines([
  { quorate_history: 1, nodes: 3 },
  operation(1, { f: "write", value: "old", revision: 2 }),
  fault(2, 8, { kind: "pause", what: "member 2 paused", nodes: [2] }),
  fault(2, 5, { kind: "clock", what: "member 1 at a fifth", nodes: [1], breaks: "bounded drift" }),
  operation(3, { f: "write", value: "new", revision: 3 }),
  operation(4, { ...OLD, level: "lease", node: 1, role: "leader" }),
  fault(8.5, 10, { kind: "kill", what: "member 4 killed", nodes: [4] }),
  operation(9, { ...OLD, level: "eventual", node: 2, role: "follower" }),
]);

/**
 * Member 2 is cut off, and still has revision 2 after that. The read #4 misses only a write to another key. The read #8
 * misses the write #6, which the read #7 has seen before that write is answered.
 */
const AFTER_PARTITION = jsonLines([
  { quorate_history: 1, nodes: 3 },
  operation(1, { f: "write", value: "old", revision: 2 }),
  fault(2, 5, { kind: "partition", what: "member 2 isolated", nodes: [2] }),
  operation(3, { f: "write", key: "b", value: "other", revision: 3 }),
  operation(4, { ...OLD, level: "leader-local", node: 2 }),
  operation(6, { f: "write", value: "new", revision: 4, ret: 7.5 * SECOND }),
  operation(7, { f: "read", found: { value: "new" }, revision: 4, node: 1 }),
  operation(8, { ...OLD, level: "eventual", node: 2, role: "follower" }),
]);

/** Two clients hold a lock in turn, and the first reads its own write. None of this tests fencing, the queue or leases. */
const NO_CHANCES = jsonLines([
  { quorate_history: 1 },
  operation(1, { f: "acquire", key: undefined, lock: "l", token: 2, sure_until: 3.5 * SECOND }),
  operation(2, { f: "guarded", process: 1, lock: "l", token: 2, value: "old", done: true, revision: 2 }),
  operation(3, { ...OLD, process: 1, level: "lease", node: 1 }),
  operation(4, { f: "acquire", key: undefined, lock: "l", token: 3, sure_until: 9 * SECOND }),
]);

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

/**
 * Returns where the timeline draws an operation. A canvas has no elements to find, so this asks the page's scripts.
 * @param {import("@playwright/test").Page} page
 * @param {number} index
 * @returns {Promise<{x: number, y: number}>}
 */
function placeInTimeline(page, index) {
  const at = `POSITION.get(${index})`;
  return page.evaluate(`({ x: xOf(OPS.call[${at}]), y: yOf(SESSION_ROWS[OPS.row[${at}]]) + layout.lane / 2 })`);
}

test("the report of a run shows its verdict, its levels, its faults and a timeline", { tag: "@long" }, async ({ page }, info) => {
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

test("stale lease reads under a slow clock are the verdict", { tag: "@long" }, async ({ page }) => {
  await openReport(page, STALE_READS);

  const verdict = page.locator("#verdict .verdict");
  await expect(verdict).toHaveClass(/excused/);
  await expect(verdict).toContainText("Excused: 1 stale lease read under a faulty clock (member 1 at a fifth)");
  expect(await page.locator("main").innerText()).not.toContain("`");
  await expect(page.locator("#checked tr", { hasText: "Lease reads are current." })).toContainText("excused");
  await expect(page.locator("main")).not.toContainText("No violations");
});

test("the stalest follower read names the write that it missed and the fault on its member", { tag: "@long" }, async ({ page }) => {
  await openReport(page, STALE_READS);
  await page.locator("#costs tr", { hasText: "follower, eventual" }).getByRole("button").click();

  const explanation = page.locator("#case");
  await expect(explanation).toContainText("The read #9 missed the write #3, which clients knew of 6.00 s before");
  await expect(explanation).toContainText("write a = new");
  await expect(explanation.locator(".faults")).toHaveText(/^On member 2, which answered: pause .* to 8.000 s.$/);
  await expect(page.locator("#details .panel")).toBeInViewport({ ratio: 1 });
  await expect.poll(async () => parseFloat(await page.locator("#window").innerText())).toBeLessThan(2);
});

test("a second read replaces the explanation of the first", { tag: "@long" }, async ({ page }) => {
  await openReport(page, STALE_READS);

  await page.locator("#matrix .excused").getByRole("button").first().click();
  await expect(page.locator("#case")).toContainText("member 1 at a fifth");

  await page.locator("#stale-charts .chart", { hasText: "eventual" }).getByRole("button").click();
  await expect(page.locator("#case")).toContainText("eventual: a stale read");
  await expect(page.locator("#case")).not.toContainText("lease");
});

test("selecting a stale read in the timeline replaces the explanation of another", { tag: "@long" }, async ({ page }) => {
  await openReport(page, STALE_READS);
  await page.locator("#stale-charts .chart", { hasText: "lease" }).getByRole("button").click();
  await expect(page.locator("#case")).toContainText("The read #4 missed");

  await page.getByRole("button", { name: "All", exact: true }).click();
  await expect(page.locator("#window")).toHaveText(/^0 s to 10 s$/);
  await page.locator("#timeline").click({ position: await placeInTimeline(page, 9) });
  await expect(page.locator("#details")).toContainText("#9 read");
  await expect(page.locator("#case")).toContainText("The read #9 missed");
});

test("a read that is stale just after its member's partition names that partition", { tag: "@long" }, async ({ page }) => {
  await openReport(page, AFTER_PARTITION);
  await page.locator("#stale-charts .chart", { hasText: "eventual" }).getByRole("button").click();
  await expect(page.locator("#case .faults")).toHaveText(/^On member 2, which answered: partition .* to 5.000 s.$/);
});

test("a stale read has one explanation, wherever it is opened", { tag: "@long" }, async ({ page }) => {
  const explanations = page.locator("#case .panel > :not(:first-child, .quiet)");
  await openReport(page, AFTER_PARTITION.replace('"eventual"', '"linearizable"'), 1);

  await page.locator("#stale-charts .chart").getByRole("button").click();
  const fromChart = await explanations.allInnerTexts();
  await page.locator("#matrix .bad").getByRole("button").first().click();
  expect(await explanations.allInnerTexts()).toEqual(fromChart);
  await page.locator("#verdict").getByRole("button", { name: "Show in the timeline" }).click();
  expect(await explanations.allInnerTexts()).toEqual(fromChart);
  await expect(page.locator("#verdict")).toContainText(fromChart[0]);
});

test("a staleness that the two operations' times do not give comes with its reason", { tag: "@long" }, async ({ page }) => {
  await openReport(page, AFTER_PARTITION);
  await page.locator("#stale-charts .chart", { hasText: "eventual" }).getByRole("button").click();

  await expect(page.locator("#case .ops")).toContainText("6.000 s to 7.500 s");
  await expect(page.locator("#case")).toContainText("knew of 999 ms before the read was called");
  await expect(page.locator("#case")).toContainText("counts from 7.001 s, when the answer to another request");
});

test("the table of levels says how many of its reads the charts count as stale", { tag: "@long" }, async ({ page }) => {
  await openReport(page, AFTER_PARTITION);
  await expect(page.locator("#costs tr", { hasText: "leader-local" })).toContainText("none seen");

  const cell = page.locator("#matrix tr", { hasText: "leader-local" }).locator('[data-name="linearizable"]');
  await expect(cell).toContainText("1 of 1none of them stale");
  await expect(page.locator("#levels")).toContainText("missed only writes to other keys");
});

test("a guarantee that was not checked is nowhere called kept", async ({ page }) => {
  await openReport(page, NO_CHANCES);
  for (const name of ["waiter-order", "fencing", "lease-reads"]) {
    await expect(page.locator("#not-checked")).toContainText(name);
    expect((await page.locator("main").innerText()).split(name), name).toHaveLength(2);
  }
  const cell = page.locator("#matrix tbody tr", { hasText: "lease" }).locator('[data-name="linearizable"]');
  await expect(cell).toHaveText("not checked");
  await expect(page.locator("#checked tr", { hasText: "Fencing tokens increase." })).toContainText("kept");
});

test("transactions that were not checked meet no standard", { tag: "@long" }, async ({ page }) => {
  await openReport(page, NOT_CIRCULAR);
  await expect(page.locator("#not-checked")).toContainText("transactions");
  await expect(page.locator("#verdict")).not.toContainText("they meet");
});

test("a violated guarantee counts as checked", { tag: "@long" }, async ({ page }) => {
  await openReport(page, CIRCULAR, 1);
  await expect(page.locator("#verdict")).not.toContainText("0 of 4");
  await expect(page.locator("#not-checked")).not.toContainText("transactions");
  await expect(page.locator("#checked tr", { hasText: "Transactions are" })).toContainText("violated");
});

test("the explanation of a cycle says what its numbers are", { tag: "@long" }, async ({ page }) => {
  await openReport(page, CIRCULAR, 1);
  await expect(page.locator("#verdict")).toContainText("operation 1 observed what operation 0 appended to list 1");
});

test("the report accounts for every member that a fault names", { tag: "@long" }, async ({ page }) => {
  await openReport(page, STALE_READS);
  await expect(page.locator("#verdict")).toContainText("The run began with 3 voters. It added member 4 ");
});

test("a cycle shows the steps of each transaction", { tag: "@long" }, async ({ page }) => {
  await openReport(page, WRITE_SKEW, 1);
  await page.getByRole("button", { name: "Violation →" }).click();

  const appends = ["append 1 to list :y", "append 2 to list :x"];
  for (const place of ["#verdict", "#case", "#violations > ol > li:first-child"]) {
    const steps = await page.locator(`${place} .steps li`).allTextContents();
    expect(steps.sort(), place).toEqual([...appends, "read list :x → []", "read list :y → []"]);
  }
});
