//! The clients of a run. Each [`Part`] of the workload tests one feature with its own actors.
//!
//! Values are unique and keys are rotated every few seconds, which keeps histories cheap to check.
//! The keys of each part and run have their own prefix, so actors of other parts and runs never
//! write them.

mod actor;
pub(super) mod client;
mod election;
mod keys;
mod leases;
mod lists;
mod locks;
mod queue;
mod registers;
mod services;
mod shapes;
mod watches;

use std::{collections::BTreeSet, fmt, str::FromStr, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use quorate_common::env::Net;
use rand::{SeedableRng, rngs::SmallRng};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

pub use self::{
    actor::options,
    locks::count_in,
    watches::{Followers, compact_regularly},
};
use self::{
    actor::{Actor, Context},
    client::StoreClient,
    watches::End,
};
use super::{Store, etcd::EtcdClient, monitor::Monitor, recorder::Recorder};
use quorate_check::history::{Action, FINAL_READS, Operation, Text, text};
use quorate_client::{ClientBuilder, Credentials, TlsFiles};
use quorate_types::{Delete, Error, KeyRange, Level};

/// A part of the workload, as chosen with `--workload`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// Writes, deletes, and reads at every level.
    Register,
    /// Reads followed by compare-and-set.
    Cas,
    /// Transactions that write several keys, range reads that cover those keys, and random requests of every shape.
    Txn,
    /// Transactions that read lists and append to them, as Elle expects.
    Append,
    /// A growing set: each key is written once, and a range read fetches the whole set.
    Set,
    /// A key whose version counts its writes. The client retries after any error, and each write
    /// must count exactly once.
    Counter,
    /// Two counters protected by locks, one written with a guard and one without. The holders use
    /// every API for locks, and some sleep until after their lease expires.
    Lock,
    /// Leases that are kept alive for a while or for the whole run, and their keys.
    Lease,
    /// Watches on the keys of other parts.
    Watch,
    /// Elections whose winners make guarded writes.
    Election,
}

impl Part {
    /// All parts.
    pub const ALL: [Part; 10] = [
        Part::Register,
        Part::Cas,
        Part::Txn,
        Part::Append,
        Part::Set,
        Part::Counter,
        Part::Lock,
        Part::Lease,
        Part::Watch,
        Part::Election,
    ];

