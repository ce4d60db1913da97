//! A stand-in for a cluster with one lock, whose state follows a schedule. It records the writes that it gets.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use quorate_common::env::{Clock, Env, Moment, Tcp};
use quorate_types::*;
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use crate::{
    ScanAnswer, WatchStream,
    backend::{Backend, Reply},
};

const ROUND_TRIP: Duration = Duration::from_millis(10);

struct PausedClock(Instant);

impl Clock for PausedClock {
    fn now(&self) -> Moment {
        Moment::from_origin(self.0.elapsed())
    }

    fn suspended(&self) -> Duration {
        Duration::ZERO
    }
}

#[derive(Clone)]
pub(super) struct Cluster {
    env: Env,
    began: Instant,
    /// The states, each with the time from which it holds. `scripts/timelines` explains them.
    schedule: Vec<(Duration, String)>,
    /// The key of the caller's entry.
    own_key: Arc<Mutex<Bytes>>,
    log: Arc<Mutex<String>>,
    last_renewal: Arc<Mutex<Option<Instant>>>,
    watches_started: Arc<Mutex<usize>>,
}

impl Cluster {
    pub fn new(schedule: Vec<(Duration, String)>) -> Cluster {
        let (own_key, log, last_renewal, watches_started) = Default::default();
        let env = Env::new(Arc::new(PausedClock(Instant::now())), Arc::new(Tcp), Arc::new(|| 7 << 12));
        Cluster { env, began: Instant::now(), schedule, own_key, log, last_renewal, watches_started }
    }

    pub fn note(&self, what: &str) {
        *self.log.lock() += &format!("{:6.2} {what}\n", self.began.elapsed().as_secs_f64());
    }

    pub fn log(&self) -> String {
        self.log.lock().clone()
    }

    pub fn last_renewal(&self) -> Option<Instant> {
        *self.last_renewal.lock()
    }

    pub fn watches_started(&self) -> usize {
        *self.watches_started.lock()
    }

    fn state(&self) -> &str {
        &self.schedule.iter().rfind(|(from, _)| *from <= self.began.elapsed()).expect("a state").1
    }

    /// Takes as long as a call takes in the current state, and fails as a client's call does.
    async fn call(&self, is_write: bool, options: &CallOptions) -> Result<(), Error> {
        let (endpoint, why) = ("a:1".to_owned(), "refused".to_owned());
        let timeout = self.timeout(options.timeout);
        let (time, outcome) = match self.state() {
            "killed" => (timeout, Err(Error::Connection { endpoint, why, maybe_committed: false })),
            "paused" => (timeout, Err(Error::Deadline { waiting_for: endpoint, maybe_committed: is_write })),
            "hung" => (timeout / 2, Ok(())),
            "leaderless" => (ROUND_TRIP, Err(Error::NoLeader)),
            "full" if is_write => (ROUND_TRIP, Err(Error::Alarm(Alarm::NoSpace))),
            "slow" => (ROUND_TRIP * 50, Ok(())),
            _ => (ROUND_TRIP, Ok(())),
        };
        sleep(time).await;
        outcome
    }

    async fn write<T>(&self, what: &str, result: T, options: &CallOptions) -> Result<WriteAnswer<T>, Error> {
        self.note(what);
        self.call(true, options).await?;
        Ok(WriteAnswer { header: header(), result, write: WriteEvidence::default() })
    }

    async fn lease_exists(&self, id: LeaseId, options: &CallOptions) -> Result<(), Error> {
        self.call(false, options).await?;
        if self.state() == "expired" { Err(Error::LeaseNotFound(id)) } else { Ok(()) }
    }
}

/// The caller's entry is always created at this revision.
fn header() -> Header {
    Header { revision: 2, ..Header::default() }
}

fn entry(key: Bytes, revision: Revision) -> KeyValue {
    let lease = LockKey::decode(&key).map_or(0, |key| key.session);
    KeyValue { key, value: "".into(), create_revision: revision, mod_revision: revision, version: 1, lease }
}

