// Calls the API of the program that serves this page.

/** @typedef {number | string} U64 An integer. Above 2^53 it is a string of digits, which keeps it exact. */
/** @typedef {Record<string, string | number | boolean | null | undefined>} Query */

const token = new URLSearchParams(location.search).get("token") ?? "";
const RECONNECT_MS = 1000;
/** A browser opens only six connections to a server, and all its pages share them. Streams must leave some for calls. */
const STREAMS_MAX = 4;
const CROWDED = `This page is waiting, because ${STREAMS_MAX} other windows show live changes. Close one of them.`;
const GONE = "The program that serves this page does not answer. If you restarted it, open the new URL that it printed.";
const TOO_LONG = "the key or name is too long for this page; use the command line";

/** A failed call. */
export class Problem extends Error {
  /**
   * @param {string} message
   * @param {number} status The HTTP status, or 0 if no answer arrived.
   * @param {boolean} maybeCommitted True for a write that may have been applied.
   */
  constructor(message, status, maybeCommitted) {
    super(message);
    this.status = status;
    this.maybeCommitted = maybeCommitted;
  }
}

/**
 * Returns the URL of a route, with the token.
 * @param {string} path The route after `/api`, such as `/members`.
 * @param {Query} [query]
 */
export function url(path, query = {}) {
  return `/api${path}?${parameters({ token, ...query })}`;
}

/**
 * Encodes a query, leaving out null and undefined.
 * @param {Query} query
 */
export function parameters(query) {
  const given = Object.entries(query).filter(([, value]) => value !== null && value !== undefined);
  return new URLSearchParams(given.map(([name, value]) => [name, String(value)])).toString();
}

/**
 * Reads JSON. Rejects with a {@link Problem}, or with the signal's reason.
 * @param {string} path
 * @param {Query} [query]
 * @param {AbortSignal} [signal]
 */
export function get(path, query = {}, signal) {
  return call(url(path, query), { signal });
}

/**
 * Sends JSON, and returns the JSON of the answer, or null if it is empty. Rejects with a {@link Problem}.
 * @param {string} path
 * @param {unknown} [body]
 */
export function post(path, body = {}) {
  return call(url(path), { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(body) });
}

/**
 * Passes the JSON of each server-sent event to `receive`, until the signal aborts. A broken stream is reopened, and a
 * hidden page closes its stream until it is shown again.
 * @param {string} path
 * @param {(event: any) => void} receive
 * @param {AbortSignal} signal
 * @param {object} [options]
 * @param {() => Query} [options.query] Called for each connection, so that a stream can resume.
 * @param {() => void} [options.onClose] Called when a connection has ended.
 */
export function subscribe(path, receive, signal, { query = () => ({}), onClose } = {}) {
  whileVisible(signal, async (visible) => {
    const listen = async () => {
      const source = new EventSource(url(path, query()));
      source.onopen = () => showOffline("");
      source.onmessage = (message) => receive(JSON.parse(message.data));
      await until(visible, (done) => (source.onerror = done));
      source.close();
      onClose?.();
    };

    while (!visible.aborted) {
      // An event source does not reveal why it failed. The call does, and shows it.
      if (await withStreamPermit(listen)) await get("/tabs", {}, visible).catch(() => {});
      else showOffline(CROWDED);
      await pause(RECONNECT_MS, visible);
    }
  });
}

/**
 * Calls `start` whenever the page comes into view, with a signal that aborts when it is hidden.
 * @param {AbortSignal} signal
 * @param {(visible: AbortSignal) => unknown} start
 */
function whileVisible(signal, start) {
  let showing = new AbortController();
  const follow = () => {
    showing.abort();
    showing = new AbortController();
    if (!document.hidden) start(AbortSignal.any([signal, showing.signal]));
  };
  document.addEventListener("visibilitychange", follow, { signal });
  follow();
}

/**
 * Runs `work` with one of the permits that all pages of this program share. Returns false if none is free.
 * @param {() => Promise<void>} work
 */
async function withStreamPermit(work) {
  const run = () => work().then(() => true);
  // Without TLS, a browser has locks only for a page on loopback.
  if (!navigator.locks) return run();

  for (let permit = 0; permit < STREAMS_MAX; permit++) {
    if (await navigator.locks.request(`stream ${permit}`, { ifAvailable: true }, (lock) => lock && run())) return true;
  }
  return false;
}

/**
 * Waits for a time, or until the signal aborts.
 * @param {number} ms
 * @param {AbortSignal} signal
 */
export function pause(ms, signal) {
  return until(signal, (done) => setTimeout(done, ms));
}

/**
 * Waits until `start` calls its argument, or the signal aborts. Leaves no listener on the signal.
 * @param {AbortSignal} signal
 * @param {(done: () => void) => unknown} start
 * @returns {Promise<void>}
 */
function until(signal, start) {
  return new Promise((resolve) => {
    const done = () => {
      signal.removeEventListener("abort", done);
      resolve();
    };
    signal.addEventListener("abort", done);
    if (signal.aborted) done();
    else start(done);
  });
}

/**
 * @param {string} address
 * @param {RequestInit} request
 * @returns {Promise<any>}
 */
async function call(address, request) {
  let response, text;
  try {
    response = await fetch(address, request);
    text = await response.text();
  } catch {
    request.signal?.throwIfAborted();
    showOffline(GONE);
    throw new Problem(GONE, 0, request.method === "POST");
  }
  const body = response.headers.get("content-type") === "application/json" ? JSON.parse(text) : null;
  showOffline(response.status === 401 ? "This URL has no valid token. Open the URL that the command printed." : "");
  if (response.ok) return body;
  if (response.status === 414) throw new Problem(TOO_LONG, 414, false);

  // A proxy that gives up on a write does not know what became of it.
  const maybeCommitted = body ? (body.maybe_committed ?? false) : request.method === "POST" && response.status >= 500;
  throw new Problem(body?.message ?? text.replace(/^Failed to deserialize.*?: /, ""), response.status, maybeCommitted);
}

/**
 * Shows why the page is cut off from its program. An empty reason hides the notice.
 * @param {string} reason
 */
function showOffline(reason) {
  const notice = document.getElementById("offline");
  if (notice && notice.textContent !== reason) Object.assign(notice, { textContent: reason, hidden: !reason });
}
