import { defineConfig } from "@playwright/test";

export default defineConfig({
  testMatch: "*.spec.js",
  outputDir: "../../target/browser",
  reporter: "list",
  forbidOnly: true,
  workers: 1,
  // Tests wait for conditions, so these generous limits cost time only when a test fails.
  timeout: 180_000,
  expect: { timeout: 45_000 },
  use: {
    launchOptions: { executablePath: process.env.CHROMIUM },
    screenshot: "only-on-failure",
  },
});
