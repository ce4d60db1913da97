// The outcome of a write appears wherever the user is by then.

import { expect, panes, test } from "./support/console.js";

/** @typedef {"save" | "create" | "delete" | "restore"} Write */
/** @typedef {"applied" | "refused" | "unknown"} Fate */

/** @type {Record<Write, string[]>} The buttons that open a form, and that submit it. */
const BUTTONS = { save: ["Edit", "Save"], create: ["New key", "Save"], delete: ["Delete", "Delete this key"], restore: ["Restore", "Save"] };
/** @type {Record<Fate, RegExp>} */
const OUTCOMES = { applied: /(Saved|Deleted) at revision/, refused: /This attempt changed nothing/, unknown: /The outcome is unknown/ };
const TYPED = "<i>typed</i>";

/**
 * Starts a console, and returns what drives its slow writes.
 * @param {import("@playwright/test").Page} page
 * @param {import("./support/test.js").Start} start
 * @param {import("./support/cluster.js").Cluster} cluster
 */
async function slowLink(page, start, cluster) {
  const url = await start("console", "--allow-writes", ...cluster.options).url();
  const { tree, detail } = panes(page);
  const click = (/** @type {string} */ name) => page.getByRole("button", { name, exact: true }).first().press("Enter");

  /** @type {string[]} */
  const questions = [];
  page.on("dialog", (dialog) => {
    questions.push(dialog.type());
    return dialog.type() === "beforeunload" ? dialog.dismiss() : dialog.accept();
  });

  // One route serves all writes, because a route that expires can switch off the next one.
  /** @type {((route: import("@playwright/test").Route) => void)[]} */
  const holders = [];
  await page.route("**/api/keys/write*", (route) => (holders.shift() ?? (() => route.continue()))(route));

  /** @returns {Promise<import("@playwright/test").Route>} the request of the write that the button sends */
  const submit = async (/** @type {string} */ button) => {
    const held = new Promise((resolve) => holders.push(resolve));
    await click(button);
    return held;
  };

  return {
    detail,
    click,
    submit,
    questions,
    changes: page.getByRole("region", { name: "Your changes" }),
    toKey: (/** @type {string} */ name) => tree.getByRole("link", { name }).press("Enter"),
    toTab: () => page.getByRole("link", { name: "Locks", exact: true }).press("Enter"),
    /**
     * Submits a form, and holds its request back.
     * @param {Write} write
     */
    async begin(write) {
      const prefix = `slow ${crypto.randomUUID()}`;
      const key = `${prefix} <img src=x>`;
      await cluster.put([`${prefix} other`, "other"]);
      if (write !== "create") for (const value of ["older", "newer"]) await cluster.put([key, value]);
      await page.goto(`${url}#keys?${new URLSearchParams({ key, by: "prefix", text: prefix })}`);
      await expect(detail.getByRole("heading", { name: key })).toBeVisible();

      await click(BUTTONS[write][0]);
      if (write === "create") await detail.getByRole("textbox", { name: "Key" }).fill(key);
      if (write === "create" || write === "save") await detail.getByRole("textbox", { name: "Value" }).fill(TYPED);
      const route = await submit(BUTTONS[write][1]);

      const end = async (/** @type {Fate} */ fate) => {
        if (fate === "refused") await cluster.put([key, "rival"]);
        const response = await route.fetch();
        await (fate === "unknown" ? route.abort() : route.fulfill({ response }));
      };
      return { key, end, route };
    },
  };
}

test("a delete that is refused after the user has opened another key says so", async ({ page, start, cluster }) => {
  const { begin, toKey, changes, detail } = await slowLink(page, start, cluster);
  const { key, end } = await begin("delete");
  await toKey("other");
  await end("refused");
  await expect(changes.getByRole("alert")).toContainText("The key has changed since you read it");
  await expect(changes.getByRole("link")).toHaveText(key);
  await expect(detail.getByLabel("Value")).toHaveText("other");
});

