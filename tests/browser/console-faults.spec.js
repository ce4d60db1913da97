// What the console says when it cannot reach the cluster.

import { expect, panes, test } from "./support/console.js";

test("over TLS, the page names each stage of an outage, and recovers", { tag: "@long" }, async ({ page, start, secure }) => {
  const { tls } = secure;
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
  await expect(panes(page).tree.getByRole("alert")).toContainText("Cannot read from the cluster");

  await secure.control("start");
  await expect(page.getByRole("link", { name: "greeting" })).toBeVisible();
  await expect(page.getByRole("alert")).toHaveCount(0);
});

test("a watch is not called live after the console has ended", { tag: "@long" }, async ({ page, start, cluster }) => {
  const program = start("console", ...cluster.options);
  await page.goto(`${await program.url()}#watch`);
  await expect(page.getByText("● live")).toBeVisible();

  await program.stop();
  await expect(page.getByRole("alert")).toContainText("The program that serves this page does not answer");
  await expect(page.getByText("● live")).toHaveCount(0);
});

test("an open tab of keys notices an outage and its end, and keeps its draft", { tag: "@long" }, async ({ page, start, three }) => {
  await expect(() => three.client(["put", "greeting", "hello"])).toPass();
  await page.goto(`${await start("console", "--allow-writes", ...three.options).url()}#keys?key=greeting`);
  const { tree, detail } = panes(page);
  await detail.getByRole("button", { name: "Edit" }).click();
  await detail.getByRole("textbox", { name: "Value" }).fill("draft");
  await expect(tree.getByRole("link")).toHaveText(["greeting"]);
  await expect(() => three.client(["put", "unlisted", ""])).toPass();

  for (const id of ["2", "3"]) await three.control("kill", id);
  await expect(page.getByRole("alert")).toContainText("No quorum");

  await three.control("start");
  await expect(page.getByRole("alert")).toHaveCount(0);
  await expect(tree.getByRole("link")).toHaveText(["greeting", "unlisted"]);
  await expect(detail.getByRole("textbox", { name: "Value" })).toHaveValue("draft");
});

test("without a quorum, a watch says so, and a key loads or is read stale", { tag: "@long" }, async ({ page, start, three }) => {
  await expect(() => three.client(["put", "greeting", "hello"])).toPass();
  await expect(() => three.client(["get", "greeting", "--route", "1"])).toPass();
  const url = await start("console", "--endpoints", three.address(1), "--timeout", "2s").url();
  const watch = await page.context().newPage();
  await watch.goto(`${url}#watch`);
  await expect(watch.getByText("● live")).toBeVisible();
  await page.goto(`${url}#keys`);
  const { tree, detail } = panes(page);
  await expect(tree.getByRole("link")).toBeVisible();

  for (const id of ["2", "3"]) await three.control("kill", id);
  await tree.getByRole("link").click();
  await expect(detail).toContainText("Loading…");
  await detail.getByRole("link", { name: "accept stale data" }).click();
  await expect(detail.getByLabel("Value")).toHaveText("hello");
  await expect(watch.getByRole("alert")).toContainText("No quorum answers");
  await expect(watch.getByText("● live")).toHaveCount(0);

  await three.control("start");
  await expect(watch.getByText("● live")).toBeVisible();
  await expect(watch.getByRole("alert")).toHaveCount(0);
});
