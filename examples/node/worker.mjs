// Writes a report under a lock, and stops if the lock is lost. Start two to see them take turns.

import { setTimeout as sleep } from "node:timers/promises";

import { Client } from "./client.mjs";
import { acquire } from "./lock.mjs";

const lock = await acquire(new Client(), "locks/report", { waitMs: 60_000 });
try {
  for (const page of ["1", "2", "3"]) {
    await sleep(1000, null, { signal: lock.signal }); // the work
    await lock.put("report/page", page);
    console.log(`wrote page ${page} with token ${lock.token}`);
  }
} finally {
  await lock.release();
}
