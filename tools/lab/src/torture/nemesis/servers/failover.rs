//! The opening: each server is isolated in turn, and those without which the writes do not continue are isolated again,
//! for longer. A leader that acknowledges writes alone loses them only once it has been replaced.
//!
//! Writes that stop and resume prove no failover, because a semi-synchronous primary also continues after a timeout. So
//! the isolated server is then cut off from the clients too. Only writes that still succeed were taken by another server.

use std::time::Duration;

use quorate_check::history::{FaultKind, Nanos, nanos};
use quorate_types::NodeId;
use tokio::time::Instant;

use super::Turns;
use crate::torture::{
    availability::{Reaction, reaction, writers_since},
    cluster::{
        Hosts,
        proxy::{CLIENTS, Network},
    },
    external::first_server,
    nemesis::{Injected, Nemesis, names},
};

/// The length of a longer partition, unless the store fails over sooner.
pub const PARTITION_TIME_MAX: Duration = Duration::from_secs(30);

/// How long such a partition goes on after the failover, so that the new leader takes writes of its own.
const AFTERMATH: Duration = Duration::from_secs(2);

/// The longest time for which an isolated server is cut off from the clients too. The first write ends it.
const PROBE_TIME: Duration = Duration::from_secs(2);

const PROBE_INTERVAL: Duration = Duration::from_millis(50);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// What the isolation of one server has shown.
#[derive(Clone, Copy, Debug)]
pub(super) struct Trial {
    pub id: NodeId,
    reaction: Reaction,
    /// Whether the writes continued when nobody could reach the server.
    is_dispensable: bool,
}

impl Trial {
    /// Returns whether the store needed this server, or paused without it.
    pub fn has_led(self) -> bool {
        !self.is_dispensable || self.reaction == Reaction::Resumed
    }

    /// Returns a key that sorts the likeliest leader first.
    pub fn rank(self) -> (bool, bool, Reaction) {
        (self.is_dispensable, !self.has_led(), self.reaction)
    }
}

impl Turns {
    /// Runs the opening. Returns the trials of the servers whose partition had an effect, the likeliest leader first.
    pub(super) async fn seek_failover(&self) -> Vec<Trial> {
        let Turns { injector, timing, .. } = self;

        let mut trials = Vec::new();
        for id in 1..=injector.nodes {
            if !self.has_time(self.opening_end()) {
                break;
            }
            trials.extend(self.isolate(id, timing.fault_time).await);
        }
        trials.sort_by_key(|trial| trial.rank());

        if timing.seeks_failover && self.recovery.is_some() {
            self.in_overtime(self.isolate_longer(&mut trials)).await;
        }
        if has_failed_over(&trials, injector.nodes) {
            injector.recorder.failover();
        }
        trials
    }

    /// Isolates each server again that the store could not do without, as far as the run's time allows.
    async fn isolate_longer(&self, trials: &mut [Trial]) {
        let recorder = &self.injector.recorder;

        // A run of a fixed length keeps half of its remaining time for its other faults.
        let has_others = self.menu.kinds.len() + self.commands.faults.len() > 1;
        let left = self.opening_end().saturating_sub(recorder.elapsed());
        let end = if has_others { recorder.elapsed() + left / 2 } else { self.opening_end() };

        for trial in trials.iter_mut().filter(|trial| !trial.is_dispensable) {
            let limit = end.saturating_sub(recorder.elapsed()).min(PARTITION_TIME_MAX);
            if limit <= self.timing.fault_time || !self.has_time(end) {
                return;
            }
            *trial = self.isolate(trial.id, limit).await.unwrap_or(*trial);
        }
    }

    /// Cuts a server off from the others, for at most `limit` and a probe. Returns `None` if they had nothing to send each
    /// other, or if the clients write no keys.
    async fn isolate(&self, id: NodeId, limit: Duration) -> Option<Trial> {
        let injector = &self.injector;
        let hosts = injector.hosts.as_ref()?;
        let others = Vec::from_iter((1..=injector.nodes).filter(|other| *other != id));

        let partition = async {
            let from = injector.recorder.now();
            let has_worked = self.has_worked();
            let links = Network::between(&[id], &others);
            let (has_dropped, trial) =
                injector.drop_packets(hosts, &links, self.watch(hosts, id, limit)).await;

            let what = format!("{} | {}", names(&[id]), names(&others));
            let injected = Injected::new(what, &[id], has_dropped && has_worked);
            injector.record(Nemesis::Partition, FaultKind::Partition, from, injected);
            trial
        };
        self.recovering(Box::pin(partition)).await
    }

