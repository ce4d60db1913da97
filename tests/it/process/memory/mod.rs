//! Members whose memory is nearly used up, or just large enough by the manual.

mod budgets;
mod charges;
mod crowds;
mod fill;
mod large_writes;
mod lasting;
mod sizing;
mod small;
mod watchers;

use quorate::{CallOptions, Client, KeyRange, LeaseId, Op, Put};

use crate::support::SOON;

const PREFIX: &str = "data/";

/// Returns a key below [`PREFIX`] that has this length.
fn key(number: usize, bytes: usize) -> String {
    format!("{PREFIX}{number:0width$}", width = bytes - PREFIX.len())
}

fn patiently() -> CallOptions {
    CallOptions { timeout: Some(2 * SOON), ..CallOptions::default() }
}

async fn load(client: &Client, count: usize, key_bytes: usize, lease: LeaseId) {
    let put = |number| {
        Op::Put(Put { key: key(number, key_bytes).into(), value: "v".into(), lease, prev_kv: false })
    };
    for first in (0..count).step_by(128) {
        let numbers = first..count.min(first + 128);
        numbers.fold(client.txn(), |txn, number| txn.then(put(number))).timeout(SOON).await.unwrap();
    }
}

async fn count(client: &Client) -> usize {
    client.range(KeyRange::prefix(PREFIX)).limit(1).timeout(SOON).await.unwrap().result.count as usize
}
