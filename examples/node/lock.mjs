// Holds a lock over Quorate's HTTP API. It is an example to copy: see docs/http.md.

import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";

import { Client } from "./client.mjs";

/** @import { Answer } from "./client.mjs" */

/** The lock is no longer held. */
export class LockLost extends Error {}

/** Returns a function that tells the milliseconds since now. Only the wall clock counts a suspension. */
function stopwatch() {
  const [steady, wall] = [performance.now(), Date.now()];
  return () => Math.max(performance.now() - steady, Date.now() - wall);
}

/**
 * Waits for a lock. The requests are short, so that a paused member is noticed. Their id keeps the place in the queue,
 * and finds a grant whose answer was lost.
 * @param {Client} client @param {string} name
 */
export async function acquire(client, name, { ttlMs = 10_000, waitMs = Infinity } = {}) {
  const [path, id, waited] = [`locks/${encodeURIComponent(name)}`, randomUUID(), stopwatch()];
  for (;;) {
    const sinceSent = stopwatch();
    const answer = await client.call("POST", path, { id, ttl_ms: ttlMs, wait_ms: Math.ceil(ttlMs / 5) }, ttlMs * 0.4);
    if (answer.status === 200) return new Lock(client, ttlMs, sinceSent, answer);
    if ([400, 401, 403, 404, 405, 413].includes(answer.status) || waited() >= waitMs) {
      await client.call("DELETE", `${path}?id=${id}`, null, ttlMs / 5); // If this fails, the place expires.
      throw new Error(`${name} was not acquired: ${answer.error?.message}`);
    }
    await sleep(Math.max(0, ttlMs / 20 - sinceSent()));
  }
}

/** Renews itself until it is released or lost. Work that blocks the event loop also blocks the renewals. */
export class Lock {
  #end = new AbortController();
  #leftMs = () => 0;
  /** Aborts when the lock ends. */
  signal = this.#end.signal;

  /** @param {Client} client @param {number} ttlMs @param {() => number} sinceSent @param {Answer} answer */
  constructor(client, ttlMs, sinceSent, answer) {
    this.client = client;
    this.ttlMs = ttlMs;
    this.grant = answer.grant;
    /** The fencing token, for other systems. */
    this.token = answer.fencing_token;
    this.#trust(sinceSent, answer);
    this.#watchClock();
    this.#keepRenewing();
  }

  /** Reads the clock, because a timer fires too late after a pause. */
  get held() {
    if (this.#leftMs() <= 0) this.#end.abort(new LockLost("the lock was not renewed in time"));
    return !this.signal.aborted;
  }

  /**
   * Writes only if the cluster confirms the lock. After an error other than LockLost, the outcome may be unknown.
   * @param {string} key @param {string} value
   */
  async put(key, value) {
    const body = { value, guard: this.grant };
    const { status, error } = await this.client.call("PUT", `kv/${encodeURIComponent(key)}`, body, this.ttlMs / 2);
    if (status === 409) this.#end.abort(new LockLost(error?.message));
    if (status !== 200) throw status === 409 ? this.signal.reason : new Error(error?.message);
  }

  /** Gives up the lock. If no member answers, the lock expires. */
  async release() {
    this.#end.abort(new LockLost("the lock was released"));
    for (let attempt = 0; attempt < this.client.endpoints.length; attempt++) {
      const { status } = await this.client.call("POST", "release", { grant: this.grant }, this.ttlMs / 5);
      if (status === 200 || status === 409) return;
    }
  }

  /**
   * Counts the lock's time from before the request was sent, because the answer may have been delayed.
   * @param {() => number} sinceSent @param {Answer} answer
   */
  #trust(sinceSent, { valid_ms = 0 }) {
    if (valid_ms - sinceSent() > this.#leftMs()) this.#leftMs = () => valid_ms - sinceSent();
  }

  #watchClock() {
    if (this.held) setTimeout(() => this.#watchClock(), this.#leftMs()).unref();
  }

  /** Asks the members in turn, without waiting for their answers, so a paused member delays nothing. */
  async #keepRenewing() {
    for (let turn = 0; this.held; turn++) {
      this.#renewAt(turn % this.client.endpoints.length);
      await sleep(this.ttlMs / 8, null, { ref: false });
    }
  }

  /** @param {number} index */
  async #renewAt(index) {
    const [member, sinceSent] = [new Client(this.client.endpoints[index]), stopwatch()];
    const answer = await member.call("POST", "renew", { grant: this.grant }, this.ttlMs);
    if (answer.status === 409) this.#end.abort(new LockLost(answer.error?.message));
    if (answer.status !== 200) return;
    this.#trust(sinceSent, answer);
    this.client.current = index;
  }
}
