// The editor stores what the user has typed, and changes no other byte of a value.

import { expect, panes, test } from "./support/console.js";

/** @import {Page} from "@playwright/test" */
/** @typedef {{text: string, ending: string}} Line The last line has no ending. */
/** @typedef {{from: number, to: number, text: string}} Keystrokes Replaces a selection in the field. */

const BYTE_ORDER_MARK = "\ufeff";
const ENDINGS = ["\n", "\r\n", "\r"];
const WORDS = ["log=on", "C:\\temp\\new", "\\", "\\\\", "\\xff", "\\u{41}", "\\r\\n", " ", "\t", "%41", "$&", "größe", "e\u0301", "⚠️", "👩‍💻"];
/** Stored values have these too, but a keyboard does not. */
const INVISIBLES = ["\0", "\x1b", "\x7f", "\x85", "\xa0", "\u2028", "\u202e", "\ufeff", "\ufffd", "\u{10ffff}"];

/**
 * Starts a console, and returns what drives its editor.
 * @param {Page} page
 * @param {import("./support/test.js").Start} start
 * @param {import("./support/cluster.js").Cluster} cluster
 */
async function editor(page, start, cluster) {
  const url = await start("console", "--allow-writes", ...cluster.options).url();
  const { detail } = panes(page);
  const field = detail.getByRole("textbox", { name: "Value" });
  const select = async (/** @type {number} */ from, /** @type {number} */ to) => {
    await field.focus();
    await field.evaluate((/** @type {HTMLTextAreaElement} */ field, [from, to]) => field.setSelectionRange(from, to), [from, to]);
  };
  let key = "";
  return {
    detail,
    field,
    escapes: detail.getByRole("checkbox"),
    /** @param {string | Buffer | null} value Stored under a new key. With null, the form creates that key. */
    async open(value) {
      key = `value ${crypto.randomUUID()}`;
      if (value !== null) await cluster.put([key, value]);
      await page.goto(`${url}#keys?${new URLSearchParams({ key, by: "prefix", text: key })}`);
      await expect(detail.getByRole("heading", { name: key })).toBeVisible();
      await page.getByRole("button", { name: value === null ? "New key" : "Edit" }).press("Enter");
      if (value === null) await detail.getByRole("textbox", { name: "Key" }).fill(key);
    },
    select,
    /** @param {Keystrokes} keystrokes */
    async paste({ from, to, text }) {
      await page.context().grantPermissions(["clipboard-write"]);
      await select(from, to);
      await page.evaluate((text) => navigator.clipboard.writeText(text), text);
      await page.keyboard.press("ControlOrMeta+V");
    },
    /** @param {Keystrokes} keystrokes */
    async type({ from, to, text }) {
      await select(from, to);
      await (text === "" ? page.keyboard.press("Delete") : page.keyboard.insertText(text));
    },
    /** Returns the bytes that were stored. */
    async save() {
      await Promise.all([page.waitForResponse("**/api/keys/write*"), detail.getByRole("button", { name: "Save" }).press("Enter")]);
      await expect(detail).toContainText("Saved at revision");
      return cluster.value(key);
    },
  };
}

test("a path is stored as typed, in a value with Windows line endings or an emoji", { tag: "@long" }, async ({ page, start, cluster }) => {
  const { open, save, field, detail } = await editor(page, start, cluster);
  const path = String.raw`tmp=C:\temp\new`;

  for (const value of ["[paths]\r\nlog=on\r\n", "⚠️ "]) {
    await open(value);
    await field.press("Control+End");
    await page.keyboard.insertText(path);
    expect(String(await save())).toBe(value + path);
    await expect(detail.locator(".value")).toContainText(path);
  }
});

test("a binary value keeps its escapes until it is text, and a bad escape is explained", { tag: "@long" }, async ({ page, start, cluster }) => {
  const { open, save, field, escapes, detail } = await editor(page, start, cluster);
  await open(Buffer.from([0x5c, 0xff]));
  await expect(field).toHaveValue(String.raw`\\\xff`);

  await field.fill(String.raw`\q`);
  await detail.getByRole("button", { name: "Save" }).click();
  await expect(detail.getByRole("alert")).toHaveText(/^This attempt changed nothing\. \\q is not an escape: .*\}\.\s*$/);

  for (const text of [String.raw`\q`, String.raw`\xff`, String.raw`\u{d800}`]) {
    await field.fill(text);
    await escapes.click();
    await expect(escapes).toBeChecked();
    await expect(field).toHaveValue(text);
  }

  await field.fill(String.raw`\\n\xc3\xa9\r\n`);
  await escapes.uncheck();
  await expect(field).toHaveValue("\\né\n");
  expect(String(await save())).toBe("\\né\r\n");
});

