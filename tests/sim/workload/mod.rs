//! Clients that send random requests, and the history of what they observed. They use the Rust
//! client like any other program.

mod access;
mod history;
mod kv;
mod large;
mod leases;
mod locks;
pub mod progress;
mod registers;
mod waiters;
mod watches;

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use quorate_client::{Client, ClientBuilder};
use quorate_lab::torture::access::{WORKER, credentials};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use tokio::task::JoinError;

pub use self::history::{Call, History, Leased, Op, Outcome, Token, Watched};
pub use self::locks::{COUNTER, parse_count};
use crate::world::{LocalReads, World, client_addr, ms, now};

/// The time allowed for a healed cluster to recover.
pub const LIVENESS: Duration = Duration::from_secs(40);

/// A lease must last at least this fraction of its TTL in real time. A leader's clock may run fast by up to
/// the allowed drift of 5 %.
pub const TTL_FRACTION_MIN: f64 = 0.95;

/// The byte with which a mark is padded to a large value.
pub const PADDING: char = '~';

/// How long to wait for all abandoned leases to expire. The TTL is at most two seconds, and the expiry may need
/// an election, a check interval and a commit.
const LEASES_END: Duration = Duration::from_secs(8);

/// Number of concurrent clients of each kind.
const KV_CLIENTS: u64 = 4;
const LOCK_CLIENTS: u64 = 3;
const REGISTER_CLIENTS: u64 = 3;

/// The parameters of a simulation's clients.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub seed: u64,
    /// Clients send no new requests after this time.
    pub length: Duration,
    pub parts: Parts,
    /// Whether clocks stay within the allowed drift, on which leases, mutual exclusion and
    /// staleness bounds depend.
    pub clocks: bool,
    /// Whether the clients log in, and one of them enables authentication.
    pub auth: bool,
    /// Whether the members may lack room for a client's watch.
    pub has_tiny_limits: bool,
}

/// Which kinds of clients run.
#[derive(Clone, Copy, Debug)]
pub struct Parts {
    pub kv: bool,
    pub locks: bool,
    pub leases: bool,
    pub watches: bool,
    pub registers: bool,
}

impl Parts {
    pub const ALL: Parts = Parts { kv: true, locks: true, leases: true, watches: true, registers: true };
}

/// State that all clients share.
pub struct Clients {
    pub world: Arc<World>,
    pub plan: Plan,
    history: Mutex<History>,
}

impl Clients {
    pub fn new(world: Arc<World>, plan: Plan) -> Arc<Clients> {
        Arc::new(Clients { world, plan, history: Mutex::default() })
    }

    pub fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether clients are still sending new requests.
    pub fn is_running(&self) -> bool {
        now() < self.plan.length
    }

    /// The client addresses of all members, including those that are not in the cluster.
    pub fn endpoints(&self) -> Vec<String> {
        self.world.members.iter().map(|member| client_addr(member.id)).collect()
    }

    /// Creates a client, with or without sessions.
    pub fn client(&self, sessions: bool) -> Client {
        self.client_as(WORKER, sessions)
    }

    /// Creates a client for one of the users of a run with authentication.
    pub fn client_as(&self, user: &str, sessions: bool) -> Client {
        // Half of the seeds use the default. The others switch between both ways of sending, or never pipeline.
        let pipeline_above = [0, 0, 1, usize::MAX][self.plan.seed as usize % 4];

        ClientBuilder::new(self.endpoints())
            .pipeline_above(pipeline_above)
            .credentials(self.plan.auth.then(|| credentials(user)))
            .timeout(ms(2000))
            .connect_timeout(ms(300))
            .sessions(sessions)
            .env(self.world.client_env())
            .build()
            .expect("endpoints are valid")
    }

    /// Creates a worker's random number generator.
    pub fn rng(&self, worker: u64) -> SmallRng {
        SmallRng::seed_from_u64(self.plan.seed ^ (worker << 40) ^ 0x5eed)
    }
}

/// Runs all clients on one host. Returns once they have stopped, and the healed cluster has been
/// checked.
pub async fn run(clients: Arc<Clients>) -> turmoil::Result {
    work(clients.clone()).await?;
    finish(&clients).await;
    Ok(())
}

