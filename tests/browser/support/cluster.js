// A cluster of three members on this machine, run by `quorate cluster`.

import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { run } from "./program.js";

const START_ATTEMPTS = 3;

export class Cluster {
  /**
   * Starts a cluster. The ports are random, so they may be taken, and it tries again.
   * @param {string[]} options Options of `quorate cluster start`.
   */
  static async start(...options) {
    for (let attempt = 1; ; attempt++) {
      const cluster = new Cluster(await mkdtemp(join(tmpdir(), "quorate-")), 20_000 + Math.floor(Math.random() * 9000));
      try {
        await cluster.control("start", "--base-port", String(cluster.basePort), ...options);
        return cluster;
      } catch (error) {
        await cluster.remove();
        if (attempt === START_ATTEMPTS) throw error;
      }
    }
  }

  /**
   * @param {string} dir
   * @param {number} basePort
   */
  constructor(dir, basePort) {
    this.dir = dir;
    this.basePort = basePort;
    /** The client options that reach the cluster. */
    this.options = ["--endpoints", [1, 2, 3].map((id) => this.address(id)).join(), "--timeout", "30s"];
  }

  /** @param {number} id */
  address(id) {
    return `127.0.0.1:${this.basePort + id}`;
  }

  /**
   * Runs a subcommand of `quorate cluster`, such as `kill 2`.
   * @param {string[]} args
   */
  control(...args) {
    return run(["cluster", ...args, "--dir", this.dir]);
  }

  /**
   * Runs a client command, and returns its output.
   * @param {string[]} args
   * @param {string | Buffer} [input]
   */
  client(args, input) {
    return run([...this.options, ...args], input);
  }

  /**
   * Calls etcd's JSON gateway, which accepts any bytes as a key.
   * @param {string} path
   * @param {unknown} body
   */
  async gateway(path, body) {
    const response = await fetch(`http://${this.address(1)}/v3/${path}`, { method: "POST", body: JSON.stringify(body) });
    if (!response.ok) throw new Error(await response.text());
    return response.json();
  }

  /**
   * Writes pairs, a hundred in each revision.
   * @param {[key: string | Buffer, value: string | Buffer, lease?: string][]} pairs
   */
  async put(...pairs) {
    const base64 = (/** @type {string | Buffer} */ bytes) => Buffer.from(bytes).toString("base64");
    const puts = pairs.map(([key, value, lease]) => ({ requestPut: { key: base64(key), value: base64(value), lease } }));
    while (puts.length > 0) await this.gateway("kv/txn", { success: puts.splice(0, 100) });
  }

  async remove() {
    // This fails if the cluster never started.
    await this.control("stop").catch(() => {});
    await rm(this.dir, { recursive: true, force: true });
  }
}
