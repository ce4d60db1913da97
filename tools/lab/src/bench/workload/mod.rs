//! The clients. Each waits until an operation is due, runs it, and records the result.
//!
//! Clients that interact or share a stream have their own modules: [`lock`], [`watch`] and
//! [`pipeline`].

mod lock;
mod pipeline;
mod watch;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use tokio::time::sleep;

pub(super) use self::watch::Watches;
use super::{
    BenchError,
    connection::{Connection, ErrorKind},
    keys::{Keys, Random},
    options::{Options, Workload},
    pace::{Pace, Window},
    recorder::Recorder,
    threads::Threads,
};

/// One in this many operations of the mixed workload is a put.
const OPERATIONS_PER_MIXED_PUT: u64 = 10;

/// The TTL of granted leases. It is longer than a typical run, so that no lease expires during the
/// run.
const LEASE_TTL: Duration = Duration::from_secs(120);

/// The state that all clients of a run share.
pub(super) struct Shared {
    pub options: Options,
    pub window: Window,
    pub pace: Pace,
    pub recorder: Recorder,
    keys: Keys,
    /// The number of the next key to bulk-load.
    next_key: AtomicU64,
    locks: Vec<lock::Lock>,
}

impl Shared {
    /// Creates the state of a run that starts now.
    pub fn start_now(options: Options, keys: Keys) -> Shared {
        let window = Window::start_now(options.load.warmup, options.load.duration);
        Shared {
            window,
            pace: Pace::new(window, options.load.rate),
            recorder: Recorder::new(window, options.load.clients as usize),
            keys,
            locks: lock::Lock::several(options.data.locks),
            options,
            next_key: AtomicU64::new(0),
        }
    }

    /// Decides whether the next operation of a single-key workload is a read.
    fn is_get(&self, random: &mut Random) -> bool {
        match self.options.workload {
            Workload::Get => true,
            Workload::Mixed => random.below(OPERATIONS_PER_MIXED_PUT) > 0,
            _ => false,
        }
    }

    /// Records an operation that has just completed, and backs off if it failed.
    async fn record(&self, client: usize, start: Instant, result: Result<(), ErrorKind>) {
        self.recorder.record(client, start, result);
        if let Err(error) = result {
            sleep(error.pause()).await;
        }
    }
}

/// Opens the watches for the `watch` workload before timing starts.
///
/// # Errors
/// Fails if a watch cannot be opened.
pub(super) async fn open_watches(
    options: &Options,
    connections: &[Connection],
    threads: &Threads,
) -> Result<Watches, BenchError> {
    match options.workload {
        Workload::Watch => watch::open(options, connections, threads).await,
        _ => Ok(Watches::default()),
    }
}

/// Starts all clients, distributed evenly over the connections. They stop at the end of the run.
pub(super) fn start(
    shared: &Arc<Shared>,
    connections: &[Connection],
    watches: Watches,
    threads: &mut Threads,
) {
    let clients = shared.options.load.clients as usize;
    if shared.options.workload == Workload::Watch {
        return watch::start(shared, connections, watches, threads);
    }
    let connectors: Vec<_> = connections.iter().filter_map(Connection::pipeline_connector).collect();
    if shared.options.is_pipelined() && !connectors.is_empty() {
        let streams = connectors.len();
        for (number, connector) in connectors.into_iter().enumerate() {
            let slots = clients / streams + usize::from(number < clients % streams);
            threads.spawn(number, pipeline::run(shared.clone(), connector, number, slots));
        }
        return;
    }
    for (number, connection) in connections.iter().cycle().take(clients).enumerate() {
        let (shared, connection, thread) = (shared.clone(), connection.clone(), number % connections.len());
        match shared.options.workload {
            Workload::Lock => threads.spawn(thread, lock::run(shared, connection, number)),
            Workload::Renew => threads.spawn(thread, renew(shared, connection, number)),
            _ => threads.spawn(thread, run(shared, connection, number)),
        };
    }
}

/// Runs a client whose operations do not depend on other clients.
async fn run(shared: Arc<Shared>, mut connection: Connection, number: usize) {
    let mut random = random(number);
    while let Some(start) = shared.pace.next_start().await {
        let result = operate(&shared, &mut connection, &mut random).await;
        shared.record(number, start, result).await;
    }
}

/// Runs a client that renews its own lease. The grant counts only if it fails.
async fn renew(shared: Arc<Shared>, mut connection: Connection, number: usize) {
    let lease = loop {
        let start = Instant::now();
        if start >= shared.window.end {
            return;
        }

        match connection.grant(LEASE_TTL).await {
            Ok(lease) => break lease,
            Err(error) => shared.record(number, start, Err(error)).await,
        }
    };

    while let Some(start) = shared.pace.next_start().await {
        let result = connection.renew(lease).await;
        shared.record(number, start, result).await;
    }
}

async fn operate(shared: &Shared, connection: &mut Connection, random: &mut Random) -> Result<(), ErrorKind> {
    let (keys, data) = (&shared.keys, &shared.options.data);
    match shared.options.workload {
        _ if shared.is_get(random) => connection.get(keys.draw_key(random)).await,
        Workload::Txn => connection.put_existing(keys.draw_key(random), keys.draw_value(random)).await,
        Workload::Bulk => {
            let first = shared.next_key.fetch_add(data.batch_puts(), Ordering::Relaxed);
            connection.put_batch(keys.batch(first, data.batch_puts(), random)).await
        }
        Workload::Scan => connection.scan(keys.all(), data.keys).await,
        Workload::Lease => connection.grant(LEASE_TTL).await.map(drop),
        _ => connection.put(keys.draw_key(random), keys.draw_value(random)).await,
    }
}

/// Creates a random number generator seeded with the client's number.
fn random(client: usize) -> Random {
    Random::new((client as u64 + 1).wrapping_mul(0xd134_2543_de82_ef95))
}
