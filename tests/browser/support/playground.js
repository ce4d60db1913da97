// Drives the page of `quorate playground`.

import { expect } from "@playwright/test";

import { run } from "./program.js";

/** @import {Page} from "@playwright/test" */

/** Longer than a story waits for an effect, so that a failure shows the story's own explanation. */
const STEP_MS = 100_000;

/**
 * Opens the page, and waits until it shows a value.
 * @param {Page} page
 * @param {import("./program.js").Process} playground
 */
export async function open(page, playground) {
  // Without a graphics card, animations would take processor time from the members.
  await page.emulateMedia({ reducedMotion: "reduce" });
  await page.goto(await playground.url());
  const endpoints = await playground.printed(/(?<=--endpoints )\S+(?= )/);
  const cell = (/** @type {string} */ level, /** @type {number} */ member) =>
    page.locator(`.reads [data-level="${level}"] [data-member="${member}"]`);
  await expect(cell("linearizable", 1).locator("b")).toHaveText(/^\d+$/, { timeout: STEP_MS });
  const track = (/** @type {string} */ level, /** @type {number} */ member) =>
    page.locator(`.timeline [data-level="${level}"] [data-member="${member}"]`);
  return { cell, track, endpoints };
}

/**
 * Presses a button of the stories, and returns what the step has observed: its text, the last member that the text
 * names, and its facts by label.
 * @param {Page} page
 * @param {string} name
 */
export async function step(page, name) {
  const stories = page.getByRole("region", { name: "Stories" });
  const button = stories.getByRole("button", { name });
  await button.click();
  await expect(button).toBeHidden();
  await expect(stories.locator("button.primary")).toBeVisible({ timeout: STEP_MS });
  expect(await stories.locator(".note").allTextContents()).toEqual([]);
  const [labels, values] = await Promise.all(["dt", "dd"].map((tag) => stories.locator(tag).allTextContents()));
  const text = await stories.locator(".observed p").innerText();
  const member = Number([...text.matchAll(/member (\d)/gi)].pop()?.[1]);
  return { text, member, facts: Object.fromEntries(labels.map((label, i) => [label, values[i]])) };
}

/**
 * Presses "Start over", and waits until the timeline has forgotten the past.
 * @param {Page} page
 */
export async function startOver(page) {
  const covered = () => page.locator(".timeline .leaders .band").evaluateAll((bands) => bands.reduce((sum, band) => sum + parseFloat(band.style.width), 0));
  await expect.poll(covered).toBeGreaterThan(1.5);
  await page.getByRole("button", { name: "Start over" }).click();
  await expect.poll(covered, { intervals: [20] }).toBeLessThan(1.5);
}

/**
 * Expects that the timeline has a fault whose label can be read.
 * @param {Page} page
 * @param {string} label
 */
export async function expectFault(page, label) {
  const words = page.locator(".timeline .faults .band > span", { hasText: label });
  // Words that do not fit into their band wrap out of sight, which makes the label higher than the band.
  const isReadable = () => words.evaluateAll((all) => all.some((words) => words.clientHeight > 0 && words.clientHeight < 20));
  await expect.poll(isReadable, `the label "${label}"`).toBe(true);
}

/**
 * Saves the history, and returns what `quorate check` says about it.
 * @param {Page} page
 */
export async function checkSavedHistory(page) {
  const path = await save(page, "Save history");
  // A violation makes the command exit with 1.
  return JSON.parse(await run(["-o", "json", "check", path]).catch((failure) => failure.stdout));
}

/**
 * Follows a link that saves a file, and returns the file's path.
 * @param {Page} page
 * @param {string} name
 */
export async function save(page, name) {
  const [download] = await Promise.all([page.waitForEvent("download"), page.getByRole("link", { name }).click()]);
  return download.path();
}
