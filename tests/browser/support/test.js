// Playwright's `test`, with what every test of the page needs.

import { existsSync } from "node:fs";

import { test as base, expect } from "@playwright/test";

import { Cluster } from "./cluster.js";
import { Process, ROOT } from "./program.js";

export { expect };

/** @typedef {(...args: string[]) => Process} Start Starts a command, which is stopped when the test ends. */

export const test = base.extend(
  /** @type {import("@playwright/test").Fixtures<{start: Start}, {cluster: Cluster}, import("@playwright/test").PlaywrightTestArgs>} */ ({
    // The tests of a run share this cluster, so each uses keys of its own and injects no faults.
    cluster: [
      async ({}, use) => {
        const cluster = await Cluster.ofOne();
        await use(cluster);
        await cluster.remove();
      },
      { scope: "worker" },
    ],

    start: async ({}, use) => {
      /** @type {Process[]} */
      const started = [];
      await use((...args) => started[started.push(new Process(args)) - 1]);
      await Promise.all(started.map((process) => process.stop()));
    },

    // An uncaught exception or a violation of the content security policy fails the test.
    page: async ({ page }, use) => {
      /** @type {string[]} */
      const errors = [];
      page.on("pageerror", (error) => errors.push(error.stack ?? error.message));
      page.on("console", (message) => /Content Security Policy/i.test(message.text()) && errors.push(message.text()));
      if (process.env.FROM_SOURCE) await serveFromSource(page);
      await use(page);
      expect(errors).toEqual([]);
    },
  }),
);

/**
 * Takes scripts and styles from the source tree, so that a change to them needs no new build.
 * @param {import("@playwright/test").Page} page
 */
export async function serveFromSource(page) {
  await page.route(/^[^?]*\.(js|css)$/, (route) => {
    const { pathname } = new URL(route.request().url());
    const path = `${ROOT}tools/${pathname === "/theme.css" ? "check/src/report" : "console/src"}${pathname}`;
    return existsSync(path) ? route.fulfill({ path }) : route.continue();
  });
}
