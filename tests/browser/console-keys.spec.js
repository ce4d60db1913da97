// The tab "Keys".

import { readFile } from "node:fs/promises";

import { expect, lookUp, panes, test } from "./support/console.js";

test("the tree is paged, searched and walked by keyboard", { tag: "@long" }, async ({ page, start, cluster }) => {
  const names = Array.from({ length: 130 }, (_, i) => String(i).padStart(3, "0"));
  await cluster.put(...names.map((name) => /** @type {[string, string]} */ ([`tree/${name}`, `leaf ${name}`])));
  await page.goto(`${await start("console", ...cluster.options).url()}#keys`);
  const { tree, detail } = panes(page);

  await tree.getByRole("button", { name: "tree/" }).press("ArrowRight");
  await expect(tree.getByRole("link", { name: /^\d{3}$/ })).toHaveCount(100);
  for (const key of ["ArrowDown", "ArrowDown", "Enter"]) await page.keyboard.press(key);
  await expect(detail.getByLabel("Value")).toHaveText("leaf 001");
  await expect(detail.getByRole("button", { name: "Edit" })).toHaveCount(0);
  await tree.getByRole("button", { name: "Show more" }).press("Enter");
  await expect(tree.getByRole("link", { name: /^\d{3}$/ })).toHaveText(names);
  await expect(tree.getByRole("link", { name: "100" })).toBeFocused();

  const search = async (/** @type {string} */ kind, /** @type {string} */ text) => {
    await page.getByLabel("Kind of search").selectOption(kind);
    await lookUp(page, text);
  };
  await search("Value contains", "LEAF 129");
  await expect(tree.getByRole("link")).toHaveText(["tree/129"]);
  await search("Key starts with", "tree/12");
  await expect(tree.getByRole("link")).toHaveCount(10);
  await search("Key contains", "nowhere");
  await expect(tree).toContainText(/0 results in \d+ keys\./);
  await page.getByLabel("Escapes").check();
  await search("Key contains", "\\q");
  await expect(tree.getByRole("alert")).toContainText("is not an escape");
});

test("the history compares and restores versions, and ends where it was compacted", { tag: "@long" }, async ({ page, start, cluster }) => {
  for (const port of [1, 2, 3]) await cluster.put(["settings", `host a\nport ${port}\nmode b`]);
  await page.goto(`${await start("console", "--allow-writes", ...cluster.options).url()}#keys?key=settings`);
  const { detail } = panes(page);
  await expect(detail.locator("del, ins")).toHaveText(["port 2", "port 3"]);
  await expect(detail.locator(".versions td:nth-child(4)")).toHaveText(Array(3).fill(/\d\d:\d\d:\d\d UTC$/));
  await detail.getByLabel("Compare from version 1").check();
  await expect(detail.locator("mark")).toHaveText(["1", "3"]);

  await detail.getByRole("button", { name: "Restore" }).last().click();
  await detail.getByRole("button", { name: "Save" }).click();
  const saved = await detail.getByText(/Saved at revision/).innerText();
  expect(await cluster.client(["get", "settings"])).toContain("port 1");

  await cluster.client(["compact", saved.replace(/\D/g, "")]);
  await page.reload();
  await expect(detail).toContainText("Older versions were compacted");
});

test("an edit never overwrites a version that its author has not seen", async ({ page, start, cluster }) => {
  await page.goto(`${await start("console", "--allow-writes", ...cluster.options).url()}#keys`);
  const { detail } = panes(page);
  const save = async (/** @type {string} */ value) => {
    await detail.getByRole("textbox", { name: "Value" }).fill(value);
    await detail.getByRole("button", { name: "Save" }).click();
  };
  await page.getByRole("button", { name: "New key" }).click();
  await detail.getByRole("textbox", { name: "Key" }).fill("edited");
  await save("C:\\new");
  await detail.getByRole("button", { name: "Edit" }).click();
  expect((await cluster.client(["get", "edited"])).trim()).toBe("C:\\new");

  await cluster.put(["edited", "theirs"]);
  await save("mine");
  await expect(detail.getByRole("alert")).toContainText("The key has changed since you read it");
  await expect(detail.getByRole("textbox", { name: "Value" })).toHaveValue("mine");
  expect((await cluster.client(["get", "edited"])).trim()).toBe("theirs");

  await page.route("**/api/keys/write*", (route) => route.abort(), { times: 1 });
  await save("unanswered");
  await expect(detail).toContainText("The outcome is unknown");

  page.once("dialog", (dialog) => dialog.accept());
  await page.reload();
  await detail.getByRole("button", { name: "Delete" }).click();
  await detail.getByRole("button", { name: "Delete this key" }).click();
  await expect(detail).toContainText("This key does not exist");
});

