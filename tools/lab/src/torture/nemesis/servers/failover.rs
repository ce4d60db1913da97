//! The opening: each server is isolated in turn. If that causes no failover, the servers that may be the leader are
//! isolated again, for longer. A leader that acknowledges writes alone loses them only once it has been replaced.

use std::time::Duration;

use quorate_check::history::FaultKind;
use quorate_types::NodeId;
use tokio::time::Instant;

use super::Turns;
use crate::torture::{
    availability::{Reaction, reaction},
    cluster::proxy::Network,
    external::first_server,
    nemesis::{Injected, Nemesis, names},
};

/// The length of a longer partition, unless the store fails over sooner.
pub const PARTITION_TIME_MAX: Duration = Duration::from_secs(30);

/// How long such a partition goes on after the failover, so that the new leader takes writes of its own.
const AFTERMATH: Duration = Duration::from_secs(2);

const POLL_INTERVAL: Duration = Duration::from_millis(500);

impl Turns {
    /// Runs the opening. Returns the time by which it extends the run.
    pub(super) async fn seek_failover(&self) -> Duration {
        let Turns { injector, timing, .. } = self;
        let end = if timing.may_overrun { Duration::MAX } else { self.duration };

        let mut reactions = Vec::new();
        for id in 1..=injector.nodes {
            if !self.has_time(end) {
                break;
            }
            reactions.push((self.isolate(id, timing.fault_time).await, id));
        }

        let began = injector.recorder.elapsed();
        if timing.seeks_failover && self.recovery.is_some() {
            // A run of a fixed length keeps half of its remaining time for its other faults.
            let has_others = self.menu.kinds.len() + self.commands.faults.len() > 1;
            let left = end.saturating_sub(began);
            self.isolate_longer(&mut reactions, began + if has_others { left / 2 } else { left }).await;
        }

        // A store without a leader has no failover. It has shown that it can do without each of its members.
        let shut_out = reactions.iter().filter(|(reaction, _)| *reaction == Some(Reaction::ShutOut)).count();
        if has_failed_over(&reactions) || shut_out as u64 == injector.nodes {
            injector.recorder.failover();
        }

        if timing.may_overrun { injector.recorder.elapsed() - began } else { Duration::ZERO }
    }

    /// Isolates the servers that may be the leader, the likeliest first, until the store fails over or the `end` has come.
    async fn isolate_longer(&self, reactions: &mut [(Option<Reaction>, NodeId)], end: Duration) {
        reactions.sort();
        for at in 0..reactions.len() {
            let limit = end.saturating_sub(self.injector.recorder.elapsed()).min(PARTITION_TIME_MAX);
            if has_failed_over(reactions) || limit <= self.timing.fault_time || !self.has_time(end) {
                return;
            }

            if let (Some(Reaction::Stopped | Reaction::Unnoticed), id) = reactions[at] {
                reactions[at].0 = self.isolate(id, limit).await;
            }
        }
    }

    /// Cuts a server off from the others, for at most `limit`. Returns `None` if they had nothing to send each other.
    async fn isolate(&self, id: NodeId, limit: Duration) -> Option<Reaction> {
        let injector = &self.injector;
        let hosts = injector.hosts.as_ref()?;
        let others = Vec::from_iter((1..=injector.nodes).filter(|other| *other != id));

        let partition = async {
            let from = injector.recorder.now();
            let has_worked = self.has_worked();
            let links = Network::between(&[id], &others);
            let (has_dropped, reaction) = injector.drop_packets(hosts, &links, self.watch(id, limit)).await;

            let what = format!("{} | {}", names(&[id]), names(&others));
            let injected = Injected::new(what, &[id], has_dropped && has_worked);
            injector.record(Nemesis::Partition, FaultKind::Partition, from, injected);
            has_dropped.then_some(reaction)
        };
        self.recovering(Box::pin(partition)).await
    }

    /// Lets a partition last for the usual time, and then until the store goes on without the server, up to `limit`.
    async fn watch(&self, id: NodeId, limit: Duration) -> Reaction {
        let injector = &self.injector;
        let (from, deadline) = (injector.recorder.now(), Instant::now() + limit);
        let look = || reaction(&injector.recorder, from, |client| first_server(client, injector.nodes) == id);
        let left = || deadline.saturating_duration_since(Instant::now());

        injector.wait(self.timing.fault_time).await;
        let mut seen = look();
        while seen < Reaction::ShutOut && !left().is_zero() && !injector.heal.is_cancelled() {
            injector.wait(POLL_INTERVAL.min(left())).await;
            seen = look();
        }

        injector.wait(AFTERMATH.min(left())).await;
        seen
    }
}

fn has_failed_over(reactions: &[(Option<Reaction>, NodeId)]) -> bool {
    reactions.iter().any(|(reaction, _)| *reaction == Some(Reaction::FailedOver))
}
