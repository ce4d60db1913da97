// The playground's controls, and what it leaves behind.

import { copyFileSync, existsSync, readFileSync, readdirSync } from "node:fs";
import { dirname } from "node:path";
import { pathToFileURL } from "node:url";

import { checkSavedHistory, open, save, step } from "./support/playground.js";
import { run } from "./support/program.js";
import { expect, test } from "./support/test.js";

test("faults by click and by keyboard show in the grid, and healing ends them", { tag: "@long" }, async ({ page, start }) => {
  const { cell } = await open(page, start("playground"));
  const press = (/** @type {RegExp} */ name) => page.getByRole("button", { name }).press("Enter");
  const click = (/** @type {RegExp} */ name) => page.getByRole("button", { name }).click();

  await press(/^Member 2, /);
  await page.keyboard.press("ArrowUp");
  await page.keyboard.press("Enter");
  await expect(page.getByRole("button", { name: "Member 2, killed" })).toBeFocused();
  await expect(cell("eventual", 2)).toContainText("no connection");

  await click(/^Member 3, /);
  await click(/^Pause/);
  await expect(cell("eventual", 3)).toContainText("timed out");
  await expect(page.getByText(/writes fail/)).toBeVisible();

  await click(/^Link 1–2/);
  await click(/^Cut 2 → 1/);
  await expect(page.getByRole("button", { name: "Link 1–2, cut one way 2→1" })).toBeVisible();

  await click(/^Heal all/);
  for (const member of [1, 2, 3]) await expect(cell("linearizable", member)).toContainText("current");
  await expect(page.getByRole("status")).toContainText("No violations");

  // A hidden page gives up its connection, and takes a new one when it is shown again.
  const setHidden = (/** @type {boolean} */ value) =>
    page.evaluate((value) => Object.defineProperty(document, "hidden", { value, configurable: true }).dispatchEvent(new Event("visibilitychange")), value);
  const isStream = (/** @type {import("@playwright/test").Request} */ request) => request.url().includes("/frames");
  await Promise.all([page.waitForEvent("requestfailed", isStream), setHidden(true)]);
  await Promise.all([page.waitForRequest(isStream), setHidden(false)]);
});

test("no value is called current while the page shows a later write", { tag: "@long" }, async ({ page, start }) => {
  const { cell } = await open(page, start("playground"));
  await page.getByRole("button", { name: "Show all eight levels" }).click();
  await expect(cell("log", 1).locator("b")).toBeVisible();

  // Some levels are read after every fourth write, so eight writes overtake their answers several times.
  const outdated = await page.evaluate(async () => {
    const written = () => Number(document.querySelector(".written b")?.textContent);
    const found = new Set();
    for (const last = written() + 8; written() < last; await new Promise(requestAnimationFrame)) {
      for (const cell of document.querySelectorAll("tr:not([hidden]) .cell")) {
        const value = Number(cell.querySelector("b")?.textContent);
        if (cell.textContent?.includes("current") && value < written()) found.add(`${value} after ${written()}`);
      }
    }
    return [...found];
  });
  expect(outdated).toEqual([]);
});

test("a hostile value appears as text, and the checker notices that the playground never wrote it", { tag: "@long" }, async ({ page, start }) => {
  const { cell, endpoints } = await open(page, start("playground"));
  const hostile = Buffer.concat([Buffer.from(`<img src=x>"'\x07`), Buffer.from([0xff])]);
  await run(["--endpoints", endpoints, "put", "playground/counter", "-"], hostile);
  await expect(page.getByRole("status")).toContainText("<img src=x>");
  await expect(page.getByRole("status")).toContainText(/\d+ violation.*x07.*xff.*never written/);
  await expect(page.locator("img")).toHaveCount(0);
  expect((await checkSavedHistory(page)).verdict).toBe("violated");

  await expect(cell("linearizable", 1).locator("b")).toHaveText(/^\d+$/);
  await page.getByRole("button", { name: "Start over" }).click();
  await expect(page.getByRole("status")).toContainText("No violations");
});

test("every edit of the counter is a violation, also if no reader sees it", { tag: "@long" }, async ({ page, start }) => {
  const { endpoints } = await open(page, start("playground"));
  for (const edit of [...Array(6).fill(["put", "playground/counter", "mine"]), ["del", "playground/counter"]]) {
    await expect(page.getByRole("status")).toContainText("No violations");
    await run(["--endpoints", endpoints, ...edit]);
    await expect(page.getByRole("status")).toHaveAttribute("data-verdict", "violated");
    await page.getByRole("button", { name: "Start over" }).click();
  }
});

test("starting over starts a killed member", { tag: "@long" }, async ({ page, start }) => {
  const { cell } = await open(page, start("playground"));
  await choose(page, 2, /^Kill/);
  await expect(cell("eventual", 2)).toContainText("no connection");

  await page.getByRole("button", { name: "Start over" }).click();
  await expect(cell("linearizable", 2)).toContainText("current");
});

