//! Holds an outage until every timer, backoff and retry budget has run out, and then heals it. Each client's work late
//! in the outage, and after it, is compared with its work before.

use std::{cell::Cell, ops::Range, sync::Arc, time::Duration};

use futures::future::select_all;
use libtest_mimic::{Failed, Trial};
use quorate_client::ClientBuilder;
use quorate_types::{Level, NodeId};
use rand::{RngExt, SeedableRng, rngs::SmallRng, seq::SliceRandom};
use tokio::time::sleep;

use super::{
    Shape,
    callers::{Caller, Work},
    simulate_with,
};
use crate::{
    nemesis::CLIENTS,
    sizing::{FOLLOWER, LEADER, lead},
    world::{World, client_addr, ms, now},
};

/// The part of its rate that each kind of call must keep.
const SHARE_MIN: f64 = 0.9;
/// The same for a lock and its release, if the clients cannot reach the leader. A follower must then forward the
/// grant, the entry and the release one after the other. That adds four round trips to each cycle.
const FORWARDED_LOCK_SHARE_MIN: f64 = 0.85;

// The periods, in seconds from the start of the clients.
const BEFORE: Range<u64> = 1..6;
/// Clients that start during the outage do so at this time.
const LATECOMERS_START: u64 = 16;
/// Lasts long enough for a client to try a faulty member again after its longest backoff.
const LATE: Range<u64> = 26..71;
/// Lasts long enough for a client to return after its longest backoff.
const AFTER: Range<u64> = 79..109;

/// Messages are held and not dropped, because a partition in turmoil refuses new connections at once.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// Clients still reach the member.
    IsCutOff,
    Vanishes,
    IsPaused,
    /// Only the clients cannot reach the member.
    IsOutOfReach,
    SyncsSlowly,
}

impl Fault {
    const ALL: [Fault; 5] =
        [Fault::IsCutOff, Fault::Vanishes, Fault::IsPaused, Fault::IsOutOfReach, Fault::SyncsSlowly];

    fn switch(self, world: &World, id: NodeId, is_on: bool) {
        let member = world.member(id);
        let peers = world.members.iter().filter(|other| other.id != id).map(|other| other.name());
        let change: fn(String, String) = if is_on { turmoil::hold } else { turmoil::release };
        let change_link = |other| change(member.name(), other);

        match self {
            Fault::IsCutOff => peers.for_each(change_link),
            Fault::Vanishes => peers.chain([CLIENTS.to_owned()]).for_each(change_link),
            Fault::IsOutOfReach => change_link(CLIENTS.to_owned()),
            Fault::IsPaused if is_on => member.pause(),
            Fault::IsPaused => member.resume(),
            Fault::SyncsSlowly => member.disk.fix_sync_time(ms(if is_on { 300 } else { 1 })),
        }
    }
}

#[derive(Clone, Debug)]
struct Outage {
    members: u64,
    faults: Vec<(NodeId, Fault)>,
    /// The work of the clients that run from the start.
    regulars: Vec<Work>,
    /// The work of the clients that start during the outage. A regular does each kind too.
    latecomers: Vec<Work>,
}

pub fn tests() -> impl Iterator<Item = Trial> {
    let cases = [
        ("a_follower_stays_cut_off", 3, vec![(FOLLOWER, Fault::IsCutOff)]),
        ("two_of_five_stay_faulty", 5, vec![(LEADER, Fault::IsCutOff), (FOLLOWER, Fault::IsPaused)]),
        ("the_quorum_stays_lost", 3, vec![(LEADER, Fault::Vanishes), (FOLLOWER, Fault::IsCutOff)]),
    ];

    cases.into_iter().map(|(name, members, faults)| {
        let latecomers = vec![Work::Read(Level::Linearizable), Work::Read(Level::Lease), Work::Watch];
        let outage = Outage { members, faults, regulars: Work::ALL.into(), latecomers };
        Trial::test(format!("failover::{name}"), move || outage.simulate(1))
    })
}

/// Simulates the outage that a seed chooses.
pub fn run(seed: u64) -> Result<(), Failed> {
    let outage = Outage::draw(seed);
    println!("{outage:?}");

    // Odd seeds have the default timeouts.
    outage.simulate(seed.wrapping_mul(2) + 1)
}

impl Outage {
    fn draw(seed: u64) -> Outage {
        let mut random = SmallRng::seed_from_u64(seed);
        let members = if random.random_ratio(1, 3) { 5 } else { 3 };
        let loses_quorum = random.random_ratio(1, 5);

        let mut victims: Vec<_> = (1..=members).collect();
        victims.shuffle(&mut random);
        victims.truncate(members as usize / 2 + usize::from(loses_quorum));
        let mut draw_fault = || Fault::ALL[random.random_range(0..Fault::ALL.len())];
        let faults = victims.into_iter().map(|id| (id, draw_fault())).collect();

        // The first kind is the put, which gives the others something to read and to watch.
        let mut regulars = Work::ALL.to_vec();
        regulars[1..].shuffle(&mut random);
        regulars.truncate(4);
        let latecomers = vec![regulars[1]];
        Outage { members, faults, regulars, latecomers }
    }

