// The history of a key, and restoring its versions.

import { expect, lookUp, panes, test } from "./support/console.js";

test("a deleted key has the history that the command lists, and can be restored", { tag: "@long" }, async ({ page, start, cluster }) => {
  for (const value of ["first", "second"]) await cluster.put(["gone", value]);
  await cluster.client(["del", "gone"]);
  await page.goto(`${await start("console", "--allow-writes", ...cluster.options).url()}#keys`);
  const { tree, detail } = panes(page);
  await lookUp(page, "gone");
  await tree.getByRole("button", { name: "even if it was deleted" }).click();
  const rows = detail.locator(".versions tbody tr");
  await expect(detail).toContainText("This key does not exist");
  await expect(rows).toHaveText([/deleted/, /second/, /first/]);

  await rows.filter({ hasText: "first" }).getByRole("button", { name: "Restore" }).click();
  await detail.getByRole("button", { name: "Save" }).click();
  await expect(rows).toHaveText([/first/, /deleted/, /second/, /first/]);
  expect((await cluster.client(["get", "gone"])).trim()).toBe("first");

  /** @type {{changes: {revision: number}[]}} */
  const { changes } = JSON.parse(await cluster.client(["history", "gone", "-o", "json"]));
  await expect(rows.locator("td:nth-child(2)")).toHaveText(changes.map((change) => String(change.revision)));
});

test("a link to an old revision restores it over the present key, with its lease", { tag: "@long" }, async ({ page, start, cluster }) => {
  const { ID: lease } = await cluster.gateway("lease/grant", { TTL: 3000 });
  await cluster.put(["reborn", "old", lease]);
  const revision = await cluster.revision();
  await cluster.client(["del", "reborn"]);
  await cluster.put(["reborn", "new"]);
  await page.goto(`${await start("console", "--allow-writes", ...cluster.options).url()}#keys?key=reborn&revision=${revision}`);
  const { detail } = panes(page);

  await detail.locator("header").getByRole("button", { name: "Restore" }).click();
  await detail.getByRole("button", { name: "Save" }).click();
  await expect(detail).toContainText("Saved at revision");
  await expect(detail.getByLabel("Value")).toHaveText("old");
  await expect(detail.getByRole("link", { name: lease })).toBeVisible();
});

test("a key whose lease has ended is not restored, but its value can be saved again", { tag: "@long" }, async ({ page, start, cluster }) => {
  const { ID: lease } = await cluster.gateway("lease/grant", { TTL: 3000 });
  await cluster.put(["expired", "alive", lease]);
  await cluster.gateway("lease/revoke", { ID: lease });
  await page.goto(`${await start("console", "--allow-writes", ...cluster.options).url()}#keys?key=expired`);
  const { detail } = panes(page);

  for (const name of ["Restore", "Save"]) await detail.getByRole("button", { name }).click();
  await expect(detail.getByRole("alert")).toContainText("its former lease has ended");
  for (const name of ["Edit a copy", "Save"]) await detail.getByRole("button", { name }).click();
  await expect(detail).toContainText("Saved at revision");
  expect((await cluster.client(["get", "expired"])).trim()).toBe("alive");
});

test("a version that was written before a compaction can be restored if it was deleted after it", { tag: "@long" }, async ({ page, start, cluster }) => {
  await cluster.put(["ancient", "kept"]);
  await cluster.compact();
  await cluster.client(["del", "ancient"]);
  await page.goto(`${await start("console", "--allow-writes", ...cluster.options).url()}#keys?key=ancient`);
  const { detail } = panes(page);

  for (const name of ["Restore", "Save"]) await detail.getByRole("button", { name }).click();
  await expect(detail).toContainText("Saved at revision");
  expect((await cluster.client(["get", "ancient"])).trim()).toBe("kept");
});

test("on a phone, the history has room for its values", { tag: "@long" }, async ({ page, start, cluster }) => {
  for (const port of [80, 8080]) await cluster.put(["phone", `listen=localhost:${port}`]);
  await page.setViewportSize({ width: 360, height: 740 });
  await page.goto(`${await start("console", "--allow-writes", ...cluster.options).url()}#keys?key=phone`);

  const values = page.locator(".versions td:nth-child(3)");
  await expect(values).toHaveCount(2);
  expect(await values.evaluateAll((cells) => cells.map((cell) => cell.scrollWidth - cell.clientWidth))).toEqual([0, 0]);
});

test("nothing that needs a compacted or a future revision reports an outage", { tag: "@long" }, async ({ page, start, cluster }) => {
  for (const value of ["one", "two", "three"]) await cluster.put(["compacted", value]);
  const old = (await cluster.revision()) - 1;
  const url = `${await start("console", "--allow-writes", ...cluster.options).url()}#keys?key=compacted`;
  await page.goto(url);
  const { detail } = panes(page);
  const notices = detail.getByText("This version was compacted.");
  await expect(detail.locator(".diff")).toBeVisible();
  await detail.getByRole("button", { name: "Restore" }).first().click();
  await expect(detail.getByRole("button", { name: "Save" })).toBeVisible();
  await cluster.compact();

  await detail.getByRole("button", { name: "Restore" }).last().click();
  await expect(notices).toHaveCount(1);
  await detail.getByRole("button", { name: "Save" }).click();
  await expect(notices).toHaveCount(2);
  await detail.getByLabel("Compare from version 1").check();
  await expect(notices).toHaveCount(3);

  await page.goto(`${url}&revision=${old}`);
  await expect(detail).toContainText("Older versions were compacted");
  await expect(notices).toHaveCount(1);
  await page.goto(`${url}&revision=${old + 1_000_000}`);
  await expect(detail.getByRole("alert")).toContainText("The request was refused");
  await expect(page.getByText("Trying again")).toHaveCount(0);
});
