import { defineConfig } from "@playwright/test";

const { CHROMIUM, FIREFOX, TIER } = process.env;

const chromium = { name: "chromium", testIgnore: "firefox.spec.js", use: { launchOptions: { executablePath: CHROMIUM } } };

/** @type {import("@playwright/test").Project} This channel drives an ordinary Firefox, instead of Playwright's own build. */
const firefox = {
  name: "firefox",
  testMatch: "firefox.spec.js",
  use: { browserName: "firefox", channel: "moz-firefox", launchOptions: { executablePath: FIREFOX } },
};

export default defineConfig({
  testMatch: "*.spec.js",
  projects: FIREFOX ? [chromium, firefox] : [chromium],
  ...(TIER === "long" ? { grep: /@long/ } : { grepInvert: /@long/ }),
  outputDir: "../../target/browser",
  reporter: "list",
  forbidOnly: true,
  workers: 1,
  // Tests wait for conditions, so these generous limits cost time only when a test fails.
  timeout: 180_000,
  expect: { timeout: 45_000 },
  use: { screenshot: "only-on-failure" },
});
