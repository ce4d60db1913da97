//! Probes the other members. Measures their round trips, and logs one line when a member or the quorum is lost, and
//! one when it returns.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use futures::future::join_all;
use quorate_telemetry::{info, warn};
use quorate_types::{Error, NodeId};
use tokio::time::{Instant, sleep};

use super::Monitor;
use crate::TimeoutAdvice;

const INTERVAL: Duration = Duration::from_secs(1);

/// A single failed probe may be due to a pause of this process, or to a quick restart of the other.
const FAILURES_UNTIL_LOST: u32 = 2;

/// A few slow probes may be due to a burst of traffic.
const ROUNDS_UNTIL_ADVICE: u32 = 3;

/// Probes the voters until the member stops. There can be many read replicas, so only the leader probes those.
pub async fn probe_peers(monitor: Arc<Monitor>) -> Infallible {
    let (mut contacts, mut quorum) = (BTreeMap::<NodeId, Contact>::new(), Contact::default());
    let timeout = INTERVAL.max(monitor.base.config.election_timeout_max) * 3;
    let mut contrary_rounds = 0;
    loop {
        sleep(INTERVAL).await;
        let (mut peers, voters) = (monitor.leadership.peer_addrs(), monitor.leadership.voters());
        peers.retain(|id, _| {
            *id != monitor.base.config.id
                && (monitor.leadership.leads() || voters.iter().any(|set| set.contains(id)))
        });
        contacts.retain(|id, _| peers.contains_key(id));
        let answers = join_all(peers.iter().map(|(id, addr)| monitor.probe(*id, addr, timeout))).await;
        let round_trips =
            peers.keys().zip(&answers).filter_map(|(id, answer)| Some((*id, *answer.as_ref().ok()?)));
        monitor.health.distances.record(monitor.base.config.id, &voters, round_trips.collect());
        monitor.review_timeouts(
            voters.iter().any(|set| set.contains(&monitor.base.config.id)),
            &mut contrary_rounds,
        );
        for ((member, addr), answer) in peers.iter().zip(answers) {
            if contacts.entry(*member).or_default().record(answer.is_ok()) {
                match answer {
                    Ok(_) => info!(member, addr, "a member is reachable again"),
                    Err(error) => {
                        warn!(member, addr, %error, "a member is unreachable (docs/runbook.md#member-down)")
                    }
                }
            }
        }
        let is_reachable = |id: &&NodeId| contacts.get(id).is_none_or(|contact| contact.failures == 0);
        let reaches_quorum = voters.iter().all(|set| set.iter().filter(is_reachable).count() * 2 > set.len());
        if quorum.record(reaches_quorum) {
            match reaches_quorum {
                true => info!("this member reaches a quorum again"),
                false => warn!("this member cannot reach a quorum (docs/runbook.md#lost-quorum)"),
            }
        }
        monitor.leadership.give_way_if_too_far().await;
    }
}

impl Monitor {
    /// Times a call that the other member answers at once. A heartbeat would not do: it waits for Raft's task.
    async fn probe(&self, member: NodeId, addr: &str, timeout: Duration) -> Result<Duration, Error> {
        let mut peer = self.peer_clients.to(member, addr).map_err(Error::Protocol)?;
        let call = self.base.begin_internal(timeout);
        // The first call may have to connect, and either may wait for a busy processor. The faster one counts.
        let began = Instant::now();
        if call.within("its answer", peer.identify()).await??.cluster_id != self.base.cluster_id {
            return Err(Error::WrongCluster("the process at its address is not in this cluster".to_owned()));
        }
        let first = began.elapsed();
        call.within("its answer", peer.identify()).await??;
        let round_trip = first.min(began.elapsed() - first);
        peer.link.channel.traffic.round_trips.record_time(round_trip);
        Ok(round_trip)
    }

    /// Gives or withdraws the advice on timeouts, once enough rounds of probes in a row have called for that.
    fn review_timeouts(&self, is_voter: bool, contrary_rounds: &mut u32) {
        let advice =
            TimeoutAdvice::new(&self.base.config, self.health.distances.to_quorum()).filter(|_| is_voter);
        let mut given = self.vitals.timeout_advice.lock();
        if advice.is_some() != given.is_some() {
            *contrary_rounds += 1;
            if *contrary_rounds < ROUNDS_UNTIL_ADVICE {
                return;
            }
            if let Some(advice) = advice {
                warn!(%advice, "the timeouts are too short for this network");
            }
        }
        (*given, *contrary_rounds) = (advice, 0);
    }
}

/// The contact with one member, or with a quorum.
#[derive(Default)]
struct Contact {
    /// The failed probes since the last success.
    failures: u32,
}

impl Contact {
    /// Records a probe. Returns whether the contact has just been lost, or has just returned.
    fn record(&mut self, has_succeeded: bool) -> bool {
        let was_lost = self.is_lost();
        self.failures = if has_succeeded { 0 } else { self.failures.saturating_add(1) };
        self.is_lost() != was_lost
    }

    fn is_lost(&self) -> bool {
        self.failures >= FAILURES_UNTIL_LOST
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_is_reported_twice_and_a_single_failure_never() {
        let mut contact = Contact::default();
        let report = |probe| if contact.record(probe == '+') { '!' } else { '.' };
        assert_eq!("+-+-----++".chars().map(report).collect::<String>(), "....!...!.");
    }
}
