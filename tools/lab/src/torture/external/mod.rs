//! Runs with `--client`: copies of the user's program take the place of the built-in clients.
//!
//! - `protocol`: the lines that are exchanged, as `docs/torture-client.md` describes them.
//! - `instance`: one process of the program.
//! - `driver`: sends a client its operations, records them, and restarts it after it was killed.
//! - `workload`: which operations are sent. `lists` has the transactions.
//! - `nemesis`: pauses and kills clients.
//! - `fencing`: moves a lock between a holder's last look at it and its write.
//! - `recovery`: requires each client to work after the faults.
//! - `final_reads`: reads every key once more that only the client can read.
//! - `checks`: what is checked in addition to the usual tiers.
//! - `causes`: who may be to blame for a violation.
//!
//! A run opens with lost answers, so that the client's error handling runs many times. After that, one fault affects
//! the members at a time, and an outage lasts long enough for a lock to expire.

mod causes;
mod checks;
mod driver;
mod fencing;
mod final_reads;
mod instance;
mod lists;
mod nemesis;
mod protocol;
mod recovery;
mod workload;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    process::Command,
    sync::{Arc, OnceLock, Weak, atomic::AtomicU64},
    time::Duration,
};

use futures::future::join_all;
use parking_lot::Mutex;
use quorate_check::{Findings, History};
use quorate_commands::{SECRET_VARIABLES, launcher};
use quorate_types::{Error, NodeId};
use serde::Serialize;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::{
    driver::Driver,
    instance::{Control, Instance, NoAnswer},
    workload::Role,
};
pub use self::{
    nemesis::{ClientFault, longest_pause},
    workload::{OPTIONAL_PARTS, PARTS, POLLS_PER_SECOND},
};
use super::{
    Store,
    cluster::Hosts,
    quote::printable,
    recorder::Recorder,
    workload::{Workload, client::StoreClient},
};

/// The user's program, and how it is tested.
#[derive(Clone, Debug)]
pub struct Program {
    /// A command line for the shell.
    pub command: String,
    /// The number of locks. Each has a holder and a rival.
    pub holders: u16,
    /// The time to live of a lock, in whole seconds.
    pub ttl: Duration,
    /// How long the program may take to answer.
    pub timeout: Duration,
    pub faults: Vec<ClientFault>,
}

/// How often locks were acquired and lost. A loss is not a violation, if the holder notices it in time.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct LockCounts {
    pub holders: u16,
    pub acquired: u64,
    /// Locks that were lost although their holder was neither paused nor killed.
    pub lost_by_healthy_holders: u64,
    pub lost_by_paused_holders: u64,
}

/// A crash, a hang or a line that breaks the protocol.
struct Breach {
    why: String,
    /// The index of the operation that was not answered.
    operation: Option<u64>,
}

/// Returns the position of a client's first endpoint among the `servers`. Both are counted from 1.
pub fn first_server(client: u64, servers: u64) -> u64 {
    (client - 1) % servers + 1
}

/// All clients of a run. They are numbered from 1, and a client's number is also its session in the history.
pub struct Fleet {
    program: Program,
    roles: Vec<Role>,
    workload: Workload,
    out: PathBuf,
    /// The clients that have started, until they get their drivers.
    started: Mutex<Vec<(Role, Instance)>>,
    /// The latest process of each client.
    running: Mutex<BTreeMap<usize, Weak<Control>>>,
    locks: Mutex<LockCounts>,
    /// The run's own connection to the store, if it knows the API.
    store: Option<StoreClient>,
    /// The network in which the clients run, if the members are on test hosts.
    hosts: Option<Arc<Hosts>>,
    /// The number of transactions so far.
    transactions: AtomicU64,
    /// The token of the latest grant of each lock.
    tokens: Mutex<BTreeMap<String, u64>>,
    failed_start: OnceLock<String>,
    breach: OnceLock<Breach>,
    /// Cancelled at the first breach, which ends the run.
    pub aborted: CancellationToken,
}

impl Fleet {
    /// Starts the clients, and waits until all have answered or one has failed.
    pub async fn start(
        program: &Program,
        workload: Workload,
        hosts: Option<Arc<Hosts>>,
        out: &Path,
    ) -> Result<Arc<Fleet>, Error> {
        let servers = if hosts.is_some() { workload.endpoints.len() } else { 0 };
        let fleet = Fleet {
            program: program.clone(),
            roles: Role::all(&workload.parts, program.holders, servers),
            store: (workload.store != Store::Other).then(|| workload.client(false, 0)).transpose()?,
            workload,
            hosts,
            transactions: AtomicU64::new(0),
            tokens: Mutex::default(),
            failed_start: OnceLock::new(),
            out: out.to_owned(),
            started: Mutex::default(),
            running: Mutex::default(),
            locks: Mutex::new(LockCounts { holders: program.holders, ..LockCounts::default() }),
            breach: OnceLock::new(),
            aborted: CancellationToken::new(),
        };

        let mut roles = (1..).zip(fleet.roles.clone());
        let start = async |(number, role)| Some((role, fleet.launch(number).await?));
        // The first client starts alone, because a command such as `go run` first fills a cache.
        let first = join_all(roles.by_ref().take(1).map(&start)).await;
        let others = join_all(roles.map(&start)).await;

        fleet.started.lock().extend(first.into_iter().chain(others).flatten());
        Ok(Arc::new(fleet))
    }