/// Runs all clients until they have stopped. Fails if one has panicked.
pub async fn work(clients: Arc<Clients>) -> Result<(), JoinError> {
    let mut workers = Vec::new();
    let Parts { kv, locks, leases, watches, registers } = clients.plan.parts;
    for number in (1..=KV_CLIENTS).filter(|_| kv) {
        workers.push(tokio::spawn(kv::work(clients.clone(), number)));
    }
    for number in (1..=LOCK_CLIENTS).filter(|_| locks) {
        workers.push(tokio::spawn(locks::work(clients.clone(), number)));
    }
    // A removed member loses its waiters without any fault.
    if locks && !clients.world.grows() {
        workers.push(tokio::spawn(waiters::work(clients.clone())));
    }
    for number in (1..=REGISTER_CLIENTS).filter(|_| registers) {
        workers.push(tokio::spawn(registers::work(clients.clone(), number)));
    }
    if kv && clients.world.layout.local_reads != LocalReads::None {
        for member in &clients.world.members {
            workers.push(tokio::spawn(kv::read_by_lease(clients.clone(), member.id)));
        }
    }
    if kv && clients.world.layout.bandwidth.is_some() {
        workers.push(tokio::spawn(large::work(clients.clone())));
    }
    if clients.plan.auth {
        workers.push(tokio::spawn(access::work(clients.clone())));
    }
    if leases {
        workers.push(tokio::spawn(leases::work(clients.clone())));
    }
    if watches {
        workers.push(tokio::spawn(watches::work(clients.clone(), "k/", true)));
        workers.push(tokio::spawn(watches::work(clients.clone(), "", false)));
    }
    for worker in workers {
        worker.await?;
    }
    Ok(())
}

/// Lets the abandoned leases expire, and then checks that the cluster [converges](converge).
pub async fn finish(clients: &Clients) {
    converge(clients, now() + LEASES_END).await;
}

/// Waits until `from`. Then checks that the healed cluster accepts a write and a linearizable read, and that all members
/// reach the same state.
pub async fn converge(clients: &Clients, from: Duration) {
    let client = clients.client(false);
    let deadline = now().max(clients.plan.length) + LIVENESS;
    tokio::time::sleep(from.saturating_sub(now())).await;
    let index = loop {
        match kv::final_write(&client).await {
            Ok(index) => break index,
            Err(error) if now() > deadline => {
                return clients
                    .world
                    .trace
                    .violation(format!("liveness: no write succeeds after healing: {error}"));
            }
            Err(_) => tokio::time::sleep(ms(100)).await,
        }
    };
    loop {
        match unsettled(&clients.world, index).await {
            None => break,
            Some(why) if now() > deadline => {
                return clients
                    .world
                    .trace
                    .violation(format!("liveness: long after all faults were healed, {why}"));
            }
            Some(_) => tokio::time::sleep(ms(50)).await,
        }
    }
    clients.world.trace.event("clients", "the cluster has converged");
}

/// Returns `None` if all members have applied the same entries, at least up to `index`, and
/// otherwise describes the discrepancy. Also compares their state hashes.
async fn unsettled(world: &World, index: u64) -> Option<String> {
    let mut applied = Vec::new();
    for member in world.members.iter().filter(|member| !member.is_gone()) {
        let Some(node) = member.node() else { return Some(format!("n{} is down", member.id)) };
        applied.push(crate::world::compare(world, member.id, &node).await.unwrap_or(0));
    }
    let equal = applied.iter().all(|at| *at >= index && Some(at) == applied.first());
    if equal { None } else { Some(format!("the applied indexes are {applied:?} (target {index})")) }
}

/// Returns a value that consists of a write's mark and `padding` more bytes.
pub fn padded(mark: &str, padding: usize) -> Bytes {
    [mark.as_bytes(), &vec![PADDING as u8; padding]].concat().into()
}

/// Waits between two requests.
pub async fn pause(rng: &mut SmallRng, least: u64, most: u64) {
    tokio::time::sleep(ms(rng.random_range(least..most))).await;
}
