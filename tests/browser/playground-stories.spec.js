// Each story of the playground, on a cluster of its own.

import { readFileSync } from "node:fs";

import { checkSavedHistory, open, save, step } from "./support/playground.js";
import { expect, test } from "./support/test.js";

const ERROR = expect.stringMatching(/^error: /);
const STALE = expect.stringMatching(/^\d+, stale by /);

const ms = (/** @type {string} */ time) => parseFloat(time) * (time.endsWith("ms") ? 1 : 1000);

test("three regions add a round trip to every read that needs another member", async ({ page, start }) => {
  await open(page, start("playground"));
  await step(page, "What does consistency cost?");

  // A busy machine adds to the latencies, so only their lower bounds are certain.
  const near = await step(page, "Move to three regions");
  await expect(page.getByRole("button", { name: "Link 1–2, delayed 64 ms" })).toBeVisible();
  expect(ms(near.facts.linearizable)).toBeGreaterThanOrEqual(64);
  expect(ms(near.facts.lease)).toBeLessThan(ms(near.facts.linearizable));

  const far = await step(page, "Read far from the leader");
  expect(ms(far.facts.linearizable)).toBeGreaterThanOrEqual(64);
  expect(ms(far.facts.eventual)).toBeLessThan(ms(far.facts.linearizable));
});

test("a leader that is cut off returns stale leader-local reads, and no stale linearizable ones", async ({ page, start }) => {
  const { cell } = await open(page, start("playground"));
  await step(page, "The leader is cut off");

  const { text, facts } = await step(page, "Cut it off");
  expect(facts).toEqual({ linearizable: ERROR, lease: ERROR, eventual: STALE, "leader-local": STALE });
  const old = Number(text.match(/Member (\d) still believes/)?.[1]);
  await expect(page.getByRole("button", { name: `Member ${old}, old leader, cut off` })).toBeVisible();
  await expect(cell("leader-local", old)).toContainText("stale");
  await expect(cell("linearizable", old)).toContainText("error");

  // The stale run grows from the right end of its track.
  const track = page.locator(`.timeline [data-level="leader-local"] [data-member="${old}"]`);
  const missed = new RegExp(`acknowledged the write of \\d+.*member ${old} returned ${parseInt(facts["leader-local"])}revision`);
  await expect(async () => {
    await track.click({ position: { x: Number((await track.boundingBox())?.width) - 15, y: 5 } });
    await expect(page.getByRole("dialog")).toContainText(missed, { timeout: 3000 });
  }).toPass();
  await page.keyboard.press("Escape");

  expect((await step(page, "Heal the network")).facts.linearizable).toMatch(/^0 of [1-9]\d* stale$/);
  await expect(page.getByRole("status")).toHaveAttribute("data-verdict", "ok");
  const { verdict, guarantees } = await checkSavedHistory(page);
  expect([verdict, guarantees.linearizable.linearizable.violations]).toEqual(["ok", 0]);
  expect(guarantees["leader-local"].linearizable.violations).toBeGreaterThan(0);
});

test("a slow clock makes lease reads stale, and the page's verdict is that of quorate check", async ({ page, start }) => {
  await open(page, start("playground"));
  await step(page, "A slow clock");
  expect((await step(page, "Cut it off")).facts).toEqual({ linearizable: ERROR, lease: STALE });
  const { facts } = await step(page, "Ask the checker");
  expect(facts).toEqual({ linearizable: expect.stringMatching(/^0 of /), lease: expect.stringMatching(/^[1-9]\d* of /) });
  await expect(page.getByRole("status")).toContainText("Caught stale lease reads");

  await page.getByRole("button", { name: "Leave" }).click();
  await expect(page.getByRole("button", { name: /^Member \d, .*(old leader|cut off)/ })).toHaveCount(0);
  await expect(async () => {
    const { verdict, guarantees } = await checkSavedHistory(page);
    const { violations, excused } = guarantees.lease.linearizable;
    expect([verdict, excused, guarantees.linearizable.linearizable.violations]).toEqual(["ok", violations, 0]);
    await expect(page.getByRole("status")).toHaveAttribute("data-verdict", verdict);
    const shown = page.locator('.verdict [data-level="lease"] [data-stale]');
    await expect(shown).toHaveAttribute("data-stale", String(violations), { timeout: 5000 });
  }).toPass();
  expect(readFileSync(await save(page, "Save report"), "utf8")).toContain("clock slow");
});

test("a paused lock holder loses an update, unless its write is guarded", async ({ page, start }) => {
  await open(page, start("playground"));
  await step(page, "A lock holder is paused");
  expect((await step(page, "Let Bob in")).text).toContain("The balance is 150");

  const unguarded = await step(page, "Wake Alice");
  expect(unguarded.text).toContain("the balance is 110. Bob's deposit is lost");

  const guarded = await step(page, "Repeat with a guard");
  expect(guarded.facts).toMatchObject({ "Bob writes 150": "applied", "Alice writes 110": "refused" });
  expect(guarded.text).toContain("the balance is 150");
  const { verdict, guarantees } = await checkSavedHistory(page);
  expect([verdict, guarantees.locks.fencing.checked > 0]).toEqual(["ok", true]);
});

test("with local reads a distant member answers alone, and its death stalls writes", async ({ page, start }) => {
  await open(page, start("playground"));
  const before = await step(page, "Every member reads locally");
  expect(Object.keys(before.facts)).toEqual(["read via the leader", "write"]);

  const after = await step(page, "Turn local reads on");
  expect(after.text).toMatch(/answered [1-9]\d* of \d+ reads from its own lease/);
  expect(ms(after.facts["local read"])).toBeLessThan(ms(before.facts["read via the leader"]));

  const { facts } = await step(page, "Kill a reader");
  expect(ms(facts["longest write"])).toBeGreaterThan(76);
  expect(facts.lease).toMatch(/^0 of [1-9]\d* stale$/);
  expect((await checkSavedHistory(page)).verdict).toBe("ok");
});
