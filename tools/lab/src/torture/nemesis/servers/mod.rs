//! The faults of the user's servers: `--serve`.
//!
//! Their leader is unknown, so each kind of fault goes to one server after another. After each fault, the run waits until
//! the store works again.
//!
//! - `failover`: the partitions with which a run opens.
//! - `leader`: the pause and the kill that follow them.
//! - `rotation`: the order of the other faults.
//! - `corrupt`: damages a server's files, with the help of `damage`.
//! - `commands`: the user's own faults.
//! - `lifecycle`: stops servers, and handles those that exit on their own.

mod commands;
mod corrupt;
mod damage;
mod failover;
mod leader;
mod lifecycle;
mod rotation;

use std::time::Duration;

use futures::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;

pub(super) use self::damage::Flip;
use self::rotation::{Rotation, Turn};
pub use self::{failover::PARTITION_TIME_MAX, rotation::can_overlap};
use super::{
    FaultInjector, Menu, Nemesis, PlannedFault,
    plan::{FAULT_TIME_MIN, QUIET_TIME, RECOVERY_TIME},
};
use crate::torture::{
    availability::Recovery,
    deployment::faults::{Landings, UserFaults},
};

/// When the servers' faults happen, and for how long.
#[derive(Clone, Copy, Debug, Default)]
pub struct Timing {
    /// How long a partition, a pause or a kill lasts.
    pub fault_time: Duration,
    /// Whether longer partitions follow if none has caused a failover.
    pub seeks_failover: bool,
    /// Whether their time, and that of the search for the leader, is added to the duration of the run.
    pub may_overrun: bool,
    /// Whether the other faults happen during faults of the network.
    pub overlaps: bool,
}

/// Injects the servers' faults.
pub struct Turns {
    pub injector: FaultInjector,
    pub menu: Menu,
    pub commands: UserFaults,
    pub timing: Timing,
    /// `None` if the clients write no keys, which hides whether the store works.
    pub recovery: Option<Recovery>,
    pub duration: Duration,
    pub seed: u64,
}

impl Turns {
    /// Injects faults until the run's time is over, and then ends that phase.
    pub async fn run(self) {
        let FaultInjector { recorder, heal, nodes, .. } = &self.injector;
        let _ends_phase = heal.clone().drop_guard();
        let mut rotation =
            Rotation::new(&self.menu, self.commands.faults.len(), self.timing, *nodes, self.seed);
        let landings = Mutex::new(Landings::new(&self.commands));
        self.injector.wait(QUIET_TIME.saturating_sub(recorder.elapsed())).await;

        // The opening is long, and would leave a short run no time for the overlaps that the user has asked for.
        if self.timing.overlaps {
            for _ in 0..*nodes {
                self.round(&mut rotation, &landings, self.duration).await;
            }
        }

        if self.menu.kinds.contains(&Nemesis::Partition) {
            let trials = self.seek_failover().await;
            self.in_overtime(self.hit_leader(&trials, &mut rotation)).await;
        }

        let end = self.duration + recorder.live().overtime;
        let rounds = async { while self.round(&mut rotation, &landings, end).await {} };
        let timer = async {
            self.injector.wait(end.saturating_sub(recorder.elapsed())).await;
            heal.cancel();
        };
        tokio::join!(rounds, timer);
        self.commands.judge(&landings.lock(), false, recorder);
    }

    /// Injects the next two faults. Returns false if there is none, or no time before the `end`.
    async fn round(&self, rotation: &mut Rotation, landings: &Mutex<Landings>, end: Duration) -> bool {
        let turns = rotation.next_round();
        if let [outer, inner] = &turns[..]
            && self.timing.overlaps
            && self.has_time(end)
        {
            let delayed = async {
                self.injector.wait(self.timing.fault_time / 2).await;
                if self.has_time(end) {
                    self.inject(inner, landings).await;
                }
            };
            self.recovering(async { tokio::join!(self.inject(outer, landings), delayed) }).await;
            return true;
        }

        for turn in &turns {
            if !self.has_time(end) {
                return false;
            }
            self.recovering(self.inject(turn, landings)).await;
        }
        !turns.is_empty()
    }

    /// Returns the time by which the opening must end.
    fn opening_end(&self) -> Duration {
        if self.timing.may_overrun { Duration::MAX } else { self.duration }
    }

    /// Runs a part of the opening that does not count towards the run's duration, if the run may take longer.
    async fn in_overtime(&self, part: impl Future<Output = ()>) {
        self.injector.recorder.set_overtime(self.timing.may_overrun);
        Box::pin(part).await;
        self.injector.recorder.set_overtime(false);
    }

    fn has_time(&self, end: Duration) -> bool {
        !self.injector.heal.is_cancelled() && self.injector.recorder.elapsed() + FAULT_TIME_MIN <= end
    }

    /// The future is boxed, because a debug build copies it to the stack of each function that wraps it.
    fn inject<'a>(&'a self, turn: &'a Turn, landings: &'a Mutex<Landings>) -> BoxFuture<'a, ()> {
        match turn {
            Turn::Command { index, id } => self.run_commands(*index, *id, landings).boxed(),
            Turn::Planned(planned) => self.inject_planned(planned).boxed(),
        }
    }

    async fn inject_planned(&self, planned: &PlannedFault) {
        let Some(nodes) = self.injector.reserve(planned).await else { return };
        let from = self.injector.recorder.now();
        let has_worked = self.has_worked();

        let mut injected = self.injector.carry_out(planned, &nodes).await;
        injected.landed &= has_worked;
        self.injector.record(planned.nemesis, planned.acts_as().fault_kind(), from, injected);
    }

    /// Returns false until the store has acknowledged a write. A fault before that has nothing to test.
    fn has_worked(&self) -> bool {
        self.recovery.as_ref().is_none_or(|recovery| recovery.has_written_since(0))
    }

    /// Runs a fault, and gives the store its time to recover.
    async fn recovering<T>(&self, fault: impl Future<Output = T>) -> T {
        if let Some(recovery) = &self.recovery {
            return recovery.around(fault).await;
        }

        let output = fault.await;
        self.injector.wait(RECOVERY_TIME).await;
        output
    }
}