impl Backend for Cluster {
    fn range_with(&self, range: Range, _: Consistency, how: CallOptions) -> Reply<'_, RangeAnswer> {
        Box::pin(async move {
            self.call(false, &how).await?;
            let holder = LockKey { name: "job".into(), session: 1, mode: LockMode::Exclusive }.encode();
            let holder = (self.state() != "free").then(|| entry(holder, 1));
            let own = (self.state() != "expired").then(|| entry(self.own_key.lock().clone(), 2));
            let kvs: Vec<_> =
                holder.into_iter().chain(own).filter(|kv| range.keys.contains(&kv.key)).collect();
            let evidence = Evidence {
                level_asked: Level::Linearizable,
                level_served: Level::Linearizable,
                mechanism: Mechanism::ReadIndex,
                served_by: 1,
                role: MemberRole::Leader,
                leader_id: None,
                read_index: None,
                staleness_bound: None,
                leader_contact_age: None,
                waited: Waited::default(),
            };
            let result = RangeResult { count: kvs.len() as u64, kvs, more: false };
            Ok(RangeAnswer { header: header(), result, evidence })
        })
    }

    fn put_with(&self, _: Put, _: CallOptions) -> Reply<'_, WriteAnswer<Option<KeyValue>>> {
        Box::pin(async move { unreachable!("a lock puts its key in a transaction") })
    }

    fn delete_with(&self, _: Delete, _: CallOptions) -> Reply<'_, WriteAnswer<DeleteResult>> {
        Box::pin(async move { unreachable!("a lock with its own lease revokes that lease") })
    }

    fn txn_with(&self, txn: Txn, how: CallOptions) -> Reply<'_, WriteAnswer<TxnResult>> {
        Box::pin(async move {
            let [Op::Put(put)] = &txn.then_ops[..] else { unreachable!("a lock only puts its key") };
            let succeeded = txn.else_ops.is_empty() || self.state() == "free";
            let answer = self.write("joins", TxnResult { succeeded, results: Vec::new() }, &how).await?;
            *self.own_key.lock() = put.key.clone();
            Ok(answer)
        })
    }

    fn compact(&self, _: Revision, _: CallOptions) -> Reply<'_, WriteAnswer<()>> {
        Box::pin(async move { unreachable!("a lock compacts nothing") })
    }

    fn grant(&self, grant: Grant, how: CallOptions) -> Reply<'_, WriteAnswer<Granted>> {
        Box::pin(async move { self.write("grants a lease", Granted { id: 7, ttl: grant.ttl }, &how).await })
    }

    fn revoke(&self, _: LeaseId, how: CallOptions) -> Reply<'_, WriteAnswer<Revoked>> {
        Box::pin(async move { self.write("revokes its lease", Revoked { deleted: 1 }, &how).await })
    }

    fn keep_alive(&self, id: LeaseId, how: CallOptions) -> Reply<'_, KeptAlive> {
        Box::pin(async move {
            *self.last_renewal.lock() = Some(Instant::now());
            self.lease_exists(id, &how).await?;
            Ok(KeptAlive { header: header(), id, ttl: Duration::from_secs(10) })
        })
    }

    fn time_to_live(&self, id: LeaseId, _: Option<Bytes>, how: CallOptions) -> Reply<'_, LeaseInfo> {
        Box::pin(async move {
            Err(self.lease_exists(id, &how).await.expect_err("an entry vanishes only with its lease"))
        })
    }

    fn leases(&self, _: LeaseId, _: u64, _: CallOptions) -> Reply<'_, LeaseList> {
        Box::pin(async move { unreachable!("a lock lists no leases") })
    }

    fn watch_with(&self, _: Watch, _: Option<Arc<Notify>>) -> Reply<'_, WatchStream> {
        Box::pin(async move {
            *self.watches_started.lock() += 1;
            if self.state() != "crowded" {
                return Ok(stream::pending().boxed());
            }

            self.note("is refused a watch");
            Err(Error::Overloaded { what: "limits.watches_max".into(), limit: 1, retry_after: ROUND_TRIP })
        })
    }

    fn scan(&self, _: Scan, _: Consistency, _: CallOptions) -> Reply<'_, ScanAnswer> {
        unreachable!("a lock scans nothing")
    }

    fn leased_txn(&self, _: Grant, txn: Txn, timeout: Option<Duration>) -> Reply<'_, WriteAnswer<TxnResult>> {
        self.txn_with(txn, CallOptions { timeout, ..CallOptions::default() })
    }

    fn env(&self) -> &Env {
        &self.env
    }

    fn fails_over(&self) -> bool {
        true
    }
}