test("after a conflict, the page shows the other value, and can save over it", { tag: "@long" }, async ({ page, start, cluster }) => {
  await cluster.put(["contested", "first"]);
  await page.goto(`${await start("console", "--allow-writes", ...cluster.options).url()}#keys?key=contested`);
  const { detail } = panes(page);
  const click = (/** @type {string} */ name) => detail.getByRole("button", { name }).click();
  await click("Edit");
  await detail.getByRole("textbox", { name: "Value" }).fill("mine");

  for (const theirs of ["theirs", "theirs again"]) {
    await cluster.put(["contested", theirs]);
    await click("Save");
    await expect(detail.locator("form .value")).toHaveText(theirs);
    expect(String(await cluster.value("contested"))).toBe(theirs);
  }
  await click("Save anyway");
  await expect(detail).toContainText("Saved at revision");
  expect(String(await cluster.value("contested"))).toBe("mine");

  await click("Delete");
  await cluster.put(["contested", "wanted"]);
  await click("Delete this key");
  await expect(detail.getByRole("alert")).toContainText("The key has changed since you read it");
  await expect(detail.locator(".value")).toHaveText("wanted");
});

test("the notice of a change is gone when the next form opens", { tag: "@long" }, async ({ page, start, cluster }) => {
  await cluster.put(["noticed", "first"]);
  await page.goto(`${await start("console", "--allow-writes", ...cluster.options).url()}#keys?key=noticed`);
  const { detail } = panes(page);
  const click = (/** @type {string} */ name) => detail.getByRole("button", { name }).first().click();

  for (const form of ["Edit", "Delete", "Restore"]) {
    for (const name of ["Edit", "Save"]) await click(name);
    await expect(detail).toContainText("Saved at revision");
    await click(form);
    await expect(detail.locator("form")).toBeVisible();
    await expect(detail).not.toContainText("Saved at revision");
    await click("Cancel");
  }
});

test("a key that is too long for a URL is listed, and says why it does not open", { tag: "@long" }, async ({ page, start, cluster }) => {
  await cluster.put([`long/${"k".repeat(70_000)}`, ""]);
  await page.goto(`${await start("console", ...cluster.options).url()}#keys?by=prefix&text=long/`);
  const { tree, detail } = panes(page);
  await tree.getByRole("link").click();
  await expect(detail.getByRole("alert")).toContainText("too long for this page");
});

test("a large binary value is shown in part, downloaded whole, and survives an edit", { tag: "@long" }, async ({ page, start, cluster }) => {
  const value = Buffer.from(Array.from({ length: 100_000 }, (_, i) => i % 251));
  await cluster.put(["large", value]);
  await page.goto(`${await start("console", "--allow-writes", ...cluster.options).url()}#keys?key=large`);
  const { detail } = panes(page);
  await expect(detail).toContainText("Only the beginning is shown");
  await detail.getByRole("button", { name: "Edit" }).click();
  await detail.getByRole("button", { name: "Save" }).click();
  await expect(detail).toContainText("The values are the same");
  const [download] = await Promise.all([page.waitForEvent("download"), detail.getByRole("link", { name: "Download" }).click()]);
  expect((await readFile(await download.path())).equals(value)).toBe(true);
});

test("the way back from stale data keeps the chosen key", { tag: "@long" }, async ({ page, start, cluster }) => {
  await cluster.put(["stale", "chosen"]);
  await page.goto(`${await start("console", ...cluster.options).url()}#keys?stale=1`);
  const { tree, detail } = panes(page);
  await tree.getByRole("link", { name: "stale" }).click();
  await page.getByRole("link", { name: "Read current data" }).click();
  await expect(page.getByText("This data may be stale")).toHaveCount(0);
  await expect(detail.getByLabel("Value")).toHaveText("chosen");
});
