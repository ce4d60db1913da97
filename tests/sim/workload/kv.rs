//! Clients for keys and values: puts, deletes, transactions, compaction, and reads at every level.

use std::sync::Arc;

use quorate_client::{Client, api::KvApi};
use quorate_types::{
    CallOptions, Compare, CompareTarget, Consistency, Delete, Error, KeyRange, Level, Op as TxnOp, Operator,
    Put, ROOT, Range, Revision, Route, SortBy, Txn, WriteAnswer,
};
use rand::{RngExt, rngs::SmallRng};

use super::{Call, Clients, Op, Outcome, pause};
use crate::world::{ms, now};

/// Number of shared keys. There are few, so that clients often use the same one.
const KEYS: u64 = 6;

/// The number of the client that reads from a member's lease is this plus the member's id.
const LEASE_READERS: u64 = 100;

/// The state of one key-value client.
struct Worker {
    clients: Arc<Clients>,
    client: Client,
    /// Only root may compact.
    compactor: Client,
    number: u64,
    rng: SmallRng,
    sessions: bool,
    /// The highest revision that the client has seen.
    seen: Revision,
    serial: u64,
}

/// Sends one client's requests, one after another.
pub async fn work(clients: Arc<Clients>, number: u64) {
    let mut worker = Worker::new(clients, number);
    while worker.clients.is_running() {
        pause(&mut worker.rng, 60, 600).await;
        worker.request().await;
    }
}

/// Reads from one member at `lease`, often enough to fall between a commit and the member's learning of it.
pub async fn read_by_lease(clients: Arc<Clients>, id: u64) {
    let mut worker = Worker::new(clients, LEASE_READERS + id);
    let consistency = Consistency { level: Level::Lease, route: Route::Member(id) };
    while worker.clients.is_running() {
        pause(&mut worker.rng, 20, 160).await;
        if worker.clients.world.member(id).node().is_some() {
            let range = Range::new(KeyRange::key(key(&mut worker.rng)));
            worker.read_with(range, consistency, ms(100)).await;
        }
    }
}

/// Writes and reads a key, to check that a healed cluster works. Returns the log index of the
/// write.
pub async fn final_write(client: &Client) -> Result<u64, Error> {
    let put = Put { key: "final".into(), value: "well".into(), ..Put::default() };
    let answer =
        client.put_with(put, CallOptions { timeout: Some(ms(1000)), ..CallOptions::default() }).await?;
    client
        .range_with(Range::new(KeyRange::key("final")), Consistency::default(), CallOptions::default())
        .await?;
    Ok(answer.write.log_index)
}

fn key(rng: &mut SmallRng) -> String {
    format!("k/{}", rng.random_range(0..KEYS))
}

impl Worker {
    fn new(clients: Arc<Clients>, number: u64) -> Worker {
        let sessions = number.is_multiple_of(2);
        let (client, rng) = (clients.client(sessions), clients.rng(number));
        let compactor = if clients.plan.auth { clients.client_as(ROOT, false) } else { client.clone() };
        Worker { clients, client, compactor, number, rng, sessions, seen: 0, serial: 0 }
    }

    async fn request(&mut self) {
        match self.rng.random_range(0..100) {
            0..30 => self.put().await,
            30..36 => self.delete().await,
            36..48 => self.txn().await,
            48..49 => self.compact().await,
            _ => self.read().await,
        }
    }

    fn mark(&mut self) -> String {
        self.serial += 1;
        format!("w{}.{}", self.number, self.serial)
    }

    async fn put(&mut self) {
        let (mark, key) = (self.mark(), key(&mut self.rng));
        let put =
            Put { key: key.into(), value: mark.clone().into(), lease: 0, prev_kv: self.rng.random_bool(0.3) };
        let began = now();
        let options = self.options();
        let answer = self.client.put_with(put, options).await;
        self.wrote("put", mark, began, answer);
    }

    /// Deletes keys. The invariants identify each write by a unique value, its mark. A delete has no
    /// value, so it runs in a transaction that also writes a mark.
    async fn delete(&mut self) {
        let mark = self.mark();
        let keys = match self.rng.random_bool(0.5) {
            true => KeyRange::key(key(&mut self.rng)),
            false => KeyRange::interval(key(&mut self.rng), Some(key(&mut self.rng).into())),
        };
        let then_ops = vec![self.marked(&mark), TxnOp::Delete(Delete { keys, prev_kv: true })];
        self.submit("delete", mark, Txn { then_ops, ..Txn::default() }).await;
    }

