// The paths are relative to the root of the repository, where scripts/test/browser.sh runs eslint.

import js from "@eslint/js";
import globals from "globals";

export default [
  js.configs.recommended,
  {
    languageOptions: { globals: globals.browser },
    rules: {
      eqeqeq: "error",
      "no-var": "error",
      "prefer-const": "error",
      "no-restricted-properties": [
        "error",
        ...["innerHTML", "outerHTML", "insertAdjacentHTML"].map((property) => ({ property, message: "Use lib/dom.js." })),
      ],
    },
  },
  {
    files: ["tests/browser/**"],
    languageOptions: { globals: globals.node },
    // Playwright reads a fixture's dependencies from its first parameter, which must be a pattern even if empty.
    rules: { "no-empty-pattern": "off" },
  },
  { files: ["examples/node/**"], languageOptions: { globals: globals.node } },
];
