// The tabs "Watch", "Locks" and "Leases", and hostile text in every tab.

import { expect, lookUp, test } from "./support/console.js";

test("a watch keeps a bounded number of rows, and resumes after a pause without a gap", { tag: "@long" }, async ({ page, start, cluster }) => {
  await page.goto(`${await start("console", ...cluster.options).url()}#watch?prefix=watched/`);
  await expect(page.getByText("● live")).toBeVisible();
  await page.getByRole("button", { name: "Pause" }).click();
  await cluster.put(["watched/paused", "kept"], ["unwatched", "left out"]);
  await cluster.client(["del", "watched/paused"]);
  await page.getByRole("button", { name: "Resume" }).click();
  const rows = page.locator("tbody tr");
  await expect(rows).toHaveText([/delete.*watched\/paused/, /put.*watched\/paused.*kept/]);

  for (const total of [152, 302, 452]) {
    await cluster.put(...Array.from({ length: 150 }, (_, i) => /** @type {[string, string]} */ ([`watched/${i}`, ""])));
    await expect(page.getByText(`${total} changes`)).toBeVisible();
  }
  await expect(rows).toHaveCount(300);

  await page.getByLabel("Escapes").check();
  await lookUp(page, "\\q");
  await expect(page.getByRole("alert")).toContainText("is not an escape");
});

test("a watch keeps its log during a visit to a key, and adds what happened meanwhile", { tag: "@long" }, async ({ page, start, cluster }) => {
  await page.goto(`${await start("console", ...cluster.options).url()}#watch?prefix=visited/`);
  await expect(page.getByText("● live")).toBeVisible();
  await cluster.put(["visited/before", "shown"]);
  await page.getByRole("link", { name: "visited/before" }).click();
  await expect(page.getByLabel("Value")).toHaveText("shown");

  await cluster.put(["visited/meanwhile", ""]);
  await page.goBack();
  await expect(page.locator(".changes tbody tr")).toHaveText([/meanwhile/, /before/]);

  for (const name of ["Leases", "Watch"]) {
    await page.getByRole("link", { name, exact: true }).click();
    await expect(page.getByRole("heading", { level: 1 })).toHaveText(name);
  }
  await expect(page.getByRole("searchbox")).toHaveValue("visited/");
  await expect(page.locator(".changes tbody tr")).toHaveText([/meanwhile/, /before/]);

  await lookUp(page, "");
  await expect(page.getByText("0 changes")).toBeVisible();
});

test("a selection survives the updates of Locks, Leases and Members", { tag: "@long" }, async ({ page, start, fresh }) => {
  const url = await start("console", ...fresh.options).url();
  const lock = (/** @type {string} */ name) => start("lock", name, "--ttl", "5m", ...fresh.options);
  /** @type {(text: import("@playwright/test").Locator, update: () => Promise<void>) => Promise<void>} */
  const expectSelected = async (text, update) => {
    const selected = await text.innerText();
    await text.selectText();
    await update();
    expect(await page.evaluate(() => String(getSelection()))).toBe(selected);
  };

  lock("second");
  await page.goto(`${url}#locks`);
  await expectSelected(page.locator(".queue a"), async () => {
    const age = page.locator(".queue td:last-child");
    await expect(age).not.toHaveText(await age.innerText());
    lock("first");
    await expect(page.locator(".lock h2")).toHaveText(["first", "second"]);
  });
  await expect(page.locator(".queue th:nth-child(2)")).toHaveText(["Who", "Who"]);

  await page.goto(`${url}#leases`);
  await expectSelected(page.locator(".leases a").first(), async () => {
    await fresh.gateway("lease/grant", { ID: 1, TTL: 3000 });
    await expect(page.locator(".leases a").first()).toHaveText("1");
  });

  await page.goto(`${url}#members`);
  await expectSelected(page.locator(".address .mono"), async () => {
    const figures = page.locator(".facts");
    await expect(figures).not.toHaveText(String(await figures.textContent()));
  });
});