    async fn txn(&mut self) {
        let mark = self.mark();
        let compared = key(&mut self.rng);
        let compare = Compare {
            keys: KeyRange::key(compared.clone()),
            operator: Operator::Greater,
            target: CompareTarget::Version(self.rng.random_range(0..4)),
        };
        let put =
            |key: String| TxnOp::Put(Put { key: key.into(), value: mark.clone().into(), ..Put::default() });
        let (one, other) = (put(key(&mut self.rng)), put(key(&mut self.rng)));
        let range = TxnOp::Range(Range::new(KeyRange::prefix("k/")));
        let delete = TxnOp::Delete(Delete { keys: KeyRange::key(compared), prev_kv: false });
        let marked = self.marked(&mark);
        // Both puts may pick the same key. The transaction is then refused, which is also a valid outcome.
        let txn = Txn {
            compares: vec![compare],
            then_ops: vec![marked.clone(), one, other, range],
            else_ops: vec![marked, delete],
        };
        self.submit("txn", mark, txn).await;
    }

    async fn submit(&mut self, kind: &str, mark: String, txn: Txn) {
        let began = now();
        let options = self.options();
        let answer = self.client.txn_with(txn, options).await;
        self.wrote(kind, mark, began, answer);
    }

    /// Returns a put that stores a transaction's mark under this client's own key.
    fn marked(&self, mark: &str) -> TxnOp {
        let key = format!("mark/{}", self.number);
        TxnOp::Put(Put { key: key.into(), value: mark.to_owned().into(), ..Put::default() })
    }

    async fn compact(&mut self) {
        let upto = self.seen.saturating_sub(20);
        if upto > 0 {
            let options = self.options();
            let compacted = self.compactor.compact(upto, options).await;
            let outcome = compacted.err().map_or("ok", |error| Outcome::of(error).name());
            self.clients.world.cover_call("compact", outcome);
        }
    }

    fn options(&mut self) -> CallOptions {
        let timeout = self.rng.random_bool(0.2).then(|| ms(self.rng.random_range(50..1500)));
        CallOptions { timeout, ..CallOptions::default() }
    }

    fn wrote<T>(
        &mut self,
        kind: &str,
        mark: String,
        began: std::time::Duration,
        answer: Result<WriteAnswer<T>, Error>,
    ) {
        let outcome = Outcome::written(answer);
        self.note(kind, began, Call::Write { mark, session: self.sessions }, outcome);
    }

    fn note(&mut self, kind: &str, began: std::time::Duration, call: Call, outcome: Outcome) {
        self.seen = self.seen.max(outcome.revision().unwrap_or(0));
        self.clients.world.trace.event(&format!("c{}", self.number), format!("{call}: {outcome}"));
        self.clients.world.cover_call(kind, outcome.name());
        if matches!(outcome, Outcome::Failed(Error::NoSpace { .. })) {
            self.clients.world.cover("write refused for space");
        }
        let op = Op { client: self.number, began, ended: now(), call, outcome };
        self.clients.history().ops.push(op);
    }

    fn level(&mut self) -> Level {
        match self.rng.random_range(0..14) {
            0..3 => Level::Linearizable,
            3 => Level::Log,
            4..6 => Level::Lease,
            6..8 => Level::LeaseOrIndex,
            8 => Level::LeaderLocal,
            9..11 => Level::Bounded { max_age: ms(self.rng.random_range(20..1500)) },
            11 => Level::Session { min_revision: self.seen },
            _ => Level::Eventual,
        }
    }

    async fn read(&mut self) {
        let level = self.level();
        let keys = match self.rng.random_range(0..3) {
            0 => KeyRange::prefix("k/"),
            _ => KeyRange::key(key(&mut self.rng)),
        };
        let mut range = Range::new(keys);
        if self.rng.random_bool(0.2) {
            range.limit = self.rng.random_range(1..4);
            range.sort_by = if self.rng.random_bool(0.5) { SortBy::ModRevision } else { SortBy::Key };
            range.descending = self.rng.random_bool(0.5);
        }
        let route = match (level, self.rng.random_range(0..4)) {
            (Level::LeaderLocal, _) => Route::Leader,
            (_, 0) => Route::Member(self.rng.random_range(1..=self.clients.world.members.len() as u64)),
            (_, 1) => Route::Follower,
            _ => Route::Any,
        };
        let timeout = ms(self.rng.random_range(200..2000));
        self.read_with(range, Consistency { level, route }, timeout).await;
    }

    async fn read_with(&mut self, range: Range, consistency: Consistency, timeout: std::time::Duration) {
        let options = CallOptions { timeout: Some(timeout), ..CallOptions::default() };
        let (began, level) = (now(), consistency.level);
        let answer = self.client.range_with(range.clone(), consistency, options).await;
        let outcome = Outcome::read(answer);
        self.note(&format!("read {level}"), began, Call::Read { range, level }, outcome);
    }
}