test("mixed line endings survive an emptied line, and edits at both ends of a long value", { tag: "@long" }, async ({ page, start, cluster }) => {
  const { open, save, type, field } = await editor(page, start, cluster);
  await open("a\rb\nc");
  await type({ from: 2, to: 3, text: "" });
  expect(String(await save())).toBe("a\r\r\nc");

  const long = Array.from({ length: 3000 }, (_, i) => `${i}${ENDINGS[i % 3]}`).join("");
  await open(long);
  await type({ from: 0, to: 2, text: "" });
  await field.press("Control+End");
  await page.keyboard.insertText("end");
  expect(String(await save())).toBe(`${long.slice(2)}end`);
});

for (const text of ["x\r\ny\r\n", "x\ry\r", "x\ny\n", "x\r\n\ny\r\rz"]) {
  test(`pasted text keeps its line endings, in new and existing values: ${JSON.stringify(text)}`, { tag: "@long" }, async ({ page, start, cluster }) => {
    const { open, save, paste, type, escapes } = await editor(page, start, cluster);

    for (const hasEscapes of [false, true]) {
      await open(null);
      await escapes.setChecked(hasEscapes);
      await paste({ from: 0, to: 0, text });
      expect(String(await save())).toBe(text);
    }

    for (const [a, b] of [["\n", "\n"], ["\r\n", "\r\n"], ["\r", "\n"]]) {
      await open(`a${a}b${b}c`);
      await paste({ from: 2, to: 2, text });
      await type({ from: 0, to: 0, text: "typed " });
      expect(String(await save())).toBe(`typed a${a}${text}b${b}c`);
    }

    await open("a\r\nb\nc\r");
    await paste({ from: 0, to: 6, text });
    expect(String(await save())).toBe(text);
  });
}

test("line endings survive undo, redo, moved lines, a drop and a phone's keyboard", { tag: "@long" }, async ({ page, start, cluster }) => {
  const { open, save, paste, type, select, field } = await editor(page, start, cluster);
  const press = (/** @type {string} */ keys) => page.keyboard.press(`ControlOrMeta+${keys}`);

  await open("a\r\nb\r");
  await paste({ from: 0, to: 4, text: "a\nb\n" });
  await press("Z");
  expect(String(await save())).toBe("a\r\nb\r");

  await open("a\r\nb");
  await paste({ from: 1, to: 1, text: "x\ry" });
  for (const keys of ["Z", "Shift+Z"]) await press(keys);
  expect(String(await save())).toBe("ax\ry\r\nb");

  await open("a\r\nb\rc\n");
  await select(0, 4);
  await press("X");
  await select(2, 2);
  await press("V");
  expect(String(await save())).toBe("c\na\r\nb\r");

  const text = "x\r\ny\rz\n";
  await open(null);
  const box = await field.boundingBox();
  const drag = { x: Number(box?.x) + 20, y: Number(box?.y) + 20, data: { items: [{ mimeType: "text/plain", data: text }], dragOperationsMask: 1 } };
  const browser = await page.context().newCDPSession(page);
  for (const type of /** @type {const} */ (["dragEnter", "dragOver", "drop"])) await browser.send("Input.dispatchDragEvent", { type, ...drag });
  await expect(field).toHaveValue("x\ny\nz\n");
  expect(String(await save())).toBe(text);

  await open(null);
  await type({ from: 0, to: 0, text });
  expect(String(await save())).toBe(text);
});

test("the form names a byte order mark and the line endings, and converts them", { tag: "@long" }, async ({ page, start, cluster }) => {
  const { open, save, paste, detail } = await editor(page, start, cluster);
  await open(`${BYTE_ORDER_MARK}a\nb\n`);
  await expect(detail).toContainText("Starts with a byte order mark.Line endings: LF.");

  await paste({ from: 0, to: 0, text: `${BYTE_ORDER_MARK}x\r\n` });
  await expect(detail).toContainText("Mixed line endings: 1 CRLF, 2 LF.");
  await detail.getByRole("button", { name: "Convert to CRLF" }).click();
  await expect(detail).toContainText("Line endings: CRLF.");
  expect(String(await save())).toBe(`${BYTE_ORDER_MARK}x\r\na\r\nb\r\n`);
});