    fn simulate(self, seed: u64) -> Result<(), Failed> {
        let shape = Shape { members: self.members, between_members: ms(2), tick: ms(4) };
        simulate_with(seed, shape, |world| self.check(world))
    }

    async fn check(self, world: Arc<World>) -> turmoil::Result {
        lead(&world).await;
        let start = now();
        let callers: Vec<_> =
            self.regulars.iter().chain(&self.latecomers).copied().map(Caller::new).collect();

        tokio::select! {
            biased;
            () = self.strike_and_heal(&world) => {}
            Err(error) = self.call(&world, &callers) => return Err(error),
        }

        let mut violations = Vec::new();
        for caller in &callers {
            let regular = callers.iter().find(|other| other.work == caller.work).expect("a regular");
            if let Err(why) = self.judge(caller, regular, start) {
                violations.push(format!("{:?}: {why}", caller.work));
            }
        }
        if violations.is_empty() { Ok(()) } else { Err(violations.join("; ").into()) }
    }

    async fn strike_and_heal(&self, world: &World) {
        let switch = |is_on| self.faults.iter().for_each(|(id, fault)| fault.switch(world, *id, is_on));

        sleep(Duration::from_secs(BEFORE.end)).await;
        switch(true);
        sleep(Duration::from_secs(LATE.end - BEFORE.end)).await;
        switch(false);
        sleep(Duration::from_secs(AFTER.end - LATE.end)).await;
    }

    /// Runs the callers, each with a client of its own, until one cannot go on.
    async fn call(&self, world: &World, callers: &[Caller]) -> turmoil::Result<!> {
        let newest = Cell::new(0);
        let run = async |(number, caller): (usize, &Caller)| {
            if number >= self.regulars.len() {
                // A lease can be granted only with a quorum.
                let must_wait = caller.work == Work::Renewal && !self.is_of_minority();
                sleep(Duration::from_secs(if must_wait { AFTER.start } else { LATECOMERS_START })).await;
            }

            let client =
                ClientBuilder::new((1..=self.members).map(client_addr)).env(world.client_env()).build()?;
            let Err(error) = caller.run(client, number.to_string(), &newest).await;
            Err(format!("{:?} has ended at {:?}: {error}", caller.work, now()).into())
        };

        select_all(callers.iter().enumerate().map(|caller| Box::pin(run(caller)))).await.0
    }

    fn is_of_minority(&self) -> bool {
        self.faults.len() as u64 <= self.members / 2
    }

    /// Whether some member that the clients reach can do `work` during the outage.
    fn allows(&self, work: Work) -> bool {
        let is_out_of_reach = |(_, fault): &(NodeId, Fault)| matches!(fault, Fault::IsOutOfReach);
        match work {
            Work::Read(Level::Eventual) => true,
            Work::Read(Level::LeaderLocal) if self.faults.iter().any(is_out_of_reach) => false,
            _ => self.is_of_minority(),
        }
    }

    /// The part of its rate that `work` must keep during the outage.
    fn share_min(&self, work: Work) -> f64 {
        let is_forwarded = self.faults.iter().any(|fault| matches!(fault, (LEADER, Fault::IsOutOfReach)));
        if is_forwarded && work == Work::LockAndRelease { FORWARDED_LOCK_SHARE_MIN } else { SHARE_MIN }
    }

    /// Compares the work of `caller` with what `regular` did before the outage.
    fn judge(&self, caller: &Caller, regular: &Caller, start: Duration) -> turmoil::Result {
        let at = |second| start + Duration::from_secs(second);
        let [before, late, after] = [BEFORE, LATE, AFTER].map(|seconds| at(seconds.start)..at(seconds.end));
        let usual = regular.rate(&before)?;
        assert!(usual > 0.0, "{:?} was never done", caller.work);

        let check_rate = |name, period, share_min| {
            let share =
                caller.rate(period).map_err(|error| format!("{name}, a call failed: {error}"))? / usual;
            println!("{:?} has {share:.2} of its rate {name}", caller.work);
            if share < share_min { Err(format!("{share:.2} of its rate {name}")) } else { Ok(()) }
        };
        if self.allows(caller.work) {
            check_rate("late in the outage", &late, self.share_min(caller.work))?;
        }
        check_rate("after the outage", &after, SHARE_MIN)?;

        let answers = caller.answers(&after)?;
        match (1..=self.members).find(|id| !answers.contains(id)) {
            Some(id) if caller.work.is_spread() => Err(format!("it has not returned to member {id}").into()),
            _ => Ok(()),
        }
    }
}
