//! The rows of the table: each public call, and what it needs of its cluster.

use std::{future::pending, time::Duration};

use futures::{FutureExt, TryStreamExt, future::LocalBoxFuture};
use quorate::{
    AuthApi, AuthChange, Bytes, Client, Consistency, Delete, Error, Grant, KeyRange, LeaseId, Level,
    MemberChange, NewMember, Node, Op, Put, Range, Scan, Store, Tenure, Txn, Watch, WatchUpdate,
    recipes::{LockOptions, Recipes, once::YEAR},
};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use self::Needs::{Disk, Leader, OneAttempt, OwnCopy, Patience, Quorum, Room};
use crate::{
    node_and_client::member::{LONG, options},
    support::ports,
};
use quorate_client::recipes::acquire::{Policy, acquire};

/// This key is put, and the lock [`TAKEN`] is released, once the state has passed.
pub const DONE: &str = "done";
pub const TAKEN: &str = "taken";
/// The name of a user and of a role.
pub const KNOWN: &str = "known";

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Needs {
    /// Only the member's own copy of the data.
    OwnCopy,
    /// A leader that a quorum has confirmed a moment ago.
    Leader,
    Quorum,
    /// A quorum, for a write that no session can repeat once it was sent.
    OneAttempt,
    /// A quorum, and free disk space.
    Disk,
    /// A quorum, free disk space, and room in the index.
    Room,
    /// The call has no deadline, and outlasts whatever can pass or be cured.
    Patience,
}

pub struct Row<S> {
    /// The methods that the row calls, and perhaps a remark in brackets.
    pub name: &'static str,
    pub needs: Needs,
    pub call: Box<dyn Fn(Caller<S>) -> Call>,
}

type Call = LocalBoxFuture<'static, Result<(), Error>>;

/// What a row gets.
pub struct Caller<S> {
    pub store: S,
    /// A key, lock or name that no other row uses.
    pub key: String,
    /// Cancelled once the row has opened what it needs.
    pub is_prepared: CancellationToken,
    pub state_begins: CancellationToken,
}

impl<S: Store> Caller<S> {
    /// Ends the row's preparation, and waits until its call is due.
    async fn begin(&self) -> &S {
        self.is_prepared.cancel();
        self.state_begins.cancelled().await;
        &self.store
    }

    fn key(&self) -> Bytes {
        self.key.clone().into()
    }

    fn lock(&self) -> LockOptions {
        LockOptions::new(self.key())
    }

    async fn lease(&self) -> Result<LeaseId, Error> {
        Ok(self.store.grant(Grant { id: 0, ttl: LONG, session: false }, options()).await?.result.id)
    }

    fn scan(&self) -> Scan {
        Scan { keys: KeyRange::prefix(self.key()), revision: 0, keys_only: false }
    }
}

fn add_replica() -> MemberChange {
    MemberChange::Add(NewMember { peer_addr: ports::free_addr(), is_replica: true, ..NewMember::default() })
}

/// A leader's work, which writes until the state has passed.
async fn work<S: Store>(tenure: Tenure<S>) -> Result<(), Error> {
    loop {
        tenure.store().put("work", "").guarded(&tenure).await?;
        if tenure.store().get(DONE).await?.kv.is_some() {
            return Ok(());
        }
        sleep(Duration::from_millis(500)).await;
    }
}

/// Lists rows as `"name", needs, |caller| { body };`. A body fails the row with `?`.
macro_rules! rows {
    ($($name:literal, $needs:expr, |$it:ident| $body:block;)*) => {
        vec![$(Row {
            name: $name,
            needs: $needs,
            call: Box::new(|$it| async move { let _output = $body; Ok(()) }.boxed_local()),
        }),*]
    };
}

pub trait Handle: Store + AuthApi {
    const NAME: &str;
    const MOVES_ON: bool;

    fn of(node: &Node, client: Client) -> Self;

    /// The calls that only this handle has, or that no trait has.
    fn own_rows() -> Vec<Row<Self>>;

    fn rows() -> Vec<Row<Self>> {
        [reads(), writes(), leases(), users(), streams(), locks(), loops(), Self::own_rows()]
            .into_iter()
            .flatten()
            .collect()
    }
}

impl Handle for Node {
    const NAME: &str = "Node";
    const MOVES_ON: bool = false;

    fn of(node: &Node, _: Client) -> Node {
        node.clone()
    }

    fn own_rows() -> Vec<Row<Node>> {
        rows! {
            "delete (prev_kv)", Quorum, |it| { it.begin().await.delete(it.key()).prev_kv().await? };
            "state_hash", OwnCopy, |it| { it.begin().await.state_hash(0).await? };
            "defragment", OwnCopy, |it| {
                match it.begin().await.defragment(options()).await {
                    // The disk may have no room for the copy.
                    Err(Error::NoSpace { .. }) => {}
                    done => done?,
                }
            };
            "lease_owners", Quorum, |it| { it.begin().await.lease_owners(options()).await? };
            "backup", Quorum, |it| {
                let backup = it.begin().await.backup(Consistency::default(), options()).await?;
                backup.parts.try_collect::<Vec<_>>().await?
            };
            "change_members", OneAttempt, |it| {
                it.begin().await.change_members(add_replica(), false, options()).await?
            };
        }
    }
}

