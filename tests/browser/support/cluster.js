// A cluster on this machine.

import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { Process, run } from "./program.js";

const START_ATTEMPTS = 3;

export class Cluster {
  /** @type {Process | undefined} The member of a cluster that has only one. */
  member;

  /** Starts a single member, which no election can interrupt, however busy the machine is. */
  static ofOne() {
    return Cluster.onFreePorts(1, async (cluster) => {
      const addresses = ["--id", "1", "--member", `1=${cluster.address(101)},${cluster.address(1)}`];
      cluster.member = new Process(["serve", "--data-dir", `${cluster.dir}/data`, ...addresses]);
      await cluster.member.printed(/ready member=/);
    });
  }

  /** @param {string[]} options Options of `quorate cluster start`. */
  static ofThree(...options) {
    return Cluster.onFreePorts(3, (cluster) => cluster.control("start", "--base-port", String(cluster.basePort), ...options));
  }

  /**
   * The ports are random, so they may be taken, and this tries again.
   * @param {number} size
   * @param {(cluster: Cluster) => Promise<unknown>} start
   */
  static async onFreePorts(size, start) {
    for (let attempt = 1; ; attempt++) {
      const cluster = new Cluster(size, await mkdtemp(join(tmpdir(), "quorate-")));
      try {
        await start(cluster);
        return cluster;
      } catch (error) {
        await cluster.remove();
        if (attempt === START_ATTEMPTS) throw error;
      }
    }
  }

  /**
   * @param {number} size
   * @param {string} dir
   */
  constructor(size, dir) {
    this.dir = dir;
    this.basePort = 20_000 + Math.floor(Math.random() * 9000);
    const endpoints = Array.from({ length: size }, (_, i) => this.address(i + 1));
    /** The client options that reach the cluster. */
    this.options = ["--endpoints", endpoints.join(), "--timeout", "30s"];
  }

  /** The client options that reach a cluster which was started with `--tls`. */
  get tls() {
    const file = (/** @type {string} */ name) => `${this.dir}/certs/${name}.pem`;
    return ["--tls-ca", file("ca"), "--tls-cert", file("admin"), "--tls-key", file("admin-key")];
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

  /**
   * Returns the bytes of a key's value.
   * @param {string} key
   */
  async value(key) {
    const { kvs } = await this.gateway("kv/range", { key: Buffer.from(key).toString("base64") });
    return Buffer.from(kvs[0].value ?? "", "base64");
  }

  /** Returns the newest revision. */
  async revision() {
    return Number((await this.gateway("kv/range", { key: btoa("any") })).header.revision);
  }

  /** Discards all history. */
  async compact() {
    await this.put(["compaction", ""]);
    await this.client(["compact", String(await this.revision())]);
  }

  async remove() {
    // This fails if the cluster never started.
    await (this.member?.stop("SIGKILL") ?? this.control("stop").catch(() => {}));
    await rm(this.dir, { recursive: true, force: true });
  }
}