test("a member that restarts while it is cut off is said to need a majority", { tag: "@long" }, async ({ page, start }) => {
  const { cell } = await open(page, start("playground"));
  // Only the leader is sure to have a write in its log that no majority has confirmed.
  await page.getByRole("button", { name: "Cut off the leader" }).click();
  const member = Number(await page.getByRole("button", { name: /old leader/ }).locator("b").innerText());
  await choose(page, member, /^Restart/);

  await expect(cell("eventual", member)).toContainText("not ready");
  await cell("eventual", member).click();
  await expect(page.getByRole("dialog")).toContainText("a majority has confirmed its log");
});

test("a report that is saved minutes later has the page's verdict, and says that it is an excerpt", { tag: "@long" }, async ({ page, start }, info) => {
  test.setTimeout(900_000);
  // Five members fill the journal soonest.
  await open(page, start("playground", "--nodes", "5"));
  for (const name of ["A slow clock", "Cut it off"]) await step(page, name);
  await page.getByRole("button", { name: "Leave" }).click();

  // The page is closed between the looks, because drawing it for minutes would take most of the processor time.
  const url = page.url();
  const hasDroppedReads = async () => {
    await page.goto(url);
    const hasDropped = (await page.locator(".verdict").innerText()).includes("Saving keeps");
    if (!hasDropped) await page.goto("about:blank");
    return hasDropped;
  };
  await expect.poll(hasDroppedReads, { intervals: [30_000], timeout: 700_000 }).toBe(true);

  const [excused] = (await page.getByRole("status").innerText()).match(/\d+ stale lease reads?/) ?? ["no excuse"];
  const path = info.outputPath("report.html");
  copyFileSync(await save(page, "Save report"), path);
  await page.goto(pathToFileURL(path).href);
  await expect(page.locator("#verdict .verdict")).toContainText(new RegExp(`\\b${excused.replace("lease", "`?lease`?")}`));
  await expect(page.getByRole("heading", { level: 1 })).toContainText("excerpt");
});

test("on a phone, five members' counters have room for five digits", { tag: "@long" }, async ({ page, start }) => {
  await page.setViewportSize({ width: 360, height: 740 });
  const { cell } = await open(page, start("playground", "--nodes", "5"));
  const overflow = await cell("linearizable", 1).evaluate((cell) => {
    const value = cell.appendChild(Object.assign(document.createElement("b"), { textContent: "10000" }));
    return value.scrollWidth - value.clientWidth;
  });
  expect(overflow).toBe(0);
});

/**
 * Chooses an item from a member's menu.
 * @param {import("@playwright/test").Page} page
 * @param {number} member
 * @param {RegExp} name
 */
async function choose(page, member, name) {
  await page.getByRole("button", { name: `Member ${member}, ` }).click();
  await page.getByRole("button", { name }).click();
}

test("unknown members and stories are refused, and so are requests without the token", async ({ request, start }) => {
  const url = new URL(await start("playground").url());
  const post = (/** @type {string} */ route, /** @type {object} */ data, query = url.search) =>
    request.post(`${url.origin}/api/playground/${route}${query}`, { data, headers: { origin: url.origin } });
  const refusal = async (/** @type {string} */ route, /** @type {object} */ data) => (await (await post(route, data)).json()).message;

  expect(await refusal("inject", { kind: "kill", member: 0 })).toBe("there is no member 0; the members are 1 to 3");
  expect(await refusal("inject", { kind: "cut", a: 2, b: 2 })).toBe("a link needs two different members");
  expect(await refusal("story", { id: "none" })).toBe('there is no story "none"');
  expect((await post("inject", { kind: "kill", member: 1 }, "")).status()).toBe(401);
  expect((await request.get(`${url.origin}/api/playground/history`)).status()).toBe(401);
});

for (const signal of /** @type {const} */ (["SIGINT", "SIGKILL"])) {
  test(`${signal} leaves no process and no file, even if a member is paused`, { tag: "@long" }, async ({ request, start }) => {
    test.skip(!existsSync("/proc/self"), "the test finds processes in /proc");
    const playground = start("playground");
    const url = new URL(await playground.url());
    const pause = { data: { kind: "pause", member: 2 }, headers: { origin: url.origin } };
    await expect(await request.post(`${url.origin}/api/playground/inject${url.search}`, pause)).toBeOK();
    const children = childrenOf(playground.child.pid);
    const members = children.map(commandOf).filter((command) => command.includes("serve"));
    const dir = dirname(dirname(members[0][members[0].indexOf("--data-dir") + 1]));
    expect([members.length, existsSync(dir)]).toEqual([3, true]);

    expect(await playground.stop(signal)).toBe(signal === "SIGINT" ? 0 : null);
    await expect.poll(() => children.flatMap(commandOf)).toEqual([]);
    expect(existsSync(dir)).toBe(false);
  });
}

