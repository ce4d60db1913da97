// Runs the commands that the pages suggest, as a user would: pasted into a shell.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFile, readdir } from "node:fs/promises";

import { expect, test } from "./support/console.js";
import { ROOT } from "./support/program.js";

/**
 * Runs the command that an element shows, and returns the shell, which the command replaces.
 * @param {import("@playwright/test").Locator} place
 */
async function paste(place) {
  const line = await place.locator("code", { hasText: /^quorate / }).innerText();
  // Without its endpoints, the command would go to whatever listens at the default address.
  expect(line).toContain("--endpoints 127.0.0.1:");

  const program = process.env.QUORATE_BIN ?? `${ROOT}target/debug/quorate`;
  const script = `quorate() { exec "$0" "$@"; }; ${line}`;
  const child = spawn("bash", ["-c", script, program], { env: { PATH: process.env.PATH }, stdio: ["ignore", "ignore", "inherit"] });
  return { child, code: once(child, "exit").then(([code]) => code) };
}

/** @param {import("@playwright/test").Locator} place */
async function expectSuccess(place) {
  expect(await (await paste(place)).code).toBe(0);
}

test("no page suggests a command that this file does not run", async () => {
  const folder = `${ROOT}tools/console/src/`;
  const scripts = (await readdir(folder, { recursive: true })).filter((path) => path.endsWith(".js"));
  const sources = await Promise.all(scripts.sort().map((path) => readFile(folder + path, "utf8")));
  const code = sources.join("\n").replace(/^\s*(\/\/|\/?\*).*/gm, "");

  expect(code.match(/["`]quorate [a-z]+|\bcommand\(".*?\)/g)).toEqual([
    'command("lease", "grant", "--ttl", "60s")',
    'command("lock", "backup")',
    'command("lock", "inspect", argument)',
    'command("put", key, "hello")',
  ]);
});

test("the command of each empty tab fills that tab", { tag: "@long" }, async ({ page, start, fresh }) => {
  const url = await start("console", ...fresh.options).url();
  const main = page.getByRole("main");
  const visit = async (/** @type {string} */ place) => {
    await page.goto("about:blank");
    await page.goto(`${url}#${place}`);
  };

  await visit("leases");
  await expectSuccess(main);
  await expect(page.locator(".countdown")).toHaveCount(1);

  for (const prefix of ["", "app/", String.raw`-it's  $HOME\n/`]) {
    await visit(`watch?${new URLSearchParams({ prefix })}`);
    await expectSuccess(main);
    await expect(page.locator("tbody td:nth-child(3)")).toHaveText([`${prefix}greeting`]);
  }

  await visit("locks");
  const line = main.locator(".empty");
  await expect(line).toBeVisible();
  const terminals = await Promise.all([paste(line), paste(line)]);
  try {
    await expect(page.locator(".lock")).toContainText("1 holding, 1 waiting");
  } finally {
    for (const { child } of terminals) child.kill("SIGINT");
    await Promise.all(terminals.map(({ code }) => code));
  }
});

test("a queue that the page cuts short or does not read can be inspected", { tag: "@long" }, async ({ page, start, cluster }) => {
  const name = "-long queue";
  const leases = await Promise.all(Array.from({ length: 52 }, () => cluster.gateway("lease/grant", { TTL: 3000 })));
  await cluster.put(...leases.map(({ ID }) => /** @type {[string, string, string]} */ ([`${name}/${BigInt(ID).toString(16)}`, "", ID])));
  await page.goto(`${await start("console", ...cluster.options).url()}#locks?${new URLSearchParams({ name })}`);
  await expectSuccess(page.locator("p", { hasText: "And 2 more" }));

  // The server leaves out the entries only if tens of thousands of keys share the prefix.
  await page.route("**/api/locks*", async (route) => {
    const json = await (await route.fetch()).json();
    json.locks[0].entries = [];
    await route.fulfill({ json });
  });
  await expectSuccess(page.locator("p", { hasText: "Not read" }));
  await page.unrouteAll({ behavior: "ignoreErrors" });
  await Promise.all(leases.map(({ ID }) => cluster.gateway("lease/revoke", { ID })));
});

test("a command has the console's TLS options", { tag: "@long" }, async ({ page, start, secure }) => {
  await page.goto(`${await start("console", ...secure.options, ...secure.tls).url()}#leases`);
  await expectSuccess(page.getByRole("main"));
  await expect(page.locator(".countdown")).toHaveCount(1);
});