for (const { count, tag } of [{ count: 6, tag: [] }, { count: 120, tag: ["@long"] }]) {
  test(`an edit changes only what was typed, in ${count} generated values`, { tag }, async ({ page, start, cluster }) => {
    const { open, save, type, field, escapes } = await editor(page, start, cluster);

    const first = Number(process.env.SEED ?? Math.floor(Math.random() * 1e9));
    for (let seed = first; seed < first + count; seed++) {
      await test.step(`SEED=${seed}`, async () => {
        const random = new Random(seed);
        const mark = random.pick(["", BYTE_ORDER_MARK]);
        const lines = randomLines(random);
        await open(mark + stored(lines));
        await expect(field).toHaveValue(shown(lines));

        for (const keystrokes of random.pick([typeInLines, addLine, deleteLine])(lines, random)) await type(keystrokes);
        await expect(field).toHaveValue(shown(lines));

        const switches = random.below(3);
        for (let i = 0; i < switches; i++) await escapes.press("Space");
        if (switches === 2) await expect(field).toHaveValue(shown(lines));
        expect(await save()).toEqual(Buffer.from(mark + stored(lines)));
      });
    }
  });
}

/** Repeats its choices for the same seed. */
class Random {
  /** @param {number} seed */
  constructor(seed) {
    this.state = seed;
  }

  /** @param {number} limit */
  below(limit) {
    this.state = (this.state + 0x9e3779b9) | 0;
    const mixed = Math.imul(this.state ^ (this.state >>> 16), 0x21f0aaad);
    return (Math.imul(mixed ^ (mixed >>> 15), 0x735a2d97) >>> 8) % limit;
  }

  /**
   * @template T
   * @param {T[]} items
   */
  pick(items) {
    return items[this.below(items.length)];
  }

  /** @param {string[]} words */
  phrase(words) {
    return Array.from({ length: 1 + this.below(4) }, () => this.pick(words)).join("");
  }
}

/**
 * Returns lines that start with their numbers, because of two equal lines, either could be the deleted one.
 * @param {Random} random
 * @returns {Line[]}
 */
function randomLines(random) {
  const endings = random.pick([ENDINGS, ENDINGS, [random.pick(ENDINGS)]]);
  const text = (/** @type {number} */ i) => `${i}:${random.phrase([...WORDS, ...INVISIBLES])}`;
  const lines = Array.from({ length: 2 + random.below(5) }, (_, i) => ({ text: text(i), ending: random.pick(endings) }));
  return [...lines, { text: random.pick(["", text(lines.length)]), ending: "" }];
}

/** @param {Line[]} lines */
function stored(lines) {
  return lines.map(({ text, ending }) => text + ending).join("");
}

/** @param {Line[]} lines */
function shown(lines) {
  return lines.map(({ text, ending }) => text + (ending && "\n")).join("");
}

// Each edit changes `lines` to what must be stored, and returns the keystrokes that do the same in the field.

/** @typedef {(lines: Line[], random: Random) => Keystrokes[]} Edit */

/** @type {Edit} */
function typeInLines(lines, random) {
  return Array.from({ length: 1 + random.below(3) }, () => {
    const [i, text] = [random.below(lines.length), random.phrase(WORDS)];
    const column = random.pick([0, lines[i].text.length]);
    const at = shown(lines.slice(0, i)).length + column;
    lines[i].text = lines[i].text.slice(0, column) + text + lines[i].text.slice(column);
    return { from: at, to: at, text };
  });
}

/** @type {Edit} */
function addLine(lines, random) {
  const [above, text] = [random.below(lines.length - 1), random.pick(["", random.phrase(WORDS)])];
  const at = shown(lines.slice(0, above + 1)).length;
  lines.splice(above + 1, 0, { text, ending: lines[above].ending });
  return [{ from: at, to: at, text: `${text}\n` }];
}

/** @type {Edit} */
function deleteLine(lines, random) {
  const i = random.below(lines.length - 1);
  const from = shown(lines.slice(0, i)).length;
  return [{ from, to: from + shown(lines.splice(i, 1)).length, text: "" }];
}