    /// Runs the workloads until `stop` is cancelled.
    pub fn work(self: &Arc<Fleet>, recorder: &Arc<Recorder>, stop: &CancellationToken) -> JoinSet<()> {
        let driver = |instance| Driver::new(self.clone(), instance, recorder.clone(), stop.clone());
        self.started.lock().drain(..).map(|(role, instance)| role.play(driver(instance))).collect()
    }

    /// Adds the findings that are specific to the user's clients.
    pub fn check(&self, history: &History, findings: &mut Findings) {
        checks::check(history, self, findings);
    }

    /// The time to live of a lock.
    pub fn ttl(&self) -> Duration {
        self.program.ttl
    }

    /// The highest number of a client. Those after the workloads' clients make the final reads.
    pub fn last_client(&self) -> usize {
        // The run compares the members of Quorate and etcd itself.
        let readers = if self.store.is_none() { self.workload.endpoints.len().max(1) } else { 1 };
        self.roles.len() + readers
    }

    /// Names the client of a session as the report's timeline does. The client may have moved on from its first server.
    fn describe(&self, session: u64) -> Option<String> {
        let number =
            usize::try_from(session).ok().filter(|number| (1..=self.last_client()).contains(number))?;
        let server =
            self.endpoints(number).first().map(|first| format!(", first server {}", printable(first)));
        Some(format!("s{number} (client {number}{})", server.unwrap_or_default()))
    }

    /// Returns `None` if no lock was acquired.
    pub fn lock_counts(&self) -> Option<LockCounts> {
        Some(*self.locks.lock()).filter(|counts| counts.acquired > 0)
    }

    /// Starts a client, and waits for its first answer. Returns `None` if the run is aborted.
    async fn launch(&self, number: usize) -> Option<Instance> {
        self.try_launch(number).await.map_err(|failure| self.report(failure, None)).ok()
    }

    /// Like [`Fleet::launch`], but a failure does not abort the run.
    async fn try_launch(&self, number: usize) -> Result<Instance, NoAnswer> {
        let launch = async {
            let dir = self.out.join(format!("client-{number}"));
            let mut instance = Instance::start(number, self.command(number), &dir).map_err(|error| {
                NoAnswer::FailedStart(format!("client {number} cannot be started: {error}"))
            })?;
            instance.greet(self.program.timeout).await?;
            self.running.lock().insert(number, Arc::downgrade(&instance.control));
            Ok(instance)
        };

        self.aborted.run_until_cancelled(launch).await.unwrap_or(Err(NoAnswer::Killed))
    }

    fn command(&self, number: usize) -> Command {
        let Workload { tls, credentials, .. } = &self.workload;
        let mut command = match &self.hosts {
            Some(hosts) => hosts.beside_clients("/bin/sh"),
            None => Command::new("/bin/sh"),
        };
        command.args(["-c", &self.program.command]).env("PYTHONUNBUFFERED", "1");

        launcher::connect_client(&mut command, &self.endpoints(number), tls.clone());

        // The client must log in as the run's user, and not with secrets from this process's environment.
        for name in SECRET_VARIABLES.into_iter().chain(["QUORATE_USER"]) {
            command.env_remove(name);
        }
        if let Some((user, password)) = credentials.as_ref().and_then(|credentials| credentials.as_password())
        {
            command.env("QUORATE_USER", user).env("QUORATE_PASSWORD", password.expose());
        }
        command
    }

    /// Returns a client's endpoints. They begin with different members, for clients that use only the first.
    fn endpoints(&self, number: usize) -> Vec<String> {
        let mut endpoints = self.workload.endpoints.clone();
        let first = first_server(number as u64, endpoints.len().max(1) as u64);
        endpoints.rotate_left(first as usize - 1);
        // A holder and its rival each lack another member. Otherwise the fault that costs the holder its lock would
        // also block the rival, and so hide that the lock is free.
        if matches!(self.roles.get(number - 1), Some(Role::Lock(_))) && endpoints.len() > 2 {
            endpoints.pop();
        }
        endpoints
    }

    /// Returns the position of a client's first endpoint, if the clients are the only way to tell the servers apart.
    fn member_of(&self, client: u64) -> Option<NodeId> {
        let servers = self.workload.endpoints.len() as u64;
        (self.store.is_none() && servers > 0).then(|| first_server(client, servers))
    }

    /// Aborts the run if the client is to blame for a missing answer.
    fn report(&self, failure: NoAnswer, operation: Option<u64>) {
        match failure {
            NoAnswer::Killed => return,
            NoAnswer::Breach(why) => drop(self.breach.set(Breach { why, operation })),
            NoAnswer::FailedStart(why) => drop(self.failed_start.set(why)),
        }
        self.aborted.cancel();
    }
}
