// Each story of the playground, on a cluster of its own. What a step says is compared with the rest of the page.

import { readFileSync } from "node:fs";

import { checkSavedHistory, expectFault, open, save, startOver, step } from "./support/playground.js";
import { run } from "./support/program.js";
import { expect, test } from "./support/test.js";

/** @import {Locator, Page} from "@playwright/test" */
/** @typedef {Awaited<ReturnType<typeof open>> & {page: Page, next: (name: string) => ReturnType<typeof step>}} Play */

const ERROR = expect.stringMatching(/^error: /);
const STALE = expect.stringMatching(/^\d+, stale by /);
const NONE_STALE = expect.stringMatching(/^0 of \d+ stale$/);

const VARIANTS = [
  { name: "three members", nodes: "3" },
  { name: "five members", nodes: "5", tag: "@long" },
  { name: "starting over before each step", nodes: "3", tag: "@long", startsOver: true },
];

/**
 * Declares the test of a story in each variant, with the tag of either. `next` presses a button of the story.
 * @param {string} title
 * @param {{tag?: string}} details
 * @param {(play: Play) => Promise<void>} body
 */
function story(title, details, body) {
  for (const { name, nodes, tag, startsOver } of VARIANTS) {
    test(`${title} (${name})`, { tag: tag ?? details.tag }, async ({ page, start }) => {
      const next = async (/** @type {string} */ button) => {
        if (startsOver) await startOver(page);
        return step(page, button);
      };
      await body({ page, next, ...(await open(page, start("playground", "--nodes", nodes))) });
    });
  }
}

const ms = (/** @type {string} */ time) => parseFloat(time) * (time.endsWith("ms") ? 1 : 1000);

/**
 * Expects that a part of the page shows about the latency that a story has reported. A busy machine adds noise to both.
 * @param {Locator} place
 * @param {string} reported
 */
async function expectLatency(place, reported) {
  const shown = async () => ms((await place.innerText()).match(/took (\S+\sm?s)/)?.[1] ?? "");
  const difference = async () => Math.abs((await shown()) - ms(reported));
  await expect.poll(difference, `a latency of about ${reported}`).toBeLessThan(20 + ms(reported) / 4);
}

/**
 * Returns the verdict's number of stale reads at a level.
 * @param {Page} page
 * @param {string} level
 */
async function staleInVerdict(page, level) {
  return Number(await page.locator(`.verdict [data-level="${level}"] [data-stale]`).getAttribute("data-stale"));
}

story("three regions add a round trip to every read that needs another member", { tag: "@long" }, async ({ page, next, cell }) => {
  const measure = async (/** @type {string} */ button) => {
    const { member, facts } = await next(button);
    for (const [level, latency] of Object.entries(facts)) await expectLatency(cell(level, member), latency);
    return { member, linearizable: ms(facts.linearizable), lease: ms(facts.lease), eventual: ms(facts.eventual) };
  };
  await measure("What does consistency cost?");

  // A busy machine adds to the latencies, so only their lower bounds are certain.
  const near = await measure("Move to three regions");
  await expect(page.getByRole("button", { name: "Link 1–2, delayed 64 ms" })).toBeVisible();
  await expectFault(page, "three regions");
  await expect(cell("lease", near.member)).toContainText("local");
  expect(near.linearizable).toBeGreaterThanOrEqual(64);
  expect(near.lease).toBeLessThan(near.linearizable);

  const far = await measure("Read far from the leader");
  // Only the verdict counts the stale reads.
  await expect(page.locator(".observed")).not.toContainText("stale");
  expect(Math.min(far.linearizable, far.lease)).toBeGreaterThanOrEqual(64);
  expect(far.eventual).toBeLessThan(far.linearizable);
});

story("a leader that is cut off returns stale leader-local reads, and no stale linearizable ones", {}, async ({ page, next, cell, track }) => {
  const healthy = await next("The leader is cut off");
  for (const level of Object.keys(healthy.facts)) await expect(cell(level, healthy.member)).toContainText("current");

  const { text, member: old, facts } = await next("Cut it off");
  expect(facts).toEqual({ linearizable: ERROR, lease: ERROR, eventual: STALE, "leader-local": STALE });
  await expect(page.getByRole("button", { name: `Member ${old}, old leader, cut off` })).toBeVisible();
  await expect(page.locator(".timeline .leaders")).toContainText(`${text.match(/member \d(?= led)/)}, term`);
  await expectFault(page, `member ${old} cut off`);
  for (const level of ["linearizable", "lease"]) {
    await expect(cell(level, old)).toContainText("error");
    await expect(track(level, old).locator(".failed").last()).toBeVisible();
    expect(facts[level]).toMatch(/no majority|lease expired|timed out|no leader/);
  }
  for (const level of ["eventual", "leader-local"]) {
    await expect(cell(level, old).locator("b")).toHaveText(String(parseInt(facts[level])));
    await expect(cell(level, old)).toContainText("stale");
    await expect(track(level, old).locator(".stale").last()).toBeVisible();
  }

  // The stale run grows from the right end of its track.
  const stale = track("leader-local", old);
  const missed = new RegExp(`acknowledged the write of \\d+.*member ${old} returned ${parseInt(facts["leader-local"])}revision`);
  await expect(async () => {
    await stale.click({ position: { x: Number((await stale.boundingBox())?.width) - 15, y: 5 } });
    await expect(page.getByRole("dialog")).toContainText(missed, { timeout: 3000 });
  }).toPass();
  await page.keyboard.press("Escape");

  // Starting over before the next step would discard these reads.
  await expect(async () => {
    const { guarantees } = await checkSavedHistory(page);
    expect(guarantees["leader-local"].linearizable.violations).toBeGreaterThan(0);
  }).toPass();

  expect((await next("Heal the network")).facts).toEqual({});
  await expect(cell("linearizable", old)).toContainText("current");
  expect(await staleInVerdict(page, "linearizable")).toBe(0);
  await expect(page.getByRole("status")).toHaveAttribute("data-verdict", "ok");
  const { verdict, guarantees } = await checkSavedHistory(page);
  expect([verdict, guarantees.linearizable.linearizable.violations]).toEqual(["ok", 0]);
});