impl Handle for Client {
    const NAME: &str = "Client";
    const MOVES_ON: bool = true;

    fn of(_: &Node, client: Client) -> Client {
        client
    }

    fn own_rows() -> Vec<Row<Client>> {
        rows! {
            // A client's session would have to store the deleted pairs. A node goes without its session instead.
            "delete (prev_kv)", Disk, |it| { it.begin().await.delete(it.key()).prev_kv().await? };
            "members", OwnCopy, |it| { it.begin().await.members(options()).await? };
            "lease_owners", Quorum, |it| { it.begin().await.lease_owners(options()).await? };
            "backup", Quorum, |it| {
                let backup = it.begin().await.backup(Consistency::default(), options()).await?;
                backup.parts.try_collect::<Vec<_>>().await?
            };
            "change_members", OneAttempt, |it| {
                it.begin().await.change_members(add_replica(), false, options()).await?
            };
        }
    }
}

fn reads<S: Store>() -> Vec<Row<S>> {
    rows! {
        "get", Quorum, |it| { it.begin().await.get(it.key()).await? };
        "get (log)", Quorum, |it| { it.begin().await.get(it.key()).at(Level::Log).await? };
        "get (lease)", Leader, |it| { it.begin().await.get(it.key()).at(Level::Lease).await? };
        "get (lease or index)", Leader, |it| { it.begin().await.get(it.key()).at(Level::LeaseOrIndex).await? };
        "get (bounded)", OwnCopy, |it| { it.begin().await.get(it.key()).at(Level::Bounded { max_age: LONG }).await? };
        "get (session)", OwnCopy, |it| { it.begin().await.get(it.key()).at(Level::Session { min_revision: 1 }).await? };
        "get (eventual)", OwnCopy, |it| { it.begin().await.get(it.key()).at(Level::Eventual).await? };
        "typed", Quorum, |it| { it.begin().await.typed::<u64>().get(it.key()).await? };
        "range", Quorum, |it| { it.begin().await.range(KeyRange::prefix(it.key())).await? };
        "range (stream)", Quorum, |it| { it.begin().await.range(KeyRange::prefix(it.key())).stream().await? };
        "range_with", Quorum, |it| {
            it.begin().await.range_with(Range::new(KeyRange::key(it.key())), Consistency::default(), options()).await?
        };
        "scan", Quorum, |it| { it.begin().await.scan(it.scan(), Consistency::default(), options()).await? };
        "scan (eventual)", OwnCopy, |it| { it.begin().await.scan(it.scan(), Level::Eventual.into(), options()).await? };
        "txn (that only reads)", Quorum, |it| { it.begin().await.txn().then(Op::get(it.key())).await? };
    }
}

fn writes<S: Store>() -> Vec<Row<S>> {
    rows! {
        "put", Room, |it| { it.begin().await.put(it.key(), "").await? };
        "put (ttl)", Room, |it| { it.begin().await.put(it.key(), "").ttl(LONG).await? };
        "put_with", Room, |it| {
            it.begin().await.put_with(Put { key: it.key(), prev_kv: true, ..Put::default() }, options()).await?
        };
        "txn", Room, |it| { it.begin().await.txn().then(Op::put(it.key(), "")).await? };
        "txn_with", Room, |it| {
            let txn = Txn { then_ops: vec![Op::put(it.key(), "")], ..Txn::default() };
            it.begin().await.txn_with(txn, options()).await?
        };
        "update", Room, |it| { it.begin().await.update(it.key(), |_| "").await? };
        "try_update", Room, |it| { it.begin().await.try_update(it.key(), |_| Ok::<_, Error>(Some(""))).await? };
        "update_many", Room, |it| { it.begin().await.update_many([it.key()], |_| Ok::<_, Error>([Some("")])).await? };
        "delete", Quorum, |it| { it.begin().await.delete(it.key()).await? };
        "delete_with", Quorum, |it| {
            it.begin().await.delete_with(Delete { keys: KeyRange::prefix(it.key()), prev_kv: false }, options()).await?
        };
        "compact", OneAttempt, |it| {
            match it.begin().await.compact(2, options()).await {
                // The leader may have compacted by itself.
                Err(Error::Compacted { .. }) => {}
                compacted => compacted.map(drop)?,
            }
        };
    }
}

