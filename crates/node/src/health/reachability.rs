//! Probes the other members, and records the results in their rows. Logs one line when a member or the quorum is lost,
//! and one when it returns.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::join_all;
use quorate_raft::{
    peers::{Observation, Probe, VoterSets, is_quorum},
    timeouts::PROBE_INTERVAL,
    wire::{IdentifyReply, IdentifyRequest},
};
use quorate_telemetry::{info, warn};
use quorate_types::{Error, NodeId};
use tokio::time::Instant;

use super::Monitor;
use crate::leader::distance::TimeoutAdvice;

/// A single failed probe may be due to a pause of this process, or to a quick restart of the other.
const FAILURES_UNTIL_LOST: u32 = 2;

/// A probe with a longer round trip than this is repeated, for a more exact measurement. No decision depends on the
/// exact value of a shorter round trip.
const NEARBY: Duration = Duration::from_millis(2);

/// A few slow probes may be due to a burst of traffic.
const ROUNDS_UNTIL_ADVICE: u32 = 3;

/// The number of times that a probe can wait for a CPU on each of the two members: once when the request or the reply
/// arrives, and once if the thread is preempted. These waits are subtracted from the round trip to estimate the
/// network distance.
const WAITS_PER_PROBE: u32 = 2;

/// The warnings that have been logged, so that each is logged only when its condition changes.
#[derive(Default)]
struct Logged {
    is_quorum_lost: bool,
    is_smallest: bool,
    /// The rounds of probes in a row that have contradicted the advice on timeouts.
    contrary_rounds: u32,
}

/// Probes the peers until the member stops. A new peer is probed at once, because it may lower the cluster's limit.
pub async fn probe_peers(monitor: Arc<Monitor>) -> ! {
    let (mut logged, mut changes) = (Logged::default(), monitor.leadership.changes());
    loop {
        let (targets, voters) = (monitor.targets(), monitor.leadership.voters());
        join_all(targets.iter().map(|(id, addr)| monitor.probe_and_record(*id, addr))).await;
        let limit_before = monitor.peers.limit_of_others();
        monitor.peers.sum_up(voters.clone(), |id| monitor.targets().contains_key(id));
        if monitor.peers.limit_of_others() != limit_before {
            monitor.base.lifecycle.spawn_finite("index limit", monitor.clone().save_limit());
        }
        monitor.review_quorum(&voters, &mut logged);
        monitor.review_limit(&targets, &mut logged);
        monitor.review_timeouts(&voters, &mut logged);
        let due = monitor.base.next_tick(PROBE_INTERVAL);
        while Instant::now() < due && monitor.targets() == targets && monitor.leadership.voters() == voters {
            changes.until(due).await;
        }
    }
}

impl Monitor {
    /// Returns the peers to probe. There can be many read replicas, so only the leader probes those.
    fn targets(&self) -> BTreeMap<NodeId, String> {
        let (mut peers, voters, leads) =
            (self.leadership.peer_addrs(), self.leadership.voters(), self.leadership.leads());
        peers.retain(|id, _| {
            *id != self.base.config.id && (leads || voters.iter().any(|set| set.contains(id)))
        });
        peers
    }

    async fn probe_and_record(&self, member: NodeId, addr: &str) {
        let (probe, failed_before) = (self.probe(member, addr).await, self.peers.row(member).failed_probes);
        self.peers.record(member, Observation::Probed(probe.as_ref().ok().copied()));
        match probe {
            _ if !is_news(failed_before, probe.is_ok()) => {}
            Ok(_) => info!(member, addr, "a member is reachable again"),
            Err(error) => {
                warn!(member, addr, %error, "a member is unreachable (docs/runbook.md#member-down)")
            }
        }
    }

    /// Times a call that the other member answers at once. A heartbeat would not do: it waits for Raft's task.
    async fn probe(&self, member: NodeId, addr: &str) -> Result<Probe, Error> {
        let mut peer = self.peer_clients.to(member, addr)?;
        let call = self.base.begin_internal(self.peers.timeouts().probe());
        let began = Instant::now();
        let mut reply = call.within("its answer", peer.identify(IdentifyRequest::default())).await??;
        if reply.cluster_id != self.base.cluster_id {
            return Err(Error::WrongCluster("the process at its address is not in this cluster".to_owned()));
        }
        let mut round_trip = began.elapsed();
        // The call may have had to connect, or to wait for a busy processor. The faster of two counts.
        if round_trip > NEARBY {
            reply = call.within("its answer", peer.identify(IdentifyRequest::default())).await??;
            round_trip = round_trip.min(began.elapsed() - round_trip);
        }
        peer.link.channel.traffic.round_trips.record_time(round_trip);
        let starvation =
            (self.health.lateness() + Duration::from_micros(reply.lateness_us)) * WAITS_PER_PROBE;
        Ok(Probe {
            round_trip,
            distance: round_trip.saturating_sub(starvation),
            index_bytes_max: reply.index_bytes_max,
            has_disk_room: !reports_shortage(&reply),
            disk_left: reply.disk_left,
        })
    }

