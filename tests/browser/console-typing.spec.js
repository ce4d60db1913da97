// What becomes of the text that the user types.

import { expect, lookUp, panes, test } from "./support/console.js";

test("a backslash stands for itself in every field, unless the user asks for escapes", { tag: "@long" }, async ({ page, start, cluster }) => {
  const url = await start("console", "--allow-writes", ...cluster.options).url();
  await page.goto(`${url}#keys`);
  const { tree, detail } = panes(page);
  const create = async (/** @type {string} */ key, hasEscapes = false) => {
    await page.getByRole("button", { name: "New key" }).click();
    await detail.getByRole("checkbox").setChecked(hasEscapes);
    await detail.getByRole("textbox", { name: "Key" }).fill(key);
    await detail.getByRole("textbox", { name: "Value" }).fill(key);
    await detail.getByRole("button", { name: "Save" }).click();
    await expect(detail).toContainText("Saved at revision");
  };
  const path = String.raw`C:\temp\new`;
  for (const key of [path, String.raw`DOMAIN\user`]) {
    await create(key);
    expect((await cluster.client(["get", key])).trim()).toBe(key);
    await expect(detail.getByRole("heading", { level: 2 })).toHaveText(key);
  }
  await create(String.raw`tab\tbed`, true);
  expect((await cluster.client(["get", "tab\tbed"])).trim()).toBe("tab\tbed");

  for (const kind of ["Value contains", "Key contains", "Key starts with"]) {
    await page.getByLabel("Kind of search").selectOption(kind);
    await lookUp(page, String.raw`C:\temp`);
    await expect(tree.getByRole("link")).toHaveText([path]);
  }
  await page.getByLabel("Escapes", { exact: true }).check();
  await lookUp(page, String.raw`tab\t`);
  await expect(tree.getByRole("link")).toHaveText([String.raw`tab\tbed`]);

  await page.goto(`${url}#watch`);
  await expect(page.getByRole("heading", { name: "Watch" })).toBeVisible();
  await lookUp(page, String.raw`C:\temp`);
  await expect(page.locator(".command")).toContainText(String.raw`C:\temp`);
  await cluster.put([path, "watched"]);
  await expect(page.locator("tbody tr")).toContainText(path);

  start("lock", String.raw`jobs\nightly`, "--value", "carol", ...cluster.options);
  await page.goto(`${url}#locks?${new URLSearchParams({ name: String.raw`jobs\nightly` })}`);
  await expect(page.locator(".lock")).toContainText("carol");
});

test("every way to leave a draft asks first, and Back returns to the key", { tag: "@long" }, async ({ page, start, cluster }) => {
  const { ID: lease } = await cluster.gateway("lease/grant", { TTL: 3000 });
  for (const value of ["older", "saved"]) await cluster.put(["draft/a", value, lease], ["draft/b", "other"]);
  await page.goto(`${await start("console", "--allow-writes", ...cluster.options).url()}#keys?key=draft/b`);
  const { tree, detail } = panes(page);
  const text = detail.getByRole("textbox", { name: "Value" });
  const chooseOther = () => tree.getByRole("link", { name: "b", exact: true }).click();

  let [questions, isAccepted] = [0, false];
  page.on("dialog", async (dialog) => {
    await (isAccepted ? dialog.accept() : dialog.dismiss());
    questions++;
  });
  await tree.getByRole("link", { name: "a", exact: true }).click();
  await expect(detail.getByLabel("Value")).toHaveText("saved");
  await detail.getByRole("button", { name: "Edit" }).click();
  await text.fill("unsaved");

  const url = page.url();
  const ways = [
    chooseOther,
    () => page.evaluate(() => history.back()),
    () => page.evaluate(() => location.reload()),
    () => page.getByRole("link", { name: "Locks" }).click(),
    () => detail.getByRole("link", { name: lease }).click(),
    ...["New key", "Restore", "Cancel"].map((name) => () => page.getByRole("button", { name }).click()),
  ];
  for (const [i, leave] of ways.entries()) {
    await leave();
    await expect.poll(() => questions).toBe(i + 1);
    await expect(text).toHaveValue("unsaved");
    await expect(page).toHaveURL(url);
  }

  isAccepted = true;
  await chooseOther();
  await expect(detail.getByLabel("Value")).toHaveText("other");
  await page.goBack();
  await expect(detail.getByLabel("Value")).toHaveText("saved");

  // Neither an untouched form nor a saved one has anything to lose.
  for (const name of ["Edit", "Cancel", "Edit"]) await detail.getByRole("button", { name }).click();
  await text.fill("kept");
  await detail.getByRole("button", { name: "Save" }).click();
  await expect(detail).toContainText("Saved at revision");
  await chooseOther();
  await expect(detail.getByLabel("Value")).toHaveText("other");
  expect(questions).toBe(ways.length + 1);
});

test("a change whose response was lost is recognized when it is repeated", { tag: "@long" }, async ({ page, start, cluster }) => {
  await page.goto(`${await start("console", "--allow-writes", ...cluster.options).url()}#keys`);
  const { detail } = panes(page);
  const click = (/** @type {string} */ name) => page.getByRole("button", { name, exact: true }).first().click();
  const type = (/** @type {string} */ value) => detail.getByRole("textbox", { name: "Value" }).fill(value);
  const loseResponse = async (/** @type {string} */ name, isApplied = true) => {
    const lose = async (/** @type {import("@playwright/test").Route} */ route) => {
      if (isApplied) await route.fetch();
      await route.abort();
    };
    await page.route("**/api/keys/write*", lose, { times: 1 });
    await click(name);
    await expect(detail).toContainText("The outcome is unknown");
  };
  const repeat = async (/** @type {string} */ name) => {
    await loseResponse(name);
    const revision = await cluster.revision();
    await click(name);
    await expect(detail).toContainText(new RegExp(`Your change was saved.* at revision ${revision}\\.`));
  };

  await click("New key");
  await detail.getByRole("textbox", { name: "Key" }).fill("lost");
  await type("created");
  await repeat("Save");
  await click("Edit");
  await type("edited");
  await repeat("Save");
  await click("Delete");
  await repeat("Delete this key");
  await click("Restore");
  await repeat("Save");

  await click("Edit");
  await type("half");
  await loseResponse("Save");
  await type("whole");
  await click("Save");
  await expect(detail.locator(".value")).toHaveText("whole");

  await click("Edit");
  await type("mine");
  await loseResponse("Save", false);
  await cluster.put(["lost", "theirs"]);
  await click("Save");
  await expect(detail.getByRole("alert")).toContainText("The key has changed since you read it");
});