fn leases<S: Store>() -> Vec<Row<S>> {
    rows! {
        "grant", Disk, |it| { it.begin().await; it.lease().await? };
        "leases", Quorum, |it| { it.begin().await.leases(0, 0, options()).await? };
        "revoke", Quorum, |it| {
            let lease = it.lease().await?;
            it.begin().await.revoke(lease, options()).await?
        };
        "keep_alive", Quorum, |it| {
            let lease = it.lease().await?;
            it.begin().await.keep_alive(lease, options()).await?
        };
        "time_to_live", Quorum, |it| {
            let lease = it.lease().await?;
            it.begin().await.time_to_live(lease, None, options()).await?
        };
        "lease", Disk, |it| { it.begin().await.lease(LONG).await? };
        "register", Room, |it| { let _registration = it.begin().await.register(it.key(), "").await?; };
    }
}

fn users<S: Store + AuthApi>() -> Vec<Row<S>> {
    rows! {
        "auth_status", Quorum, |it| { it.begin().await.auth_status(options()).await? };
        "user", Quorum, |it| { it.begin().await.user(KNOWN, options()).await? };
        "users", Quorum, |it| { it.begin().await.users(options()).await? };
        "role", Quorum, |it| { it.begin().await.role(KNOWN, options()).await? };
        "roles", Quorum, |it| { it.begin().await.roles(options()).await? };
        "change_auth", OneAttempt, |it| {
            it.begin().await.change_auth(AuthChange::AddRole { role: it.key.clone() }, options()).await?
        };
    }
}

fn streams<S: Store>() -> Vec<Row<S>> {
    rows! {
        "watch", OwnCopy, |it| { let _updates = it.begin().await.watch(it.key()).await?; };
        "watch_with", OwnCopy, |it| {
            let _updates = it.begin().await.watch_with(Watch::new(KeyRange::key(it.key()))).await?;
        };
        "watch (open)", Patience, |it| {
            let mut updates = it.store.watch(DONE).await?;
            it.begin().await;
            while !matches!(updates.try_next().await?.expect("no end"), WatchUpdate::Events { .. }) {}
        };
        "mirror", Quorum, |it| { it.begin().await.mirror(it.key()).await? };
        "mirror (eventual)", OwnCopy, |it| { it.begin().await.mirror(it.key()).at(Level::Eventual).await? };
        "sync", Quorum, |it| {
            let mirror = it.store.mirror(it.key()).await?;
            it.begin().await;
            mirror.sync().await?
        };
        "changed", Patience, |it| {
            let mut mirror = it.store.mirror(DONE).await?;
            it.begin().await;
            while mirror.changed().await?.is_empty() {}
        };
        "leader", Quorum, |it| { it.begin().await.leader(it.key()).await? };
        "observe", Quorum, |it| { let _leaders = it.begin().await.observe(it.key(), 0).await?; };
        "observe (open)", Patience, |it| {
            let mut leaders = it.store.observe(TAKEN, 0).await?;
            let first = leaders.try_next().await?.expect("no end").leader;
            it.begin().await;
            while leaders.try_next().await?.expect("no end").leader == first {}
        };
    }
}

fn locks<S: Store>() -> Vec<Row<S>> {
    rows! {
        "lock", Room, |it| { let _lock = it.begin().await.lock(it.key()).await?; };
        "try_lock", Room, |it| { it.begin().await.try_lock(it.lock()).await?.map(drop).expect("it is free") };
        "elect", Room, |it| { let _leadership = it.begin().await.elect(it.key()).await?; };
        "release", Quorum, |it| {
            let lock = it.store.lock(it.key()).ttl(LONG).await?;
            it.begin().await;
            lock.release().await?
        };
        "resign", Quorum, |it| {
            let leadership = it.store.elect(it.key()).ttl(LONG).await?;
            it.begin().await;
            leadership.resign().await?
        };
        "proclaim", Room, |it| {
            let leadership = it.store.elect(it.key()).ttl(LONG).await?;
            it.begin().await;
            leadership.proclaim("new").await?
        };
        "lock (queued)", Patience, |it| {
            let lock = LockOptions { ttl: LONG, ..LockOptions::new(TAKEN) };
            let queued = it.is_prepared.clone();
            let _lock = acquire(&it.store, lock, Policy::default(), pending(), |_| queued.cancel()).await?;
        };
    }
}

fn loops<S: Store>() -> Vec<Row<S>> {
    rows! {
        "ready", Patience, |it| { it.begin().await.ready().await? };
        "run", Patience, |it| { it.begin().await.elect(it.key()).run(work).await? };
        "run run_until (leading)", Patience, |it| {
            let lead = async |tenure| {
                it.begin().await;
                work(tenure).await
            };
            it.store.elect(it.key()).run(lead).await?
        };
        "run (standing by)", Patience, |it| {
            it.begin().await.elect(TAKEN).run(work).await?
        };
        "once_per", Patience, |it| {
            let job = async |_| Ok::<_, Error>(());
            it.begin().await.lock(it.key()).once_per(YEAR, job).await?.expect("the job has run")
        };
        "job (behind another host)", Patience, |it| {
            let job = async |_| Ok::<_, Error>(());
            it.begin().await.lock(TAKEN).job("job").once_per(YEAR, job).await?.expect("the job has run")
        };
    }
}