story("a slow clock makes lease reads stale, and the page's verdict is that of quorate check", { tag: "@long" }, async ({ page, next, cell, track }) => {
  const slowed = await next("A slow clock");
  expect(slowed.facts).toEqual({ linearizable: NONE_STALE, lease: NONE_STALE });
  await expect(cell("lease", slowed.member)).toContainText("current");
  await expectFault(page, `member ${slowed.member}'s clock slow`);

  const { member, facts } = await next("Cut it off");
  expect(facts).toEqual({ linearizable: ERROR, lease: STALE });
  await expect(cell("linearizable", member)).toContainText("error");
  await track("lease", member).scrollIntoViewIfNeeded();
  await expect(async () => {
    const run = await track("lease", member).locator(".wrong").last().evaluate((run) => run.getBoundingClientRect().toJSON());
    await page.mouse.click(run.x + run.width / 2, run.y + run.height / 2);
    await expect(page.getByRole("dialog")).toContainText("stale", { timeout: 3000 });
  }).toPass();
  await expect(page.getByRole("dialog")).toContainText(`lease assumes that clocks keep time, but member ${member}'s clock was slowed.`);
  await page.keyboard.press("Escape");

  const checked = await next("Ask the checker");
  expect(checked.facts).toEqual({ linearizable: NONE_STALE, lease: expect.stringMatching(/^[1-9]\d* of /) });
  await expect(page.getByRole("status")).toContainText(/stale lease reads?.* under a faulty clock/i);
  await expect.poll(() => staleInVerdict(page, "lease")).toBeGreaterThanOrEqual(parseInt(checked.facts.lease));
  await expect.soft(page.getByRole("status")).toHaveAttribute("data-tone", "excused");
  await expect.soft(page.getByRole("status").locator(".toned")).toHaveText("Excused");

  await page.getByRole("button", { name: "Leave" }).click();
  await expect(page.getByRole("button", { name: /^Member \d, .*(old leader|cut off)/ })).toHaveCount(0);
  await expect(async () => {
    const { verdict, guarantees } = await checkSavedHistory(page);
    const { violations, excused } = guarantees.lease.linearizable;
    expect([verdict, excused, guarantees.linearizable.linearizable.violations]).toEqual(["ok", violations, 0]);
    await expect(page.getByRole("status")).toHaveAttribute("data-verdict", verdict);
    await expect.poll(() => staleInVerdict(page, "lease"), { timeout: 5000 }).toBe(violations);
  }).toPass();
  expect(readFileSync(await save(page, "Save report"), "utf8")).toContain("clock slow");

  // The next story has a verdict of its own.
  await step(page, "The leader is cut off");
  await expect(page.locator(".verdict .headline")).toHaveAttribute("data-tone", "good");
  await expect(page.locator(".timeline .run.wrong:not(.legend *)")).toHaveCount(0);
  expect(readFileSync(await save(page, "Save history"), "utf8")).not.toContain("clock slow");
});

test("the checker's step finds stale reads, although the user has started over after earlier ones", { tag: "@long" }, async ({ page, start }) => {
  const { cell } = await open(page, start("playground"));
  await step(page, "A slow clock");
  const { member } = await step(page, "Cut it off");
  await expect(cell("lease", member)).toContainText("error");
  await step(page, "Ask the checker");
  await page.getByRole("button", { name: "Leave" }).click();

  await step(page, "A slow clock");
  await page.getByRole("button", { name: "Start over" }).click();
  await step(page, "Cut it off");
  await page.getByRole("button", { name: "Heal all" }).click();
  expect((await step(page, "Ask the checker")).facts.lease).toMatch(/^[1-9]\d* of /);
});