    /// The name on the command line and in histories. The part's keys start with this name followed by `/`.
    pub fn name(self) -> &'static str {
        match self {
            Part::Register => "register",
            Part::Cas => "cas",
            Part::Txn => "txn",
            Part::Append => "append",
            Part::Set => "set",
            Part::Counter => "counter",
            Part::Lock => "lock",
            Part::Lease => "lease",
            Part::Watch => "watch",
            Part::Election => "election",
        }
    }

    fn add_actors(self, actors: &mut ActorList) {
        match self {
            Part::Register => registers::add_actors(actors),
            Part::Cas => keys::add_cas_actors(actors),
            Part::Txn => keys::add_txn_actors(actors),
            Part::Append => lists::add_actors(actors),
            Part::Set => keys::add_set_actors(actors),
            Part::Counter => keys::add_counter_actors(actors),
            Part::Lock => locks::add_actors(actors),
            Part::Lease => leases::add_actors(actors),
            Part::Watch => watches::add_actors(actors),
            Part::Election => election::add_actors(actors),
        }
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Part {
    type Err = String;

    fn from_str(text: &str) -> Result<Part, String> {
        let found = Part::ALL.into_iter().find(|part| part.name() == text);
        found.ok_or_else(|| {
            format!(
                "unknown workload {text:?}: expected one of all, {}",
                Part::ALL.map(Part::name).join(", ")
            )
        })
    }
}

/// The workload of a run.
#[derive(Clone)]
pub struct Workload {
    /// The store whose API the clients use.
    pub store: Store,
    /// The active parts.
    pub parts: Vec<Part>,
    /// The target rate across all actors, in operations per second.
    pub rate: u32,
    /// The seed for all random choices.
    pub seed: u64,
    /// The client addresses of the members.
    pub endpoints: Vec<String>,
    /// The TLS files, or `None` for plaintext connections.
    pub tls: Option<TlsFiles>,
    /// The user that the clients log in as.
    pub credentials: Option<Credentials>,
    /// A tag that identifies the run. Every key contains it.
    pub tag: String,
}

/// The behaviour of an actor.
type Role = Box<dyn FnOnce(Actor) -> BoxFuture<'static, ()> + Send>;

/// Collects the actors of a run before it starts.
struct ActorList {
    /// The consistency levels that the store has.
    levels: &'static [Level],
    /// The active parts.
    parts: Vec<Part>,
    end: End,
    monitor: Monitor,
    /// The client addresses of the members.
    endpoints: Vec<String>,
    /// The network for calls that do not use the Rust client.
    net: Arc<dyn Net>,
    /// The clients that several actors use at once.
    shared: Vec<StoreClient>,
    /// The part that newly added actors belong to.
    part: Part,
    specs: Vec<ActorSpec>,
}

struct ActorSpec {
    part: Part,
    connection: Connection,
    /// Whether the actor is one of the [`Followers`].
    is_follower: bool,
    role: Role,
}

/// How an actor's client reaches the store.
#[derive(Clone, Copy)]
enum Connection {
    /// The client uses any member, and has an exactly-once session if the store offers one.
    Any,
    WithoutSession,
    /// The actor uses one of the shared clients, as a thread of a service does.
    Shared,
    /// The client uses only the endpoint at this index.
    Pinned(usize),
    /// Unread events soon fill the connection. See [`EtcdClient::congested`].
    Congested,
}

impl ActorList {
    /// Adds an actor whose client has an exactly-once session, so that it retries writes after any
    /// error.
    fn add<F>(&mut self, role: impl FnOnce(Actor) -> F + Send + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.add_with(Connection::Any, role);
    }

    /// Adds an actor whose client has no session. It cannot retry unanswered writes, so more of its
    /// operations end with an unknown outcome.
    fn add_without_session<F>(&mut self, role: impl FnOnce(Actor) -> F + Send + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.add_with(Connection::WithoutSession, role);
    }

    /// Adds an actor that continues until the members have converged.
    fn add_follower<F>(&mut self, connection: Connection, role: impl FnOnce(Actor, End) -> F + Send + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let end = self.end.clone();
        let role: Role = Box::new(|actor| Box::pin(role(actor, end)));
        self.specs.push(ActorSpec { part: self.part, connection, is_follower: true, role });
    }

    fn add_with<F>(&mut self, connection: Connection, role: impl FnOnce(Actor) -> F + Send + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let role: Role = Box::new(|actor| Box::pin(role(actor)));
        self.specs.push(ActorSpec { part: self.part, connection, is_follower: false, role });
    }
}

impl Workload {
    /// Starts all actors. They exit soon after `stop` is cancelled, once their last operation has
    /// completed or timed out. The long watches are added to `followers` instead.
    ///
    /// # Errors
    /// `Invalid` if an endpoint is malformed.
    pub fn start(
        &self,
        monitor: &Monitor,
        recorder: &Arc<Recorder>,
        stop: &CancellationToken,
        followers: &mut Followers,
    ) -> Result<JoinSet<()>, Error> {
        let mut actors = ActorList {
            levels: self.store.levels(),
            parts: self.parts.clone(),
            end: followers.end.clone(),
            monitor: monitor.clone(),
            endpoints: self.endpoints.clone(),
            net: super::net(self.tls.clone())?,
            shared: (0..shapes::CLIENTS).map(|number| self.client(true, number)).collect::<Result<_, _>>()?,
            part: Part::Register,
            specs: Vec::new(),
        };
        for part in &self.parts {
            actors.part = *part;
            part.add_actors(&mut actors);
        }

        // The actors share the rate, so the interval is known only once all have been added.
        let interval = Duration::from_secs_f64(actors.specs.len() as f64 / f64::from(self.rate.max(1)));

        let mut tasks = JoinSet::new();
        for (number, ActorSpec { part, connection, is_follower, role }) in (0u64..).zip(actors.specs) {
            let client = match connection {
                Connection::Shared => actors.shared[number as usize % actors.shared.len()].clone(),
                _ => self.connect(connection, number as usize)?,
            };

            let context = Context { interval, ..self.context(client, number, recorder, stop) };
            let tasks = if is_follower { &mut followers.tasks } else { &mut tasks };
            tasks.spawn(role(Actor::new(part.name(), context)));
        }
        Ok(tasks)
    }

    /// Renews a few leases beside the user's clients, so that a store which ends leases early gets the blame itself.
    pub fn start_leases(
        &self,
        tasks: &mut JoinSet<()>,
        recorder: &Arc<Recorder>,
        stop: &CancellationToken,
    ) -> Result<(), Error> {
        for (number, ttl) in services::LEASE_TTLS.into_iter().enumerate() {
            let context = self.context(self.client(true, number)?, number as u64, recorder, stop);
            tasks.spawn(services::keep_lease(Actor::new(Part::Lease.name(), context), ttl));
        }
        Ok(())
    }

    /// Returns the context of actor `number`, without pauses between its turns.
    fn context(
        &self,
        client: StoreClient,
        number: u64,
        recorder: &Arc<Recorder>,
        stop: &CancellationToken,
    ) -> Context {
        Context {
            client,
            recorder: recorder.clone(),
            rng: SmallRng::seed_from_u64(self.seed ^ number.wrapping_mul(0x9e37_79b9_7f4a_7c15)),
            interval: Duration::ZERO,
            stop: stop.clone(),
            tag: self.tag.clone(),
        }
    }

    /// Reads every key of the run once more, with linearizable reads.
    ///
    /// # Errors
    /// Fails if the keys cannot be listed, or if a read still fails after several attempts.
    pub async fn final_reads(&self, recorder: &Arc<Recorder>) -> Result<(), Error> {
        let context = self.context(self.client(false, 0)?, 0, recorder, &CancellationToken::new());

        // A listing alone would miss a prefix whose keys are all lost.
        let mut prefixes = recorder.since(0, written_prefixes);
        prefixes.retain(|prefix| self.parts.iter().any(|part| prefix.starts_with(part.name())));
        for part in &self.parts {
            let keys = KeyRange::prefix(format!("{part}/{}/", self.tag));
            let keys = context.client.list(keys).await?.into_iter().map(|kv| text(&kv.key));
            prefixes.extend(keys.filter_map(|key| prefix_of(&key)));
        }

        let mut actor = Actor::new(FINAL_READS, context);
        for prefix in prefixes {
            actor.range_with_retries(&prefix).await?;
        }
        Ok(())
    }

    /// Deletes every key of the run.
    pub async fn delete_keys(&self) -> Result<(), Error> {
        let client = self.client(true, 0)?;
        for part in Part::ALL {
            let keys = KeyRange::prefix(format!("{part}/{}", self.tag));
            client.delete(Delete { keys, prev_kv: false }).await?;
        }
        Ok(())
    }

    /// Creates the client of actor `number`.
    fn connect(&self, connection: Connection, number: usize) -> Result<StoreClient, Error> {
        let etcd = |first| EtcdClient::new(&self.endpoints, self.tls.clone(), first);
        match (connection, self.store) {
            (Connection::Pinned(index), Store::Etcd) => Ok(StoreClient::Etcd(etcd(index)?.pinned())),
            (Connection::Pinned(index), Store::Quorate) => {
                Workload { endpoints: vec![self.endpoints[index].clone()], ..self.clone() }.client(false, 0)
            }
            (Connection::Congested, Store::Etcd) if self.tls.is_none() => {
                Ok(StoreClient::Etcd(etcd(number)?.congested()?))
            }
            (Connection::WithoutSession, _) => self.client(false, number),
            _ => self.client(true, number),
        }
    }

    /// Creates a client that uses any member. etcd has no sessions, and its client begins with the endpoint `number`.
    pub(super) fn client(&self, sessions: bool, number: usize) -> Result<StoreClient, Error> {
        let tls = self.tls.clone();
        Ok(match self.store {
            Store::Quorate => {
                let builder =
                    ClientBuilder::new(self.endpoints.clone()).tls(tls).credentials(self.credentials.clone());
                StoreClient::Quorate(builder.sessions(sessions).retry_budget(20).build()?)
            }
            Store::Etcd => StoreClient::Etcd(EtcdClient::new(&self.endpoints, tls, number)?),
            Store::Other => return Err(Error::Invalid("only --client can reach this store".to_owned())),
        })
    }
}

/// Returns the prefixes of the keys that were written to stay. The keys of leases are read while they expire.
fn written_prefixes(operations: &[Operation]) -> BTreeSet<Text> {
    let lasting = operations.iter().filter(|operation| !matches!(operation.action, Action::Attach { .. }));
    lasting.flat_map(Operation::written_keys).filter_map(|key| prefix_of(key)).collect()
}

/// Returns a key up to its last slash.
fn prefix_of(key: &str) -> Option<Text> {
    Some(Text::from(&key[..=key.rfind('/')?]))
}
