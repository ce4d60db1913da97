// Reads that recover by themselves.

import { Problem, get, pause } from "../lib/api.js";
import { failure, refresh } from "./parts.js";

/** @typedef {import("../lib/api.js").Query} Query */

const INTERVAL_MS = 1000;

/**
 * Reads a route, and tries again for as long as the cluster is out of reach. Meanwhile `notices` says why.
 * Returns undefined if the request is refused, or if the signal aborts.
 * @param {string} path
 * @param {Query} query
 * @param {{notices: HTMLElement, signal: AbortSignal, remedy?: () => import("../lib/dom.js").Child}} context
 */
export async function read(path, query, { notices, signal, remedy }) {
  while (!signal.aborted) {
    try {
      const answer = await get(path, query, signal);
      refresh(notices);
      return signal.aborted ? undefined : answer;
    } catch (error) {
      if (signal.aborted) break;
      if (!(error instanceof Problem)) throw error;
      refresh(notices, failure(error, remedy?.()));
      if (error.status >= 400 && error.status < 500) break;
    }
    await pause(INTERVAL_MS, signal);
  }
  return undefined;
}

/**
 * Reads a route every second, unless the page is hidden, and passes each answer to `show`.
 * @param {string} path
 * @param {Query} query
 * @param {{notices: HTMLElement, signal: AbortSignal}} context
 * @param {(answer: any) => void} show
 */
export async function poll(path, query, context, show) {
  for (let answer; (answer = await read(path, query, context)) !== undefined; ) {
    show(answer);
    do await pause(INTERVAL_MS, context.signal);
    while (document.hidden && !context.signal.aborted);
  }
}
