// Calls Quorate's HTTP API. It is an example to copy: see docs/http.md.

import { request } from "node:http";
import { json } from "node:stream/consumers";

/**
 * The fields of all answers that this example reads. `status` is 0 if no answer arrived.
 * @typedef {{status: number, error?: {message: string}, kvs?: {value: string}[],
 *   grant?: string, valid_ms?: number, fencing_token?: number | string}} Answer
 */

/** Sends its requests to one member, and moves to the next when that one fails. */
export class Client {
  /** The index of the member to call, modulo their number. */
  current = 0;

  constructor(endpoints = process.env.QUORATE_ENDPOINTS || "127.0.0.1:7401") {
    this.endpoints = endpoints.split(",");
  }

  /**
   * Makes one attempt, because a second could apply a write twice.
   * @param {string} method @param {string} path @param {object | null} body @param {number} timeoutMs
   * @returns {Promise<Answer>}
   */
  async call(method, path, body, timeoutMs) {
    const current = this.current;
    const url = `http://${this.endpoints[current % this.endpoints.length]}/v1/${path}`;
    const signal = AbortSignal.timeout(Math.ceil(timeoutMs));
    // `fetch` works too, but its first calls take much more CPU time.
    const answer = await new Promise((resolve, reject) => {
      request(url, { method, signal }, resolve).on("error", reject).end(body ? JSON.stringify(body) : undefined);
    })
      .then(async (response) => Object.assign({ status: response.statusCode }, await json(response)))
      .catch((error) => ({ status: 0, error: error.cause ?? error }));
    // Calls that fail together move on by only one member.
    if ((answer.status === 0 || answer.status >= 429) && this.current === current) this.current++;
    return answer;
  }
}
