//! Makes each kind of call every 50 ms, and reports the slowest call and the numbers of calls.
//!
//! `callers client TIMEOUT_SECONDS ENDPOINT,…` gives each kind of call one client for each endpoint, which is first in its
//! list. `callers member DIR PEER_ADDRESS CLIENT_ADDRESS PEER,…` embeds a member, and calls that.
//!
//! The program prints `ready` once all callers work. Each line of its input begins a new period, and period 0 comes
//! before the first. When the input ends, it prints `KIND PERIOD MILLISECONDS FAILURES CALLS` for each caller and period,
//! and then `done`.

use std::{
    collections::BTreeMap,
    io::{Write, stdin, stdout},
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use futures::{TryStreamExt, future::join_all};
use quorate::{
    CallOptions, ClientBuilder, Config, Error, Grant, LeaseId, Level, Node, Store, WatchStream, WatchUpdate,
};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep, timeout},
};

const USAGE: &str =
    "usage: callers client TIMEOUT_SECONDS ENDPOINT,… | member DIR PEER_ADDRESS CLIENT_ADDRESS PEER,…";

const PAUSE: Duration = Duration::from_millis(50);

/// A lock and an event have no timeout of their own.
const WAIT_MAX: Duration = Duration::from_secs(30);

static PERIOD: AtomicUsize = AtomicUsize::new(0);
static HAS_ENDED: AtomicBool = AtomicBool::new(false);

type Failure = Box<dyn std::error::Error>;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Put,
    Get,
    Lease,
    Bounded,
    Eventual,
    Renewal,
    /// A lock and its release.
    Lock,
    /// A put, until its event arrives.
    Event,
}

const KINDS: [Kind; 8] = [
    Kind::Put,
    Kind::Get,
    Kind::Lease,
    Kind::Bounded,
    Kind::Eventual,
    Kind::Renewal,
    Kind::Lock,
    Kind::Event,
];

#[derive(Default)]
struct Tally {
    slowest: Duration,
    failures: u32,
    calls: u32,
}

struct Caller<S> {
    store: S,
    kind: Kind,
    key: String,
    lease: LeaseId,
    events: Option<WatchStream>,
}

impl<S: Store> Caller<S> {
    async fn new(store: S, kind: Kind, name: &str) -> Result<Caller<S>, Error> {
        store.ready().await?;

        let key = format!("{kind:?}/{name}");
        let grant = Grant { id: 0, ttl: Duration::from_secs(600), session: false };
        let lease = store.grant(grant, CallOptions::default()).await?.result.id;
        let events = if kind == Kind::Event { Some(store.watch(key.clone()).await?) } else { None };
        Ok(Caller { store, kind, key, lease, events })
    }

    async fn call(&mut self) -> Result<(), Error> {
        let key = self.key.clone();
        match self.kind {
            Kind::Put => self.store.put(key, "value").await.map(drop),
            Kind::Get => self.store.get(key).await.map(drop),
            Kind::Lease => self.store.get(key).at(Level::Lease).await.map(drop),
            Kind::Bounded => {
                self.store.get(key).at(Level::Bounded { max_age: Duration::from_secs(1) }).await.map(drop)
            }
            Kind::Eventual => self.store.get(key).at(Level::Eventual).await.map(drop),
            Kind::Renewal => self.store.keep_alive(self.lease, CallOptions::default()).await.map(drop),
            Kind::Lock => self.store.lock(key).await?.release().await.map(drop),
            Kind::Event => {
                let revision = self.store.put(key, "value").await?.header.revision;
                self.await_event(revision).await
            }
        }
    }

    async fn await_event(&mut self, written: u64) -> Result<(), Error> {
        let events = self.events.as_mut().expect("this kind has a watch");
        while let Some(update) = events.try_next().await? {
            if matches!(update, WatchUpdate::Events { header, .. } if header.revision >= written) {
                return Ok(());
            }
        }
        Err(Error::ShuttingDown)
    }

    /// Calls until the input has ended, and returns the lines to print.
    async fn run(mut self) -> String {
        let mut tallies = BTreeMap::<usize, Tally>::new();
        while !HAS_ENDED.load(Relaxed) {
            let began = Instant::now();
            let outcome = timeout(WAIT_MAX, self.call()).await;

            let tally = tallies.entry(PERIOD.load(Relaxed)).or_default();
            tally.slowest = tally.slowest.max(began.elapsed());
            tally.failures += u32::from(!matches!(outcome, Ok(Ok(()))));
            tally.calls += 1;
            sleep(PAUSE).await;
        }

        let line = |(period, Tally { slowest, failures, calls })| {
            format!("{:?} {period} {} {failures} {calls}\n", self.kind, slowest.as_millis())
        };
        tallies.into_iter().map(line).collect()
    }
}

async fn measure<S: Store>(callers: Vec<Caller<S>>) -> Result<(), Failure> {
    writeln!(stdout(), "ready")?;
    spawn_blocking(|| {
        for _ in stdin().lines().map_while(Result::ok) {
            PERIOD.fetch_add(1, Relaxed);
        }
        HAS_ENDED.store(true, Relaxed);
    });

    for lines in join_all(callers.into_iter().map(Caller::run)).await {
        write!(stdout(), "{lines}")?;
    }
    Ok(writeln!(stdout(), "done")?)
}

async fn through_clients(timeout: Duration, mut endpoints: Vec<&str>) -> Result<(), Failure> {
    let mut callers = Vec::new();
    for kind in KINDS {
        for _ in 0..endpoints.len() {
            endpoints.rotate_left(1);
            let client = ClientBuilder::new(endpoints.iter().copied()).timeout(timeout).build()?;
            callers.push(Caller::new(client, kind, endpoints[0]).await?);
        }
    }
    measure(callers).await
}

async fn through_member(config: Config) -> Result<(), Failure> {
    let node = Node::start(config).await?;
    let _server = node.serve().await?;

    let mut callers = Vec::new();
    for kind in KINDS {
        callers.push(Caller::new(node.clone(), kind, &node.id().to_string()).await?);
    }
    measure(callers).await?;

    // The callers of the other members may still need this one for their quorum.
    std::future::pending().await
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["client", seconds, endpoints] => {
            through_clients(Duration::from_secs(seconds.parse()?), endpoints.split(',').collect()).await
        }
        ["member", dir, own, client, peers] => {
            let replica = Config::replica(dir, own, peers.split(','));
            through_member(Config { advertise_client: client.to_owned(), ..replica }).await
        }
        _ => Err(USAGE.into()),
    }
}
