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
  return { cell, endpoints };
}

/**
 * Presses a button of the stories, and returns what the step has observed: its text, and its facts by label.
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
  return { text, facts: Object.fromEntries(labels.map((label, i) => [label, values[i]])) };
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