/** @param {number | undefined} parent */
function childrenOf(parent) {
  return readdirSync("/proc").filter((pid) => /^\d+$/.test(pid) && readProc(pid, "status").includes(`\nPPid:\t${parent}\n`));
}

/**
 * Returns the arguments of a process. One that has exited has none.
 * @param {string} pid
 */
function commandOf(pid) {
  return readProc(pid, "cmdline").split("\0").filter(Boolean);
}

/**
 * @param {string} pid
 * @param {string} file
 */
function readProc(pid, file) {
  try {
    return readFileSync(`/proc/${pid}/${file}`, "utf8");
  } catch {
    return "";
  }
}

for (const nodes of ["3", "5"]) {
  test(`no word is clipped at any width, with ${nodes} members`, { tag: "@long" }, async ({ page, start }) => {
    await open(page, start("playground", "--nodes", nodes));
    await page.getByRole("button", { name: "Show all eight levels" }).click();
    await expect(page.getByText("current, local").first()).toBeVisible();
    await page.getByRole("button", { name: "Cut off the leader" }).click();
    await expect(page.locator('.reads [data-level="eventual"]')).toContainText(/\d\ss stale/);

    for (const width of [1920, 1440, 1366, 1280, 1241, 1024, 768, 600, 390, 360]) {
      await page.setViewportSize({ width, height: 768 });
      expect.soft(await page.evaluate(clippedTexts), `at ${width} pixels`).toEqual([]);
    }
  });
}

test("the labels of five members in three regions do not cover each other, and large counts keep their distance", { tag: "@long" }, async ({ page, start }) => {
  await open(page, start("playground", "--nodes", "5"));
  await page.getByRole("button", { name: "Three regions", exact: true }).click();
  // These are the only links within a region, so now every link has a label.
  for (const link of [/^Link 1–4/, /^Link 2–5/]) {
    await page.getByRole("button", { name: link }).click();
    await page.getByRole("button", { name: /^Delay/ }).click();
  }
  await expect(page.getByRole("button", { name: /^Link .*delayed/ })).toHaveCount(10);

  for (const width of [1920, 1440, 1280, 1241, 1024, 768, 390]) {
    await page.setViewportSize({ width, height: 800 });
    expect.soft(await page.evaluate(coveredLabels), `at ${width} pixels`).toEqual([]);
    expect.soft(await page.evaluate(gapBetweenCounts), `at ${width} pixels`).toBeGreaterThan(6);
  }
});

/** Returns the pairs of labels and members that overlap in the drawing, if each member has its longest caption. */
function coveredLabels() {
  const added = [...document.querySelectorAll(".drawing .caption")]
    .filter((caption) => !caption.textContent?.includes("lease"))
    .map((caption) => caption.appendChild(Object.assign(document.createElement("span"), { textContent: "lease expired" })));
  const labels = [...document.querySelectorAll(".drawing :is(.handle, .caption > *, .member button > :is(b, small))")];
  const boxes = labels.map((label) => ({ text: label.textContent, box: label.getBoundingClientRect() }));
  added.forEach((line) => line.remove());

  const overlap = (/** @type {DOMRect} */ a, /** @type {DOMRect} */ b) =>
    Math.min(a.right, b.right) - Math.max(a.left, b.left) > 1 && Math.min(a.bottom, b.bottom) - Math.max(a.top, b.top) > 1;
  return boxes.flatMap((a, i) => boxes.slice(0, i).filter((b) => overlap(a.box, b.box)).map((b) => `${a.text} covers ${b.text}`));
}

/** Puts large counts into a row of the verdict, and returns the number of pixels between them. */
function gapBetweenCounts() {
  const [reads, stale] = document.querySelectorAll('.verdict [data-level="eventual"] td');
  const count = /** @type {Element} */ (document.querySelector(".reads .toned:has(svg)")?.cloneNode(true));
  Object.assign(count.lastChild ?? {}, { textContent: "12,345, allowed" });
  reads.textContent = "123,456";
  stale.replaceChildren(count);
  return count.getBoundingClientRect().left - reads.getBoundingClientRect().right;
}

/** Returns the texts that are cut off at the side of the window, or of an element that hides its overflow. */
function clippedTexts() {
  const clipped = new Set();
  const texts = document.createTreeWalker(document.querySelector("#tab-playground") ?? document, NodeFilter.SHOW_TEXT);
  while (texts.nextNode()) {
    const range = new Range();
    range.selectNode(texts.currentNode);
    for (let frame = texts.currentNode.parentElement; frame; frame = frame.parentElement) {
      if (frame !== document.documentElement && getComputedStyle(frame).overflowX === "visible") continue;
      const { left, right, bottom } = frame.getBoundingClientRect();
      const shown = [...range.getClientRects()].filter((line) => line.width > 0 && line.top < bottom - 1);
      if (shown.some((line) => line.left < left - 1 || line.right > right + 1)) clipped.add(texts.currentNode.textContent);
      if (shown.length === 0) break;
    }
  }
  return [...clipped];
}
