// What the console says when it cannot reach the cluster.

import { Cluster } from "./support/cluster.js";
import { expect, test as base } from "./support/test.js";

const test = base.extend(
  /** @type {import("@playwright/test").Fixtures<{secure: Cluster}>} */ ({
    secure: async ({}, use) => {
      const cluster = await Cluster.ofThree("--tls");
      await use(cluster);
      await cluster.remove();
    },
  }),
);

test("over TLS, the page names each stage of an outage, and recovers", async ({ page, start, secure }) => {
  const file = (/** @type {string} */ name) => `${secure.dir}/certs/${name}.pem`;
  const tls = ["--tls-ca", file("ca"), "--tls-cert", file("admin"), "--tls-key", file("admin-key")];
  // On a busy machine, an election can leave the outcome of a write unknown.
  await expect(() => secure.client(["put", "greeting", "hello", ...tls])).toPass();
  await expect(() => secure.client(["get", "greeting", "--route", "3", ...tls])).toPass();
  const health = page.locator(".health");
  const tab = (/** @type {string} */ name) => page.getByRole("link", { name, exact: true }).click();

  await page.goto(await start("console", ...secure.options).url());
  await expect(health).toContainText("No member answers");
  await expect(page.getByRole("region").first()).toContainText("TLS");

  // The console learns of the other members from this one.
  await page.goto(await start("console", "--endpoints", secure.address(1), "--timeout", "2s", ...tls).url());
  await expect(health).toContainText("Healthy");
  await secure.control("kill", "1");
  await expect(health).toContainText("Member 1 cannot be reached");
  await secure.control("kill", "2");
  await expect(health).toContainText("No quorum");

  await tab("Keys");
  await page.getByRole("link", { name: "accept stale data" }).click();
  await expect(page.getByRole("link", { name: "greeting" })).toBeVisible();

  await secure.control("kill", "3");
  await tab("Members");
  await expect(health).toContainText("No member answers");
  await expect(page.getByRole("region", { name: "Member 3" })).toContainText("unreachable");
  await tab("Watch");
  await expect(page.getByRole("alert")).toContainText("The watch is interrupted");
  await tab("Keys");
  await expect(page.getByRole("alert")).toContainText("Cannot read from the cluster");

  await secure.control("start");
  await expect(page.getByRole("link", { name: "greeting" })).toBeVisible();
  await expect(page.getByRole("alert")).toHaveCount(0);
});
