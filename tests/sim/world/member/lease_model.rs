//! Replays a member's decisions about read leases through the steps of the model (`tools/model`). The model has
//! been searched for stale reads, and that says something about the code only if the code never does what the model
//! forbids.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use quorate::Node;
use quorate_common::env::{Clock, Moment};
use quorate_model as model;
use quorate_raft::read_lease::{Event, Lease, LeaseOrigin, Position};

use super::Member;

/// The model's view of one run of a member.
struct Replay {
    leases: model::Leases,
    /// The time of the last event, on the member's clock.
    at: Moment,
    /// The share of its own lease that a leader may grant.
    grant_share: f64,
}

/// Checks every event of this run of the member. Only the first mismatch is reported, since the model's state means
/// nothing afterwards.
pub fn follow(member: &Arc<Member>, node: &Node) {
    let grant_share = 1.0 - node.config().clock_drift_max;
    let replay = Replay { leases: model::Leases::default(), at: member.clock.now(), grant_share };
    let (replay, member) = (Mutex::new(Some(replay)), Arc::downgrade(member));
    node.member().observe_read_leases(Box::new(move |event| {
        let Some(member) = member.upgrade() else { return };
        let Some(world) = member.world() else { return };
        if let Some(cell) = coverage(event) {
            world.cover(cell);
        }
        let mut replay = replay.lock().unwrap_or_else(PoisonError::into_inner);
        // While a host's timers leap, the simulator's time goes back between two steps. The model's never does.
        let now = member.clock.now();
        let Some(mut current) = replay.take().filter(|replay| replay.at <= now) else { return };
        current.leases.elapse(nanos(now.since(current.at)));
        current.at = now;
        match current.take(event, &member) {
            true => *replay = Some(current),
            false => {
                world.trace.violation(format!("model: n{} {event:?} in {:?}", member.id, current.leases))
            }
        }
    }));
}

fn coverage(event: Event) -> Option<&'static str> {
    match event {
        Event::Read(LeaseOrigin::Quorum, _) => Some("read from the leader's lease"),
        Event::Read(LeaseOrigin::Leader, _) => Some("read from a grant"),
        Event::Recalled(_) => Some("grant recalled"),
        _ => None,
    }
}

impl Replay {
    /// Takes the model's step for an event. Returns whether the model allows it.
    fn take(&mut self, event: Event, member: &Member) -> bool {
        let leases = &mut self.leases;
        match event {
            Event::Asked(from) => leases.ask(source(from)),
            Event::Answered(from, terms) => {
                leases.obtain(source(from), lease(terms));
                return from == LeaseOrigin::Quorum
                    || member.last_index().is_none_or(|last| last <= terms.floor.index);
            }
            Event::Voided(_) => leases.void(),
            Event::Disclosed(at) | Event::Acknowledged(at) => leases.expose(position(at)),
            Event::Read(_, index) => return leases.read_index().is_some_and(|needed| needed <= index),
            Event::Received(from, at) => leases.record_receipt(from as usize, position(at)),
            Event::Passed(at) if leases.may_pass(position(at)) => leases.pass(position(at)),
            Event::Passed(_) => return false,
            Event::Granted(to, terms) => {
                let (made, most) = (lease(terms), leases.grant(to as usize, terms.floor.term));
                // One nanosecond allows for rounding.
                let longest = |most: model::Lease| (most.duration as f64 * self.grant_share) as u64 + 1;
                return most.is_some_and(|most| made.floor >= most.floor && made.duration <= longest(most));
            }
            Event::Recalled(from) => leases.recalled(from as usize),
            Event::Yielded => return leases.may_yield(),
        }
        true
    }
}

fn nanos(time: Duration) -> u64 {
    time.as_nanos() as u64
}

fn position(Position { term, index }: Position) -> model::Position {
    (term, index)
}

fn source(source: LeaseOrigin) -> model::LeaseOrigin {
    match source {
        LeaseOrigin::Quorum => model::LeaseOrigin::Quorum,
        LeaseOrigin::Leader => model::LeaseOrigin::Leader,
    }
}

fn lease(Lease { floor, duration, is_lendable }: Lease) -> model::Lease {
    model::Lease { floor: position(floor), duration: nanos(duration), is_lendable }
}