    /// Lets a partition last for the usual time, and then until the store goes on without the server, up to `limit`.
    async fn watch(&self, hosts: &Hosts, id: NodeId, limit: Duration) -> Option<Trial> {
        let injector = &self.injector;
        let deadline = Instant::now() + limit;
        let left = || deadline.saturating_duration_since(Instant::now());
        let (mut from, dropped) = (injector.recorder.now(), hosts.dropped_packets());

        // A probe drops packets too, and would make a partition without an effect count as landed.
        injector.wait(self.timing.fault_time).await;
        if hosts.dropped_packets() == dropped || self.recovery.is_none() {
            return None;
        }

        loop {
            let reaction = self.reaction(id, from);
            let is_over = left().is_zero() || injector.heal.is_cancelled();
            if reaction < Reaction::ShutOut && !is_over {
                injector.wait(POLL_INTERVAL.min(left())).await;
                continue;
            }

            let is_dispensable = reaction != Reaction::Stopped && self.probe(hosts, id).await;
            if !is_dispensable && reaction != Reaction::Stopped && injector.heal.is_cancelled() {
                // The end of the run has left no time for the probe.
                return None;
            }
            if is_dispensable || is_over {
                injector.wait(AFTERMATH.min(left())).await;
                return Some(Trial { id, reaction, is_dispensable });
            }

            // The probe has stopped the writes itself, which must not count as a new sign.
            injector.wait(PROBE_TIME.min(left())).await;
            from = injector.recorder.now();
        }
    }

    /// Cuts an isolated server off from the clients too, and returns whether the writes continue. If the server's own
    /// clients have been writing, it may have acknowledged that alone, and so one of them must continue.
    async fn probe(&self, hosts: &Hosts, id: NodeId) -> bool {
        let injector = &self.injector;
        let is_own = |client: &u64| first_server(*client, injector.nodes) == id;
        let lately = injector.recorder.now().saturating_sub(nanos(PROBE_TIME));
        let had_own = writers_since(&injector.recorder, lately).iter().any(is_own);

        let continues = async {
            let (from, deadline) = (injector.recorder.now(), Instant::now() + PROBE_TIME);
            while Instant::now() < deadline && !injector.heal.is_cancelled() {
                injector.wait(PROBE_INTERVAL).await;
                if writers_since(&injector.recorder, from).iter().any(|client| !had_own || is_own(client)) {
                    return true;
                }
            }
            false
        };
        injector.drop_packets(hosts, &Network::between(&[id], &[CLIENTS]), continues).await.1
    }

    /// Returns how the store has reacted to a fault of this server that began at `from`.
    pub(super) fn reaction(&self, id: NodeId, from: Nanos) -> Reaction {
        reaction(&self.injector.recorder, from, |client| first_server(client, self.injector.nodes) == id)
    }
}

/// A store can also stall while a follower is isolated, so a pause counts only if no server turned out to be needed. A
/// store that can do without each of its servers needs no pause: it may have no leader.
fn has_failed_over(trials: &[Trial], nodes: u64) -> bool {
    let has_paused = trials.iter().any(|trial| trial.reaction == Reaction::Resumed);
    trials.iter().all(|trial| trial.is_dispensable) && (has_paused || trials.len() as u64 == nodes)
}

#[cfg(test)]
mod tests {
    use super::{Reaction::*, *};

    #[test]
    fn a_failover_needs_writes_that_another_server_has_taken() {
        let table = [
            ("an election", &[(ShutOut, true), (Resumed, true)][..], true),
            ("a store without a leader", &[(ShutOut, true); 3], true),
            ("only followers so far", &[(ShutOut, true); 2], false),
            (
                "a primary that is never replaced",
                &[(Stopped, false), (Unnoticed, true), (Unnoticed, true)],
                false,
            ),
            ("a primary that stalls, and goes on alone", &[(Resumed, false)], false),
            ("a primary that stalls without its replica", &[(Unnoticed, false), (Resumed, true)], false),
            ("no partition with an effect", &[], false),
        ];

        for (what, results, expected) in table {
            let trial = |(id, &(reaction, is_dispensable))| Trial { id, reaction, is_dispensable };
            assert_eq!(
                has_failed_over(&Vec::from_iter((1..).zip(results).map(trial)), 3),
                expected,
                "{what}"
            );
        }
    }
}
