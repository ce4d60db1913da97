//! Scenarios: scripts that drive the cluster into a known hazard. Most are paired with a deliberate
//! bug, called the scenario's twin. With the bug enabled, at least one seed must report the expected
//! violation. With it disabled, every seed must pass.
//!
//! A script runs on the clients' host. It queues crashes and partitions, which the simulation loop (the
//! driver) executes between steps.

mod addresses;
mod bandwidth;
mod copies;
mod distance;
mod hedges;
mod joint;
mod leases;
mod local_reads;
mod lock_calls;
mod locks;
mod members;
mod progress;
mod reads;
mod remedies;
mod snapshots;
mod storage;
mod watches;

use std::{
    future::Future,
    ops::ControlFlow,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use quorate_client::{Client, ClientBuilder, api::KvApi};
use quorate_common::env::{Net, Tcp};
use quorate_types::{CallOptions, Consistency, KeyRange, Level, Put, Range, Revision, Route, mutant::Mutant};
use turmoil::Sim;

use crate::{
    nemesis::CLIENTS,
    run::{Report, build, drive, judge, simulating},
    workload::{self, Call, Clients, LIVENESS, Op, Outcome, Parts, Plan, padded},
    world::{BANDWIDTH_MIN, Layout, LocalReads, Loss, Member, World, client_addr, ms, now, set_keepalive},
};

type Script = fn(Arc<Stage>) -> Pin<Box<dyn Future<Output = ()> + Send>>;
type Order = Box<dyn FnOnce(&mut Sim<'static>) + Send>;

/// A named script, with the bug that it must catch.
pub struct Scenario {
    pub name: &'static str,
    pub nodes: u64,
    /// Number of members that join before the script starts.
    joiners: u64,
    /// Number of additional members that the script can admit.
    spares: u64,
    /// The bytes per second that one member can send to another. `None` means no limit.
    bandwidth: Option<u64>,
    local_reads: LocalReads,
    /// The bug that the scenario must catch. `None` if the scenario only has to pass.
    pub twin: Option<Twin>,
    /// How long a follower refuses to vote for another candidate; `None` selects the default.
    promise: Option<Duration>,
    /// How long a silent connection lasts until it is pinged; `None` selects the default.
    keepalive: Option<Duration>,
    script: Script,
}

/// A bug, and a substring of the expected violation. Other violations do not count as a catch.
#[derive(Clone, Copy)]
pub struct Twin {
    pub mutant: Mutant,
    pub violation: &'static str,
}

impl Twin {
    /// Whether one of these violations is the expected one.
    pub fn is_among(&self, violations: &[String]) -> bool {
        violations.iter().any(|violation| violation.contains(self.violation))
    }
}

/// All scenarios.
pub fn all() -> Vec<Scenario> {
    let all = [
        storage::scenarios(),
        snapshots::scenarios(),
        reads::scenarios(),
        joint::scenarios(),
        local_reads::scenarios(),
        leases::scenarios(),
        progress::scenarios(),
        distance::scenarios(),
        remedies::scenarios(),
        locks::scenarios(),
        lock_calls::scenarios(),
        members::scenarios(),
        addresses::scenarios(),
        copies::scenarios(),
        bandwidth::scenarios(),
        watches::scenarios(),
        hedges::scenarios(),
    ];
    all.into_iter().flatten().collect()
}

impl Scenario {
    /// A scenario that only has to pass.
    fn new(name: &'static str, nodes: u64, script: Script) -> Scenario {
        Scenario {
            name,
            nodes,
            joiners: 0,
            spares: 0,
            bandwidth: None,
            local_reads: LocalReads::None,
            twin: None,
            promise: None,
            keepalive: None,
            script,
        }
    }

    /// Adds the bug that the scenario must catch, and the expected violation.
    fn catches(self, mutant: Mutant, violation: &'static str) -> Scenario {
        Scenario { twin: Some(Twin { mutant, violation }), ..self }
    }

    /// Adds `joiners` members to the cluster before the script starts.
    fn growing_by(self, joiners: u64) -> Scenario {
        Scenario { joiners, ..self }
    }

    /// Adds a spare member that the script can admit.
    fn with_spare(self) -> Scenario {
        Scenario { spares: 1, ..self }
    }

    /// Limits the links between members to the lowest supported bandwidth.
    fn on_slow_links(self) -> Scenario {
        Scenario { bandwidth: Some(BANDWIDTH_MIN), ..self }
    }

    /// Sets how long a follower refuses to vote for another candidate.
    fn promising(self, promise: Duration) -> Scenario {
        Scenario { promise: Some(promise), ..self }
    }

    /// Keeps silent connections open for as long as real ones.
    fn with_real_keepalive(self) -> Scenario {
        Scenario { keepalive: Some(Tcp.keepalive()), ..self }
    }

    /// Runs the scenario once. If `protected` is set, its bug is disabled. Otherwise the run ends as soon as
    /// the bug is caught.
    pub fn play(&self, seed: u64, protected: bool) -> Report {
        let twin = self.twin.filter(|_| !protected);
        simulating(seed, twin.map(|twin| twin.mutant), || {
            let (founders, joiners) = (self.nodes, self.joiners + self.spares);
            let layout =
                Layout { founders, joiners, bandwidth: self.bandwidth, local_reads: self.local_reads };
            let world = World::new(seed, layout, true);
            world.members.iter().for_each(|member| member.set_promise(self.promise));
            set_keepalive(self.keepalive);
            let parts = Parts { kv: false, locks: false, leases: false, watches: false, registers: false };
            let clients = Clients::new(
                world.clone(),
                Plan {
                    seed,
                    length: Duration::ZERO,
                    parts,
                    clocks: true,
                    auth: false,
                    has_tiny_limits: false,
                },
            );
            let stage =
                Arc::new(Stage { clients: clients.clone(), orders: Mutex::default(), serial: Mutex::new(0) });
            let mut sim = build(&world, seed);
            let (script, at, ends) = (self.script, stage.clone(), clients.clone());
            let joiners = self.joiners as usize;
            sim.client(CLIENTS, async move {
                at.grow(joiners).await;
                script(at.clone()).await;
                at.heal().await;
                workload::finish(&ends).await;
                Ok(())
            });
            let ended = drive(&mut sim, |sim| {
                stage.run_queued(sim);
                // A cluster that a bug has damaged can panic in ways that abort the process.
                let is_caught = twin.is_some_and(|twin| twin.is_among(&world.trace.violations()));
                if is_caught { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            });
            judge(&clients, sim, ended)
        })
    }
}

/// The script's handle to the cluster.
pub struct Stage {
    pub clients: Arc<Clients>,
    orders: Mutex<Vec<Order>>,
    serial: Mutex<u64>,
}

impl Stage {
    fn world(&self) -> &Arc<World> {
        &self.clients.world
    }

    fn member(&self, id: u64) -> &Arc<Member> {
        self.world().member(id)
    }

    fn run_queued(&self, sim: &mut Sim<'static>) {
        let orders = std::mem::take(&mut *self.orders.lock().unwrap_or_else(PoisonError::into_inner));
        orders.into_iter().for_each(|order| order(sim));
    }

    /// Queues an action for the driver and waits until it has run.
    async fn order(&self, order: impl FnOnce(&mut Sim<'static>) + Send + 'static) {
        let (sender, done) = tokio::sync::oneshot::channel();
        let order: Order = Box::new(move |sim| {
            order(sim);
            let _ = sender.send(());
        });
        self.orders.lock().unwrap_or_else(PoisonError::into_inner).push(order);
        let _ = done.await;
    }

    /// Crashes a member. With `again`, it restarts immediately.
    pub async fn crash(&self, id: u64, loss: Loss, again: bool) {
        let member = self.member(id).clone();
        self.order(move |sim| {
            member.crash(loss);
            sim.crash(member.name());
            if again {
                sim.bounce(member.name());
            }
        })
        .await;
    }

    /// Adds `count` members, one at a time, and waits for each to become a voter.
    async fn grow(&self, count: usize) {
        for member in self.world().members.iter().filter(|member| !member.is_admitted()).take(count) {
            self.add_voter(member.id, 0).await;
        }
    }

    /// Lets member `id` join in place of the voter `replaces`, or of none if that is 0. Waits until it votes.
    async fn add_voter(&self, id: u64, replaces: u64) {
        self.member(id).admit(false, replaces);
        self.start(id).await;
        while !self.member(id).is_voter() {
            tokio::time::sleep(ms(5)).await;
        }
    }

    /// Starts a member that is down.
    pub async fn start(&self, id: u64) {
        let name = self.member(id).name();
        self.order(move |sim| sim.bounce(name)).await;
    }

    /// Applies `change` to each link between member `id` and another member.
    async fn links(&self, id: u64, change: impl Fn(&Sim<'static>, &str, &str) + Send + 'static) {
        let name = self.member(id).name();
        let others: Vec<_> = self.others(id).into_iter().map(|id| self.member(id).name()).collect();
        self.order(move |sim| others.iter().for_each(|other| change(sim, &name, other))).await;
    }

    /// Isolates a member from the other members. Clients still reach it.
    pub async fn isolate(&self, id: u64) {
        self.links(id, |sim, one, other| sim.partition(one, other)).await;
    }

    /// Reconnects an isolated member.
    pub async fn join(&self, id: u64) {
        self.links(id, |sim, one, other| sim.repair(one, other)).await;
    }

    /// Drops everything that one member sends to another.
    pub async fn cut_one_way(&self, from: u64, to: u64) {
        let (from, to) = (self.member(from).name(), self.member(to).name());
        self.order(move |sim| sim.partition_oneway(from, to)).await;
    }

    /// Delays all messages between a member and the others until they are released.
    pub async fn hold(&self, id: u64) {
        self.links(id, |sim, one, other| sim.hold(one, other)).await;
    }

    /// Delivers the delayed messages, and isolates the member from then on.
    pub async fn release_and_isolate(&self, id: u64) {
        let change = |sim: &Sim<'static>, one: &str, other: &str| {
            sim.release(one, other);
            sim.partition(one, other);
        };
        self.links(id, change).await;
    }

    /// Sets the latency between two members to 20–40 ms.
    pub async fn slow_down(&self, a: u64, b: u64) {
        let (a, b) = (self.member(a).name(), self.member(b).name());
        self.order(move |sim| {
            sim.set_link_latency(a.as_str(), b.as_str(), ms(20));
            sim.set_link_max_message_latency(a.as_str(), b.as_str(), ms(40));
        })
        .await;
    }

    /// Sets the round trip between a member and each of the others.
    pub async fn move_away(&self, id: u64, round_trip: Duration) {
        self.links(id, move |sim, one, other| sim.set_link_latency(one, other, round_trip / 2)).await;
    }

    /// Cuts the link between two members.
    pub async fn cut(&self, a: u64, b: u64) {
        let (a, b) = (self.member(a).name(), self.member(b).name());
        self.order(move |sim| sim.partition(a, b)).await;
    }

    /// Delivers the delayed messages between two members, and those that follow.
    pub async fn release_link(&self, a: u64, b: u64) {
        let (a, b) = (self.member(a).name(), self.member(b).name());
        self.order(move |sim| sim.release(a, b)).await;
    }

    /// Repairs all links and stalled disks. Members that are down stay down.
    pub async fn heal(&self) {
        let names: Vec<_> = self.world().members.iter().map(|member| member.name()).collect();
        self.world().members.iter().for_each(|member| member.disk.stall(Duration::ZERO));
        self.order(move |sim| {
            for (at, a) in names.iter().enumerate() {
                for b in &names[at + 1..] {
                    sim.repair(a.as_str(), b.as_str());
                    sim.release(a.as_str(), b.as_str());
                }
            }
        })
        .await;
    }

    pub fn others(&self, id: u64) -> Vec<u64> {
        self.world().members.iter().map(|member| member.id).filter(|other| *other != id).collect()
    }

    /// Waits until a member other than `not` is the leader and has a quorum. Returns its id.
    pub async fn leader(&self, not: Option<u64>) -> u64 {
        let deadline = now() + LIVENESS;
        loop {
            assert!(now() < deadline, "liveness: no leader is ready");
            for member in &self.world().members {
                let Some(node) = member.node().filter(|_| Some(member.id) != not) else { continue };
                let status = node.status().await;
                if status.leader_id == Some(member.id) && (status.ready || member.is_ready_after_restart()) {
                    return member.id;
                }
            }
            tokio::time::sleep(ms(5)).await;
        }
    }

    /// A client that knows only these members, and does not retry writes.
    pub fn client_of(&self, ids: &[u64]) -> Client {
        self.client_for(ids, ms(150))
    }

    /// Like [`client_of`](Self::client_of), with a custom timeout.
    pub fn client_for(&self, ids: &[u64], timeout: Duration) -> Client {
        ClientBuilder::new(ids.iter().map(|id| client_addr(*id)))
            .timeout(timeout)
            .connect_timeout(ms(200))
            .sessions(false)
            .env(self.world().client_env())
            .build()
            .expect("endpoints are valid")
    }

    fn mark(&self) -> String {
        let mut serial = self.serial.lock().unwrap_or_else(PoisonError::into_inner);
        *serial += 1;
        format!("s{serial}")
    }

    /// Writes a unique value, followed by `padding` bytes. Returns whether the write was
    /// acknowledged.
    pub async fn put(&self, client: &Client, key: &str, padding: usize) -> bool {
        self.put_asking(client, key, padding, false).await
    }

    /// Like [`Self::put`], but asks for the previous pair if `prev_kv` is set.
    pub async fn put_asking(&self, client: &Client, key: &str, padding: usize, prev_kv: bool) -> bool {
        let mark = self.mark();
        let put = Put { key: key.to_owned().into(), value: padded(&mark, padding), prev_kv, lease: 0 };
        let began = now();
        let outcome = Outcome::written(client.put_with(put, CallOptions::default()).await);
        self.note(began, Call::Write { mark, session: false }, outcome)
    }

    /// Writes until a write is acknowledged.
    pub async fn put_until_acked(&self, client: &Client, key: &str) {
        while !self.put(client, key, 0).await {
            tokio::time::sleep(ms(10)).await;
        }
    }

    /// Writes until a write is acknowledged, and returns its revision.
    pub async fn put_at(&self, client: &Client, key: &str) -> Revision {
        self.put_until_acked(client, key).await;
        let last = |op: &Op| op.outcome.revision().filter(|_| matches!(op.call, Call::Write { .. }));
        self.clients.history().ops.iter().rev().find_map(last).unwrap_or(0)
    }

    /// Reads from one member. Returns whether the read succeeded.
    pub async fn read(&self, client: &Client, level: Level, id: u64) -> bool {
        self.read_at(client, level, id, 0).await
    }

    /// Reads from one member at a revision, where 0 is the newest.
    pub async fn read_at(&self, client: &Client, level: Level, id: u64, revision: Revision) -> bool {
        let range = Range { revision, ..Range::new(KeyRange::prefix("k")) };
        let consistency = Consistency { level, route: Route::Member(id) };
        let began = now();
        let answer = client.range_with(range.clone(), consistency, CallOptions::default()).await;
        let outcome = Outcome::read(answer);
        self.note(began, Call::Read { range, level }, outcome)
    }

    fn note(&self, began: Duration, call: Call, outcome: Outcome) -> bool {
        let ok = outcome.name() == "ok";
        self.world().trace.event("script", format!("{call}: {outcome}"));
        let op = Op { client: 0, began, ended: now(), call, outcome };
        self.clients.history().ops.push(op);
        ok
    }

    /// Waits until `done` returns true, for at most five seconds.
    pub async fn until(&self, mut done: impl FnMut() -> bool) {
        let deadline = now() + Duration::from_secs(5);
        while !done() && now() < deadline {
            tokio::time::sleep(ms(2)).await;
        }
    }
}