test("a lock shows its holder, its token and its queue, and follows a handover", async ({ page, start, cluster }) => {
  const queue = (/** @type {string} */ value) => start("lock", "jobs/backup", "--value", value, "--ttl", "5m", ...cluster.options);
  await page.goto(`${await start("console", ...cluster.options).url()}#locks`);
  const rows = page.locator("section", { hasText: "jobs/backup" }).locator("tbody tr");
  const first = queue("ann");
  await expect(rows).toHaveText([/holds.*ann/]);
  queue("bob");
  await expect(rows).toHaveText([/holds.*ann/, /waits, #1.*bob/]);
  const { entries } = JSON.parse(await cluster.client(["lock", "inspect", "jobs/backup", "-o", "json"]));
  await expect(rows.locator("td:nth-child(3)")).toHaveText([String(entries[0].fencing_token), String(entries[1].fencing_token)]);
  await expect(rows.locator("td:last-child")).toHaveText([/\ds ago$/, /\ds ago$/]);
  await first.stop();
  await expect(rows).toHaveText([/holds.*bob/]);
});

test("a lock is found by a part of its name", { tag: "@long" }, async ({ page, start, cluster }) => {
  for (const name of ["nightly/Backup", "nightly/report"]) start("lock", name, ...cluster.options);
  await page.goto(`${await start("console", ...cluster.options).url()}#locks`);
  await expect(page.locator(".lock h2", { hasText: "nightly/" })).toHaveCount(2);

  await lookUp(page, "ly/back");
  await expect(page.locator(".lock h2")).toHaveText(["nightly/Backup"]);
  await lookUp(page, "weekly");
  await expect(page.getByText("No lock was found")).toBeVisible();
});

test("the page warns before it deletes the key of a lock, but not any other leased key", { tag: "@long" }, async ({ page, start, cluster }) => {
  const { ID: lease } = await cluster.gateway("lease/grant", { TTL: 3000 });
  const { key } = await cluster.gateway("lock/lock", { name: btoa("guarded"), lease });
  await cluster.put(["guarded/data", "plain", lease]);
  const url = await start("console", "--allow-writes", ...cluster.options).url();
  const confirmation = async (/** @type {string} */ key) => {
    await page.goto(`${url}#keys?${new URLSearchParams({ key })}`);
    await expect(page.locator(".detail h2").first()).toHaveText(key);
    await page.getByRole("button", { name: "Delete", exact: true }).click();
    return page.locator("form.editor").innerText();
  };

  expect(await confirmation(atob(key))).toMatch(/guarded\. Its holder loses the lock/);
  expect(await confirmation("guarded/data")).not.toContain("lock");
  await cluster.gateway("lease/revoke", { ID: lease });
});

test("a save does not wait for the streams of six other pages", { tag: "@long" }, async ({ page, context, start, cluster }) => {
  await cluster.put(["crowded", "before"]);
  const url = await start("console", "--allow-writes", ...cluster.options).url();
  await page.goto(`${url}#keys?key=crowded`);
  await page.getByRole("button", { name: "Edit" }).click();

  const watches = [];
  for (let i = 0; i < 6; i++) {
    const watch = await context.newPage();
    await watch.goto(`${url}#watch?prefix=crowded`);
    await expect(watch.getByText(/● live|This page is waiting/)).toBeVisible();
    watches.push(watch);
  }
  await page.getByRole("textbox", { name: "Value" }).fill("after");
  await page.getByRole("button", { name: "Save" }).click();
  await expect(page.getByText("Saved at revision")).toBeVisible();

  // Pages that are hidden or closed make room for those that wait.
  await watches[0].evaluate(() => Object.defineProperty(document, "hidden", { value: true }).dispatchEvent(new Event("visibilitychange")));
  await watches[1].close();
  for (const watch of watches.slice(2)) {
    await expect(watch.getByText("● live")).toBeVisible();
    await expect(watch.getByRole("alert")).toHaveCount(0);
  }
});

test("a lease has its exact id, counts down, and stays on a key that is edited", { tag: "@long" }, async ({ page, start, cluster }) => {
  const id = "9223372036854775805";
  await cluster.gateway("lease/grant", { ID: id, TTL: 3000 });
  await cluster.put(["leased", "before", id]);
  await page.goto(`${await start("console", "--allow-writes", ...cluster.options).url()}#keys?key=leased`);
  await page.getByRole("button", { name: "Edit" }).click();
  await page.getByRole("button", { name: "Save" }).click();
  await expect(page.getByText(/Saved at revision/)).toBeVisible();
  await page.getByRole("link", { name: id }).click();

  await expect(page.getByRole("link", { name: "leased", exact: true })).toBeVisible();
  const left = page.locator(".countdown");
  await expect(left).toHaveText(/min/);
  await expect(left).not.toHaveText(await left.innerText());
  await cluster.gateway("lease/revoke", { ID: id });
  await expect(page.getByText("No such lease")).toBeVisible();
});

test("HTML, quotes, control characters and invalid UTF-8 appear as text", async ({ page, start, cluster }) => {
  const markup = `<img src=x onerror="alert('x')">&amp;#?%`;
  const hostile = Buffer.concat([Buffer.from(`${markup}\0\x1b\n\u202e\\`), Buffer.from([0xff])]);
  const shown = markup + String.raw`\x00\x1b\n\u{202e}\\\xff`;
  const expectShown = async (/** @type {string} */ selector) => {
    await expect(page.locator(selector).getByText(shown).first()).toBeVisible();
    await expect(page.locator("img")).toHaveCount(0);
  };
  await page.goto(`${await start("console", ...cluster.options).url()}#watch`);
  await expect(page.getByText("● live")).toBeVisible();

  const { ID: lease } = await cluster.gateway("lease/grant", { TTL: 3000 });
  await cluster.put([hostile, "harmless"]);
  await cluster.put([hostile, hostile, lease]);
  await cluster.gateway("election/campaign", { name: hostile.toString("base64"), value: hostile.toString("base64"), lease });
  await expectShown("td:nth-child(3)");
  await expectShown("td:nth-child(4)");

  await page.getByRole("link", { name: "Locks" }).click();
  await expectShown(".lock h2");
  await expectShown(".lock td");
  await page.getByRole("link", { name: lease }).click();
  await page.locator("li").getByRole("link", { name: shown, exact: true }).click();
  for (const selector of [".tree a", ".tree button", ".detail h2", ".value", ".versions"]) await expectShown(selector);
  await expect(page.locator("ins").first()).toContainText(markup);
});
