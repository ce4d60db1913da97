// Lets `quorate torture --client` test the example.
//
// Pass `--client 'node examples/node/torture.mjs'`.

import { createInterface } from "node:readline";

import { Client } from "./client.mjs";
import { LockLost, acquire } from "./lock.mjs";

const client = new Client();
/** @type {import("./lock.mjs").Lock} */
let lock;

/** @param {string} method @param {string} key @param {object | null} body */
async function onKey(method, key, body) {
  const answer = await client.call(method, `kv/${encodeURIComponent(key)}`, body, 1000);
  if (![200, 404, 412].includes(answer.status)) throw new Error(answer.error?.message);
  return answer;
}

/** @param {Record<"f" | "key" | "value" | "old" | "new" | "lock", string> & Record<"ttl" | "wait", number>} request */
async function run({ f, key, value, ...request }) {
  switch (f) {
    case "read":
      return { value: (await onKey("GET", key, null)).kvs?.[0]?.value ?? null };
    case "write":
      return onKey("PUT", key, { value }).then(() => ({}));
    case "cas":
      return { swapped: (await onKey("PUT", key, { value: request.new, if_value: request.old })).status === 200 };
    case "acquire":
      lock = await acquire(client, request.lock, { ttlMs: request.ttl * 1000, waitMs: request.wait * 1000 });
      return { token: lock.token };
    case "held":
      return { held: lock.held };
    case "guarded":
      return lock.put(key, value).then(() => ({ done: true }));
    case "release":
      await lock.release();
  }
  return {};
}

for await (const line of createInterface({ input: process.stdin })) {
  const request = JSON.parse(line);
  const answer = await run(request).catch((error) =>
    error instanceof LockLost ? { done: false } : { outcome: "info", error: error.message },
  );
  console.log(JSON.stringify({ id: request.id, outcome: "ok", ...answer }));
}
