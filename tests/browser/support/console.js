// What the tests of the console share.

import { Cluster } from "./cluster.js";
import { test as base } from "./test.js";

export { expect } from "./test.js";

/** Adds clusters that belong to one test: an empty one, and one whose members can be killed. */
export const test = base.extend(
  /** @type {import("@playwright/test").Fixtures<{fresh: Cluster, three: Cluster, secure: Cluster}>} */ ({
    fresh: ({}, use) => lend(Cluster.ofOne(), use),
    three: ({}, use) => lend(Cluster.ofThree(), use),
    secure: ({}, use) => lend(Cluster.ofThree("--tls"), use),
  }),
);

/**
 * @param {Promise<Cluster>} starting
 * @param {(cluster: Cluster) => Promise<void>} use
 */
async function lend(starting, use) {
  const cluster = await starting;
  await use(cluster);
  await cluster.remove();
}

/**
 * The two halves of the tab "Keys".
 * @param {import("@playwright/test").Page} page
 */
export function panes(page) {
  return { tree: page.getByRole("navigation", { name: "Keys" }), detail: page.getByRole("region", { name: "Chosen key" }) };
}

/**
 * Submits the search field of the current tab.
 * @param {import("@playwright/test").Page} page
 * @param {string} text
 */
export async function lookUp(page, text) {
  await page.getByRole("searchbox").fill(text);
  await page.getByRole("searchbox").press("Enter");
}