for (const write of /** @type {Write[]} */ (Object.keys(BUTTONS))) {
  test(`every outcome of a slow ${write} appears at another key and on another tab`, { tag: "@long" }, async ({ page, start, cluster }) => {
    const { begin, toKey, toTab, changes, questions } = await slowLink(page, start, cluster);

    for (const fate of /** @type {Fate[]} */ (Object.keys(OUTCOMES))) {
      for (const leave of [() => toKey("other"), toTab]) {
        const { key, end } = await begin(write);
        await leave();
        await expect(changes).toHaveText(`${write === "delete" ? "Deleting" : "Saving"}… ${key}`);

        await end(fate);
        await expect(changes).toContainText(OUTCOMES[fate]);
        await expect(changes.getByRole("link").first()).toHaveText(key);
        await changes.getByRole("button").press("Enter");
        await expect(changes).toBeHidden();
      }
    }
    expect(questions).toEqual([]);
  });
}

test("the text of a save that failed out of sight is kept, and can be saved again", { tag: "@long" }, async ({ page, start, cluster }) => {
  const { begin, toTab, click, changes, detail, questions } = await slowLink(page, start, cluster);

  for (const write of /** @type {Write[]} */ (["save", "create"])) {
    for (const fate of /** @type {Fate[]} */ (["refused", "unknown"])) {
      const { key, end } = await begin(write);
      await toTab();
      await end(fate);
      await changes.getByRole("link", { name: "Return to your text" }).press("Enter");
      await expect(detail.getByRole("textbox", { name: "Value" })).toHaveValue(TYPED);
      await expect(detail).toContainText(OUTCOMES[fate]);
      await expect(changes).toBeHidden();

      await click(fate === "refused" ? "Save anyway" : "Save");
      await expect(detail).toContainText("Saved at revision");
      expect(String(await cluster.value(key))).toBe(TYPED);
    }
  }
  expect(questions).toEqual([]);
});

test("a late outcome updates its key, spares another form, and is not lost to a reload", { tag: "@long" }, async ({ page, start, cluster }) => {
  const { begin, toKey, click, changes, detail, questions } = await slowLink(page, start, cluster);

  const first = await begin("save");
  for (const name of ["other", first.key]) await toKey(name);
  await expect(detail.getByLabel("Value")).toHaveText("newer");
  await first.end("applied");
  await expect(detail.getByLabel("Value")).toHaveText(TYPED);

  const second = await begin("delete");
  await page.evaluate(() => location.reload());
  await expect.poll(() => questions).toEqual(["beforeunload"]);
  await click("Restore");
  await expect(detail).toContainText("Restore the value");
  await second.end("applied");
  await expect(changes.getByRole("status")).toHaveText([/Saved at/, /Deleted at/]);
  await expect(detail).toContainText("Restore the value");
});

test("a proxy's timeout leaves the outcome unknown, and so does a refusal after it", { tag: "@long" }, async ({ page, start, cluster }) => {
  const { begin, submit, detail } = await slowLink(page, start, cluster);
  const { route } = await begin("save");
  await route.fulfill({ status: 504, body: "gateway timeout" });
  await expect(detail).toContainText(OUTCOMES.unknown);

  const retry = await submit("Save");
  await retry.fulfill({ status: 403, json: { message: "denied" } });
  await expect(detail.getByRole("alert")).toContainText("An earlier attempt may have been applied");
});

test("the end of an outage does not remove the outcome of a write that waited for it", { tag: "@long" }, async ({ page, start, cluster }) => {
  const { begin, detail } = await slowLink(page, start, cluster);
  const { key, end } = await begin("save");
  await page.route("**/api/members*", (route) => route.fulfill({ json: [] }));
  await expect(page.locator(".outage")).not.toBeEmpty();
  await end("applied");
  await expect(detail.getByLabel("Value")).toHaveText(TYPED);

  await cluster.put([key, "reloaded"]);
  await page.unroute("**/api/members*");
  await expect(detail.getByLabel("Value")).toHaveText("reloaded");
  await expect(detail).toContainText(OUTCOMES.applied);
});
