// The frame that all tabs share.

import { expect, test } from "./support/test.js";

test("a URL without the token shows only how to get one", async ({ page, start, cluster }) => {
  const url = await start("console", ...cluster.options).url();
  await page.goto(new URL(url).origin);
  await expect(page.getByRole("alert")).toContainText("no valid token");
  await expect(page.getByRole("link")).toHaveCount(0);
});

test("Ctrl-C ends the program while a page watches, and the page says so", { tag: "@long" }, async ({ page, start, cluster }) => {
  const program = start("console", ...cluster.options);
  await page.goto(`${await program.url()}#watch`);
  await expect(page.getByText("● live")).toBeVisible();
  expect(await program.stop("SIGINT")).toBe(0);
  await expect(page.getByRole("alert")).toContainText("does not answer");
});
