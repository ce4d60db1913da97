//! Loads many keys in transactions of 100 puts and prints the rate: `bulk ENDPOINTS COUNT
//! [VALUE_BYTES]`.
//!
//! The keys are `bulk/00000000`, `bulk/00000001` and so on. An interrupted load can be rerun, because
//! existing keys are overwritten. `scripts/bench/million.sh` uses this program.

use std::{
    env,
    error::Error,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use quorate::{Client, ClientBuilder, Op};
use tokio::task::JoinSet;

const PUTS_PER_TXN: u64 = 100;
/// The number of concurrent transactions.
const WRITERS: u64 = 32;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<_> = env::args().skip(1).collect();
    let [endpoints, count, rest @ ..] = arguments.as_slice() else {
        return Err("usage: bulk ENDPOINTS COUNT [VALUE_BYTES]".into());
    };
    let count: u64 = count.parse()?;
    let value_bytes = rest.first().map_or(Ok(256), |text| text.parse())?;
    let client = ClientBuilder::new(endpoints.split(',')).sessions(false).build()?;
    let next = Arc::new(AtomicU64::new(0));
    let start = Instant::now();
    let mut writers = JoinSet::new();
    for _ in 0..WRITERS {
        writers.spawn(write(client.clone(), next.clone(), count, value_bytes));
    }
    tokio::spawn(report_progress(next.clone(), count));
    while let Some(done) = writers.join_next().await {
        done?.map_err(|error| format!("the load stopped: {error}"))?;
    }
    let seconds = start.elapsed().as_secs_f64();
    println!("{count} keys of {value_bytes} bytes in {seconds:.1} s, {:.0} keys/s", count as f64 / seconds);
    Ok(())
}

/// Writes batches of keys, numbered by the shared counter `next`, until the counter reaches `count`.
async fn write(
    client: Client,
    next: Arc<AtomicU64>,
    count: u64,
    value_bytes: usize,
) -> Result<(), quorate::Error> {
    loop {
        let first = next.fetch_add(PUTS_PER_TXN, Ordering::Relaxed);
        if first >= count {
            return Ok(());
        }
        let mut txn = client.txn().timeout(Duration::from_secs(30));
        for number in first..count.min(first + PUTS_PER_TXN) {
            txn = txn.then(Op::put(format!("bulk/{number:08}"), format!("{number:0value_bytes$}")));
        }
        txn.await?;
    }
}

/// Prints the progress every five seconds.
async fn report_progress(next: Arc<AtomicU64>, count: u64) {
    loop {
        tokio::time::sleep(Duration::from_secs(5)).await;
        eprintln!("{} of {count} keys", next.load(Ordering::Relaxed).min(count));
    }
}
