// What the console says when authentication is on.

import { expect, lookUp, test } from "./support/console.js";

/**
 * Turns authentication on. The user `shop` may read only `orders/`. Every password is `sesame`.
 * @param {import("./support/cluster.js").Cluster} cluster
 */
async function enableUsers(cluster) {
  await cluster.client(["role", "add", "orders"]);
  await cluster.client(["role", "grant", "orders", "read", "orders/", "--prefix"]);
  for (const [name, role] of [["shop", "orders"], ["root", "root"]]) {
    await cluster.gateway("auth/user/add", { name, password: "sesame" });
    await cluster.gateway("auth/user/grant", { user: name, role });
  }
  await cluster.client(["auth", "enable"]);
}

test("Locks and Leases say that they are limited to what the user may see", { tag: "@long" }, async ({ page, start, fresh }) => {
  await enableUsers(fresh);
  start("lock", "backup", "--user", "root:sesame", ...fresh.options);
  const main = page.getByRole("main");
  await page.goto(`${await start("console", "--user", "root:sesame", ...fresh.options).url()}#locks`);
  await expect(page.locator(".lock h2")).toHaveText("backup");
  await expect(main).not.toContainText("this user");

  await page.goto(`${await start("console", "--user", "shop:sesame", ...fresh.options).url()}#leases`);
  await expect.soft(main).toContainText("Only the leases that this user may see");
  await page.getByRole("link", { name: "Locks" }).click();
  await expect(main).toContainText("Only the locks that this user may read");
  await expect(main).not.toContainText("No locks are held");

  start("lock", "orders/import", "--user", "root:sesame", ...fresh.options);
  await lookUp(page, "imp");
  await expect(page.getByRole("heading", { name: "orders/import" })).toBeVisible();
});

test("without credentials, Members asks for them", { tag: "@long" }, async ({ page, start, fresh }) => {
  await enableUsers(fresh);
  await page.goto(await start("console", ...fresh.options).url());
  await expect(page.getByRole("alert")).toContainText("Credentials are required");
  await expect(page.getByRole("main")).not.toContainText(/No member answers|Asking/);
});