test("the checker's step causes new stale reads if the user has started over since the last", { tag: "@long" }, async ({ page, start }) => {
  const { cell } = await open(page, start("playground"));
  await step(page, "A slow clock");
  const { member } = await step(page, "Cut it off");
  await expect(cell("lease", member)).toContainText("error");
  await page.getByRole("button", { name: "Start over" }).click();
  await expect.poll(() => staleInVerdict(page, "lease")).toBe(0);

  expect((await step(page, "Ask the checker")).facts.lease).toMatch(/^[1-9]\d* of /);
  await expect(page.getByRole("status")).toContainText(/stale lease reads?.* under a faulty clock/i);
});

story("a paused lock holder loses an update, unless its write is guarded", { tag: "@long" }, async ({ page, next }) => {
  const now = (/** @type {string} */ part) => page.locator(`.scene [data-part="${part}"] .toned`);
  const past = (/** @type {string} */ part) => page.locator(`.scene [data-part="${part}"] small`);
  const holders = (/** @type {object} */ facts) => Object.keys(facts).filter((label) => label.includes("token")).map((label) => label.replace(" locks", ""));

  await next("A lock holder is paused");
  await expect(now("Alice")).toHaveText("read 100, frozen");
  await expect(now("Balance")).toHaveText("100");
  await expectFault(page, "Alice frozen");
  await expect(page.locator(".reads")).toBeHidden();

  const bob = await next("Let Bob in");
  expect(bob.text).toContain("The balance is 150");
  await expect(now("Balance")).toHaveText("150");
  await expect(past("Lock")).toContainText(holders(bob.facts).reverse());

  const unguarded = await next("Wake Alice");
  expect(unguarded.text).toContain("the balance is 110. Bob's deposit is lost");
  await expect(now("Balance")).toHaveText("110");
  await expect(past("Balance")).toHaveText(["150", "100"]);
  await expect(now("Bob")).toHaveText("deposit lost");
  await expect(page.getByText("The checker knows nothing of deposits")).toBeVisible();
  await expect(page.locator(".verdict .headline")).toBeHidden();

  const guarded = await next("Repeat with a guard");
  expect(guarded.facts).toMatchObject({ "Bob writes 150": "applied", "Alice writes 110": "refused" });
  expect(guarded.text).toContain("the balance is 150");
  await expect(now("Alice")).toHaveText("write of 110 refused");
  await expect(now("Balance")).toHaveText("150");
  await expect(past("Lock")).toContainText(holders(guarded.facts).reverse());
  const labels = page.locator(".timeline .band > span");
  expect(await labels.evaluateAll((all) => all.filter((label) => label.clientHeight >= 20).map((label) => label.textContent))).toEqual([]);
  const { verdict, guarantees } = await checkSavedHistory(page);
  expect([verdict, guarantees.locks.fencing.checked > 0]).toEqual(["ok", true]);

  await page.getByRole("button", { name: "Leave" }).click();
  await expect(page.locator(".reads")).toBeVisible();
  await expect(page.locator(".scene")).toBeHidden();
});

story("with local reads a distant member answers alone, and its death stalls writes", { tag: "@long" }, async ({ page, next, cell }) => {
  const before = await next("Every member reads locally");
  await expectLatency(cell("lease", before.member), before.facts["read via the leader"]);
  await expectLatency(page.locator(".written"), before.facts.write);

  const after = await next("Turn local reads on");
  expect(after.text).toMatch(/answered [1-9]\d* of \d+ reads from its own lease/);
  expect(ms(after.facts["local read"])).toBeLessThan(ms(before.facts["read via the leader"]));
  await expect(page.locator('.reads [data-level="lease"] .cell', { hasNotText: "local" })).toHaveCount(0);
  await expectLatency(cell("lease", after.member), after.facts["local read"]);
  await expectLatency(page.locator(".written"), after.facts["write with local reads"]);
  expect(after.facts).toMatchObject(before.facts);
  await expectFault(page, "restart with local reads");

  const { member, facts } = await next("Kill a reader");
  expect(ms(facts["longest write"])).toBeGreaterThanOrEqual(250);
  expect(facts["lease in this step"]).toMatch(/^0 of [1-9]\d* stale$/);
  await expectFault(page, `member ${member} killed`);
  await expect(page.locator(".timeline .track .slow").last()).toBeVisible();
  expect((await checkSavedHistory(page)).verdict).toBe("ok");
});

test("writes with and without local reads are timed at the same leader, and shown together", { tag: "@long" }, async ({ page, start }) => {
  const { endpoints } = await open(page, start("playground"));
  await expect(() => run(["--endpoints", endpoints, "transfer-leader", "3"])).toPass();
  const leader = page.getByRole("button", { name: /^Member \d, leader/ }).locator("b");
  await expect(leader).toHaveText("3");

  const before = await step(page, "Every member reads locally");
  await expect.soft(leader).toHaveText("2");
  const { facts } = await step(page, "Turn local reads on");
  await expect.soft(leader).toHaveText("2");
  expect(facts).toMatchObject(before.facts);
  // A busy machine adds to the latencies, so only a lower bound is certain: the round trip to the farthest member.
  expect(ms(facts["write with local reads"])).toBeGreaterThanOrEqual(120);
});