    async fn save_limit(self: Arc<Self>) {
        let peers = self.peers.clone();
        let saving = self
            .identity
            .record(&self.base.lifecycle, move |file| file.record_smallest_voter(peers.limit_of_others()));
        if let Err(error) = saving.await {
            warn!(%error, "cannot record the index limit of the smallest voter: a restart would forget it");
        }
    }

    fn review_quorum(&self, voters: &VoterSets, logged: &mut Logged) {
        let is_lost = !is_quorum(voters, |id| self.peers.row(*id).failed_probes < FAILURES_UNTIL_LOST);
        match (std::mem::replace(&mut logged.is_quorum_lost, is_lost), is_lost) {
            (true, false) => info!("this member reaches a quorum again"),
            (false, true) => warn!("this member cannot reach a quorum (docs/runbook.md#lost-quorum)"),
            _ => {}
        }
    }

    /// Warns if this member has much less room for keys than another. Equal machines differ by a little.
    fn review_limit(&self, targets: &BTreeMap<NodeId, String>, logged: &mut Logged) {
        let limits = targets.keys().filter_map(|id| Some(self.peers.row(*id).last_probe?.index_bytes_max));
        let (index_bytes_max, largest) = (self.base.config.index_bytes_max, limits.max().unwrap_or(0));
        let is_smallest = index_bytes_max < largest - largest / 8;
        if is_smallest && !logged.is_smallest {
            warn!(
                index_bytes_max,
                largest,
                "this member has less memory for keys than another. As a voter it limits the whole cluster, and as a \
                 read replica it can run out of memory (docs/sizing.md#memory)"
            );
        }
        logged.is_smallest = is_smallest;
    }

    /// Gives or withdraws the advice on timeouts, once enough rounds of probes in a row have called for that.
    fn review_timeouts(&self, voters: &VoterSets, logged: &mut Logged) {
        let is_voter = voters.iter().any(|set| set.contains(&self.base.config.id));
        let advice = TimeoutAdvice::new(&self.base.config, self.peers.summary().distance_to_quorum)
            .filter(|_| is_voter);
        let mut given = self.timeout_advice.lock();
        if advice.is_some() != given.is_some() {
            logged.contrary_rounds += 1;
            if logged.contrary_rounds < ROUNDS_UNTIL_ADVICE {
                return;
            }
            if let Some(advice) = advice {
                warn!(%advice, "the timeouts are too short for this network");
            }
        }
        (*given, logged.contrary_rounds) = (advice, 0);
    }
}

/// Whether a member says that its disk has too little room. A member that is still starting leaves out both fields.
fn reports_shortage(reply: &IdentifyReply) -> bool {
    !reply.has_disk_room && reply.disk_left.is_some()
}

/// Whether a probe shows that a member has just been lost, or has just returned. Only that is logged.
fn is_news(failed_before: u32, has_succeeded: bool) -> bool {
    let was_lost = failed_before >= FAILURES_UNTIL_LOST;
    let is_lost = !has_succeeded && failed_before.saturating_add(1) >= FAILURES_UNTIL_LOST;
    was_lost != is_lost
}

#[test]
fn an_outage_is_reported_twice_and_a_single_failure_never() {
    let mut failed = 0;
    let report = |probe| {
        let failed_before = std::mem::replace(&mut failed, 0);
        if probe == '-' {
            failed = failed_before + 1;
        }
        if is_news(failed_before, probe == '+') { '!' } else { '.' }
    };
    assert_eq!("+-+-----++".chars().map(report).collect::<String>(), "....!...!.");
}

#[test]
fn a_member_that_is_starting_reports_no_shortage() {
    let starting = IdentifyReply::default();
    assert!(!reports_shortage(&starting));
    assert!(reports_shortage(&IdentifyReply { disk_left: Some(1 << 20), ..starting }));
}
