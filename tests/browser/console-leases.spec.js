// The editor saves a value on the lease that its form shows.

import { expect, panes, test } from "./support/console.js";

/** @typedef {"none" | "mine" | "theirs"} Lease */
/** @typedef {{own: Lease | "new", rival: Lease | "deleted", offered: Lease[], preset: Lease}} Conflict */

/** @type {Conflict[]} */
const CONFLICTS = [
  { own: "none", rival: "theirs", offered: ["none", "theirs"], preset: "none" },
  { own: "none", rival: "none", offered: ["none"], preset: "none" },
  { own: "none", rival: "deleted", offered: ["none"], preset: "none" },
  { own: "new", rival: "none", offered: ["none"], preset: "none" },
  { own: "new", rival: "theirs", offered: ["none", "theirs"], preset: "none" },
  { own: "mine", rival: "none", offered: ["none", "mine"], preset: "mine" },
  { own: "mine", rival: "mine", offered: ["mine"], preset: "mine" },
  { own: "mine", rival: "theirs", offered: ["none", "mine", "theirs"], preset: "mine" },
  { own: "mine", rival: "deleted", offered: ["none", "mine"], preset: "none" },
];

/**
 * Starts a console, grants two leases, and returns what drives the editor.
 * @param {import("@playwright/test").Page} page
 * @param {import("./support/test.js").Start} start
 * @param {import("./support/cluster.js").Cluster} cluster
 */
async function editor(page, start, cluster) {
  const url = await start("console", "--allow-writes", ...cluster.options).url();
  const grant = async () => String((await cluster.gateway("lease/grant", { TTL: 3000 })).ID);
  const leases = { none: "0", mine: await grant(), theirs: await grant() };
  const { detail } = panes(page);
  const click = (/** @type {string} */ name) => page.getByRole("button", { name, exact: true }).press("Enter");
  const words = (/** @type {Lease} */ lease) => (lease === "none" ? "Without a lease" : `On lease ${leases[lease]}: the key expires`);
  let key = "";
  return {
    detail,
    leases,
    click,
    words,
    option: (/** @type {Lease} */ lease) => detail.getByRole("radio", { name: words(lease) }),
    /** @param {Pick<Conflict, "own" | "rival">} conflict */
    async provoke({ own, rival }) {
      key = `leased ${crypto.randomUUID()}`;
      if (own !== "new") await cluster.put([key, "first", leases[own]]);
      await page.goto(`${url}#keys?${new URLSearchParams({ key, by: "prefix", text: key })}`);
      await expect(detail.getByRole("heading", { name: key })).toBeVisible();
      await click(own === "new" ? "New key" : "Edit");
      if (own === "new") await detail.getByRole("textbox", { name: "Key" }).fill(key);
      await detail.getByRole("textbox", { name: "Value" }).fill("typed");

      if (rival === "deleted") await cluster.gateway("kv/deleterange", { key: btoa(key) });
      else await cluster.put([key, "rival", leases[rival]]);
      await click("Save");
      await expect(detail.getByRole("button", { name: "Save anyway" })).toBeEnabled();
      return key;
    },
    /** @param {Lease} lease */
    async expectSaved(lease, name = key) {
      await expect(detail).toContainText("Saved at revision");
      const { kvs } = await cluster.gateway("kv/range", { key: btoa(name) });
      expect([atob(kvs[0].value), kvs[0].lease ?? "0"]).toEqual(["typed", leases[lease]]);
    },
  };
}

test("a value that is saved over a leased one does not take its lease", async ({ page, start, cluster }) => {
  const { provoke, click, expectSaved } = await editor(page, start, cluster);
  await provoke({ own: "none", rival: "theirs" });
  await click("Save anyway");
  await expectSaved("none");
});

test("after every kind of conflict, each lease that the form offers is the one that is saved", { tag: "@long" }, async ({ page, start, cluster }) => {
  const { provoke, click, expectSaved, option, words, detail } = await editor(page, start, cluster);

  for (const { own, rival, offered, preset } of CONFLICTS) {
    for (const choice of offered) {
      await test.step(`own: ${own}, rival: ${rival}, choice: ${choice}`, async () => {
        await provoke({ own, rival });
        await expect(detail.locator(".lifetime :is(p, label)")).toContainText(offered.map(words));
        await expect(detail.locator(".lifetime :is(p, label)")).toHaveCount(offered.length);
        if (offered.length > 1) await expect(option(preset)).toBeChecked();

        if (choice !== preset) await option(choice).press("Space");
        await click("Save anyway");
        await expectSaved(choice);
      });
    }
  }
});

test("a chosen lease survives the next conflict, but not a new name, and an ended lease is refused", { tag: "@long" }, async ({ page, start, cluster }) => {
  const { provoke, click, expectSaved, option, leases, detail } = await editor(page, start, cluster);

  const key = await provoke({ own: "none", rival: "theirs" });
  await option("theirs").check();
  await cluster.put([key, "third", leases.mine]);
  await click("Save anyway");
  await expect(detail.locator(".rival")).toContainText("third");
  await expect(option("theirs")).toBeChecked();
  await click("Save anyway");
  await expectSaved("theirs");

  const renamed = `${await provoke({ own: "new", rival: "theirs" })} too`;
  await option("theirs").check();
  await detail.getByRole("textbox", { name: "Key" }).fill(renamed);
  await expect(detail.getByRole("alert")).toHaveCount(0);
  await click("Save");
  await expectSaved("none", renamed);

  await provoke({ own: "mine", rival: "theirs" });
  await cluster.gateway("lease/revoke", { ID: leases.mine });
  await click("Save anyway");
  await expect(detail.getByRole("alert")).toContainText("lease has ended");
  await option("none").check();
  await click("Save anyway");
  await expectSaved("none");
});
