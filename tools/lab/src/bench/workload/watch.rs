//! One client puts a key that all clients watch. Measures the time from the put to each event.
//!
//! The value starts with the scheduled time of the put, so each watcher can compute the latency. In
//! a closed loop, the next put waits until all watchers have received the previous one.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::{BufMut, Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt, stream};
use tokio::{
    sync::Semaphore,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{Shared, random};
use crate::bench::{
    BenchError,
    connection::{Connection, ErrorKind, FAILURE_PAUSE, Values},
    keys::Random,
    options::Options,
    threads::Threads,
};

const KEY: Bytes = Bytes::from_static(b"bench/watched");
/// The number of watches that are opened concurrently.
const OPEN_CONCURRENCY: usize = 64;
/// How often the [`Putter`] polls for outstanding events at the end of an open-loop run.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// An open watch for each client.
#[derive(Default)]
pub(in crate::bench) struct Watches(Vec<(Connection, Values)>);

/// Opens a watch for each client.
///
/// # Errors
/// Fails if a watch cannot be opened.
pub(super) async fn open(
    options: &Options,
    connections: &[Connection],
    threads: &Threads,
) -> Result<Watches, BenchError> {
    let clients = connections.iter().enumerate().cycle().take(options.load.clients as usize);
    let limit = options.load.timeout;
    let open = |(number, connection): (usize, &Connection)| {
        let mut connection = connection.clone();
        threads.run_on(number, async move {
            let values = connection.watch(KEY, limit).await?;
            Ok::<_, BenchError>((connection, values))
        })
    };
    let opened = stream::iter(clients).map(open).buffered(OPEN_CONCURRENCY);
    Ok(Watches(opened.map(|opened| opened?).try_collect().await?))
}

/// Starts a watcher for each client, and one putter.
pub(super) fn start(
    shared: &Arc<Shared>,
    connections: &[Connection],
    watches: Watches,
    threads: &mut Threads,
) {
    let (received, stop) = (Arc::new(Semaphore::new(0)), CancellationToken::new());
    for (number, (connection, values)) in watches.0.into_iter().enumerate() {
        let watcher = Watcher { shared: shared.clone(), received: received.clone(), connection, number };
        let stop = stop.clone();
        threads.spawn(number % connections.len(), async move {
            stop.run_until_cancelled_owned(watcher.run(values)).await.unwrap_or(())
        });
    }
    if let Some(connection) = connections.first() {
        let putter = Putter { shared: shared.clone(), received, connection: connection.clone() };
        threads.spawn(0, async move {
            putter.run().await;
            stop.cancel();
        });
    }
}

struct Watcher {
    shared: Arc<Shared>,
    /// Counts received events: each watcher adds one permit per event.
    received: Arc<Semaphore>,
    connection: Connection,
    number: usize,
}

impl Watcher {
    /// Records events, and reopens the watch when its stream closes.
    async fn run(mut self, mut values: Values) {
        loop {
            while let Some(value) = values.next().await {
                self.record(&value);
            }

            values = loop {
                sleep(FAILURE_PAUSE).await;
                match self.connection.watch(KEY, self.shared.options.load.timeout).await {
                    Ok(values) => break values,
                    Err(error) => self.shared.record(self.number, Instant::now(), Err(error.into())).await,
                }
            };
        }
    }

    fn record(&self, value: &[u8]) {
        if let Some(nanos) = value.first_chunk().copied().map(u64::from_be_bytes) {
            let start = self.shared.window.start + Duration::from_nanos(nanos);
            self.shared.recorder.record(self.number, start, Ok(()));
        }
        self.received.add_permits(1);
    }
}

struct Putter {
    shared: Arc<Shared>,
    received: Arc<Semaphore>,
    connection: Connection,
}

impl Putter {
    async fn run(mut self) {
        let watchers = self.shared.options.load.clients;
        let is_open_loop = self.shared.options.load.rate.is_some();
        let (mut random, mut expected) = (random(0), 0);
        while let Some(start) = self.shared.pace.next_start().await {
            if !is_open_loop {
                // Drop late events from an earlier put, so that they do not count towards this one.
                self.received.forget_permits(self.received.available_permits());
            }
            let value = self.value(start, &mut random);
            match self.connection.put(KEY, value).await {
                Ok(()) if is_open_loop => expected += u64::from(watchers),
                Ok(()) => self.wait_received(start, watchers).await,
                Err(error) => self.shared.record(0, start, Err(error)).await,
            }
        }
        let deadline = Instant::now() + self.shared.options.load.timeout;
        while (self.received.available_permits() as u64) < expected && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until all watchers have received the put that started at `start`.
    async fn wait_received(&self, start: Instant, watchers: u32) {
        match timeout(self.shared.options.load.timeout, self.received.acquire_many(watchers)).await {
            Ok(Ok(received)) => received.forget(),
            _ => self.shared.record(0, start, Err(ErrorKind::new("deadline"))).await,
        }
    }

    /// Returns a value of the configured size that starts with the time of the put, in nanoseconds
    /// since the start of the run.
    fn value(&self, start: Instant, random: &mut Random) -> Bytes {
        let padding = self.shared.keys.draw_value(random);
        let mut value = BytesMut::with_capacity(padding.len().max(8));
        value.put_u64((start - self.shared.window.start).as_nanos() as u64);
        value.extend_from_slice(padding.get(8..).unwrap_or_default());
        value.freeze()
    }
}
