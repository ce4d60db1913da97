// Runs the program `quorate`.

import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

/** The root of the repository, with a trailing slash. */
export const ROOT = fileURLToPath(new URL("../../../", import.meta.url));

const PROGRAM = process.env.QUORATE_BIN ?? `${ROOT}target/debug/quorate`;
/** Without the user's variables, which could point the tests at a real cluster. */
const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("QUORATE_")));

/**
 * Runs a command to its end, and returns its output. Rejects unless the exit code is 0.
 * @param {string[]} args
 * @param {string | Buffer} [input]
 */
export async function run(args, input = "") {
  const running = promisify(execFile)(PROGRAM, args, { env, maxBuffer: 64 << 20 });
  // A command that reads no input may have exited already.
  running.child.stdin?.on("error", () => {}).end(input);
  return (await running).stdout;
}

/** A command that runs until it is stopped. */
export class Process {
  /** What the command has printed so far, on both of its outputs. */
  output = "";

  /** @param {string[]} args */
  constructor(args) {
    this.child = spawn(PROGRAM, args, { env, stdio: ["ignore", "pipe", "pipe"] });
    this.exited = once(this.child, "exit");
    for (const stream of [this.child.stdout, this.child.stderr]) stream.on("data", (text) => (this.output += text));
  }

  /**
   * Waits until the output matches, and returns the match. Rejects if the command exits first.
   * @param {RegExp} pattern
   */
  async printed(pattern) {
    for (;;) {
      const match = this.output.match(pattern);
      if (match) return match[0];
      if (this.child.exitCode !== null || this.child.signalCode) throw new Error(`the command exited: ${this.output}`);
      await new Promise((resolve) => setTimeout(resolve, 20));
    }
  }

  /** Waits for the URL of the page. */
  url() {
    return this.printed(/http:\/\/\S+token=[0-9a-f]{32}/);
  }

  /**
   * Sends a signal, and returns the exit code.
   * @param {NodeJS.Signals} [signal]
   * @returns {Promise<number | null>}
   */
  async stop(signal = "SIGINT") {
    this.child.kill(signal);
    return (await this.exited)[0];
  }
}
