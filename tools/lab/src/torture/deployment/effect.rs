//! Looks for the effect of a user's fault. A command can succeed and touch no member, as a firewall rule for the wrong
//! port does.
//!
//! An effect is a difference from the time just before the fault, in the members' status or in the clients' requests. A
//! member that was down already therefore proves nothing. Of another store, only the requests are known.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::future::join_all;
use quorate_check::history::{Action, FaultKind, Nanos, Operation, nanos};
use quorate_client::pb::v1::StatusResponse;
use quorate_types::{CallOptions, Level, NodeId};
use tokio::time::{Instant, sleep};

use crate::torture::{Part, monitor::Monitor, nemesis::SLOW, recorder::Recorder};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A member's uptime or log may fall behind by this much without a fault. It exceeds the timeout of a status request.
const SLACK: Duration = Duration::from_secs(1);
/// The share by which a member's clock may differ from that of the test.
const DRIFT_MAX: f64 = 0.05;
/// A follower that misses at most this many entries is keeping up.
const ENTRIES_IN_FLIGHT: u64 = 10;

/// Requests count as failing if at least this many fail, and their share is over twice the earlier one.
const FAILURES_MIN: usize = 3;
/// A member counts as slower if its upper quartile of latency is three times the earlier one, plus this time.
const DELAY_MIN: Duration = Duration::from_millis(20);
/// The number of answers that a quartile needs.
const ANSWERS_MIN: usize = 8;

/// A client counts as working before a fault if none of its requests suffered for this long.
const JUST_BEFORE: Duration = Duration::from_secs(1);

/// Observes a cluster during one fault.
pub struct Observer<'a> {
    monitor: Option<&'a Monitor>,
    recorder: &'a Recorder,
    kind: FaultKind,
    from: Nanos,
    before: Sample,
    load_before: Load,
    /// The clients of another store that worked just before the fault.
    working: BTreeSet<u64>,
    /// The first effect in the members' status.
    effect: Option<String>,
}

impl<'a> Observer<'a> {
    /// Looks at the cluster before a fault. No fault has been active for the time `quiet`.
    pub async fn new(
        monitor: Option<&'a Monitor>,
        recorder: &'a Recorder,
        kind: FaultKind,
        quiet: Duration,
    ) -> Self {
        let before = Sample::take(monitor, kind).await;
        let from = recorder.now();
        let load_before = Load::since(recorder, from.saturating_sub(nanos(quiet)), monitor.is_some());

        let just_before = from.saturating_sub(nanos(JUST_BEFORE));
        let working =
            if monitor.is_none() { recorder.since(just_before, working_clients) } else { BTreeSet::new() };

        Observer { monitor, recorder, kind, from, before, load_before, working, effect: None }
    }

    /// Polls the members until `fault` has ended, and returns its output together with the effect, if any was seen.
    pub async fn during<T>(mut self, fault: impl Future<Output = T>) -> (T, Option<String>) {
        tokio::pin!(fault);
        let output = tokio::select! {
            output = &mut fault => output,
            () = self.poll() => fault.await,
        };

        if self.monitor.is_none() {
            // The requests that the fault has held up are recorded only when they end.
            sleep(SLOW).await;
        } else if self.effect.is_none() {
            self.effect = Sample::take(self.monitor, self.kind).await.change_from(&self.before);
        }

        // The members' status is the most direct evidence, so the requests are consulted only without it.
        let in_load =
            || Load::since(self.recorder, self.from, self.monitor.is_some()).change_from(&self.load_before);
        let in_client = || self.recorder.since(self.from, |during| stopped_client(&self.working, during));
        (output, self.effect.clone().or_else(in_load).or_else(in_client))
    }

    /// Returns once the members' status shows an effect.
    async fn poll(&mut self) {
        let mut committed = self.before.commit_index();
        let mut committed_at = self.before.at;

        while self.effect.is_none() {
            sleep(POLL_INTERVAL).await;
            let sample = Sample::take(self.monitor, self.kind).await;
            self.effect = sample.change_from(&self.before);

            // A healthy follower lags a little too, so it is compared with an index that was committed a while ago.
            if committed_at.elapsed() >= SLACK {
                self.effect = self.effect.take().or_else(|| sample.straggler(&self.before, committed));
                committed = sample.commit_index();
                committed_at = Instant::now();
            }
        }
    }
}

/// The status of the members at one time.
struct Sample {
    at: Instant,
    /// The answers, by the id under which the monitor knows the address. Behind a balancer, any member may answer.
    members: BTreeMap<NodeId, StatusResponse>,
    /// Each member and whether it votes. Only a fault of the kind `members` asks for them.
    membership: Option<Vec<(NodeId, bool)>>,
    /// Only a fault of the kind `compact` counts compactions, because members also compact by themselves.
    compacted: Option<u64>,
}

impl Sample {
    async fn take(monitor: Option<&Monitor>, kind: FaultKind) -> Sample {
        let at = Instant::now();
        let Some(monitor) = monitor else {
            return Sample { at, members: BTreeMap::new(), membership: None, compacted: None };
        };

        let answers =
            monitor.ids().into_iter().map(|id| async move { Some((id, monitor.status(id).await.ok()?)) });
        let members: BTreeMap<_, _> = join_all(answers).await.into_iter().flatten().collect();
        let compacted = members.values().map(|status| status.compact_revision).max();
        let mut membership = None;
        if kind == FaultKind::Members {
            let listed =
                monitor.client().members(CallOptions { timeout: Some(SLACK), ..CallOptions::default() });
            membership =
                listed.await.ok().map(|list| list.members.iter().map(|one| (one.id, one.voter)).collect());
        }
        Sample { at, members, membership, compacted: compacted.filter(|_| kind == FaultKind::Compact) }
    }

    fn leader(&self) -> Option<&StatusResponse> {
        self.members.values().filter(|status| status.leader_id == status.id).max_by_key(|status| term(status))
    }

    fn term(&self) -> u64 {
        self.members.values().map(term).max().unwrap_or(0)
    }

    fn commit_index(&self) -> u64 {
        self.leader().map_or(0, |leader| leader.commit_index)
    }

    fn change_from(&self, before: &Sample) -> Option<String> {
        let elapsed = self.at.duration_since(before.at);

        // A member that was not ready before the fault proves nothing.
        let mut ready = before.members.iter().filter(|(_, status)| status.ready);
        let had_leader = ready.clone().next().is_some();
        let of_member = ready.find_map(|(id, earlier)| {
            Some(format!("member {id} {}", symptom(earlier, self.members.get(id), elapsed)?))
        });

        let is_reconfigured =
            self.membership.is_some() && before.membership.is_some() && self.membership != before.membership;
        let of_cluster = [
            (had_leader && self.term() > before.term(), "a new term began"),
            (before.compacted.is_some() && self.compacted > before.compacted, "revisions were compacted"),
            (is_reconfigured, "the members changed"),
        ];

        of_member
            .or_else(|| of_cluster.into_iter().find_map(|(is_seen, what)| is_seen.then(|| what.to_owned())))
    }

    /// Names a follower that kept up before the fault, and still lacks the entry `committed`. The leader also knows
    /// this of members that the test cannot reach.
    fn straggler(&self, before: &Sample, committed: u64) -> Option<String> {
        let earlier = &before.leader()?.lag;
        let kept_up = |id| earlier.iter().any(|lag| lag.id == id && lag.entries <= ENTRIES_IN_FLIGHT);
        let mut followers = self.leader()?.lag.iter().filter(|lag| kept_up(lag.id));
        let behind = followers.find(|lag| lag.matched_index.is_some_and(|matched| matched < committed))?;
        Some(format!("member {} fell behind", behind.id))
    }
}

fn term(status: &StatusResponse) -> u64 {
    status.header.as_ref().map_or(0, |header| header.term)
}

/// Returns what has happened to a member that was ready `elapsed` ago.
fn symptom(before: &StatusResponse, now: Option<&StatusResponse>, elapsed: Duration) -> Option<&'static str> {
    let Some(now) = now else { return Some("did not answer") };

    let expected = Duration::from_millis(before.uptime_ms) + elapsed;
    // etcd reports no uptime.
    let has_jumped = now.id == before.id
        && before.uptime_ms > 0
        && expected.abs_diff(Duration::from_millis(now.uptime_ms)) > SLACK + elapsed.mul_f64(DRIFT_MAX);

    let symptoms = [
        (has_jumped, "restarted, or its clock changed"),
        (!now.ready, "was not ready"),
        (now.sickness.is_some() && before.sickness.is_none(), "was sick"),
        (!now.low_space.is_empty() && before.low_space.is_empty(), "was low on space"),
    ];
    symptoms.into_iter().find_map(|(is_seen, what)| is_seen.then_some(what))
}

/// Returns whether a request has failed or was slow. A slow one counts because the client may have no timeout.
pub fn has_suffered(operation: &Operation) -> bool {
    match operation.action {
        // These are refused in a healthy store too.
        Action::Acquire { .. } => operation.is_unknown(),
        Action::Renew { .. } | Action::Guarded { .. } | Action::Release { .. } | Action::Txn { .. } => {
            operation.is_unknown() || is_slow(operation)
        }
        _ => !operation.is_ok() || is_slow(operation),
    }
}

fn is_slow(operation: &Operation) -> bool {
    operation.ret - operation.call >= nanos(SLOW)
}

/// Returns the sessions that have made requests on keys, of which some have succeeded and none has suffered.
pub fn working_clients(operations: &[Operation]) -> BTreeSet<u64> {
    let on_keys = operations.iter().filter(|operation| operation.part.as_deref() != Some(Part::Lock.name()));
    let (suffering, fine): (Vec<_>, Vec<_>) = on_keys.partition(|operation| has_suffered(operation));

    let mut working: BTreeSet<u64> =
        fine.iter().filter(|operation| operation.is_ok()).map(|operation| operation.session).collect();
    for operation in suffering {
        working.remove(&operation.session);
    }
    working
}

/// Names one of the `working` clients that has stalled, or has failed several times in a row.
fn stopped_client(working: &BTreeSet<u64>, operations: &[Operation]) -> Option<String> {
    let has_stopped = |session: &&u64| {
        let own = Vec::from_iter(operations.iter().filter(|operation| operation.session == **session));
        let keeps_failing = own.windows(FAILURES_MIN).any(|row| row.iter().all(|one| has_suffered(one)));
        keeps_failing || own.iter().any(|operation| is_slow(operation))
    };
    working.iter().find(has_stopped).map(|number| format!("client {number} stopped working"))
}

/// How the clients' reads and writes fared in a period.
#[derive(Default)]
struct Load {
    requests: usize,
    failures: usize,
    /// The sorted latencies of the answers, by member. Answers that name no member are under 0.
    latencies: BTreeMap<NodeId, Vec<Nanos>>,
}

impl Load {
    fn since(recorder: &Recorder, from: Nanos, sees_members: bool) -> Load {
        recorder.since(from, if sees_members { Load::of } else { Load::of_other_store })
    }

    /// Also counts requests on locks, and slow ones.
    fn of_other_store(operations: &[Operation]) -> Load {
        let failures = operations.iter().filter(|operation| has_suffered(operation)).count();
        Load { requests: operations.len(), failures, ..Load::of(operations) }
    }

    fn of(operations: &[Operation]) -> Load {
        // Other operations wait or fail in a healthy cluster too.
        let is_plain = |operation: &&Operation| {
            use Action::{Cas, Range, Read, Txn, Write};
            matches!(operation.action, Read { .. } | Range { .. } | Write { .. } | Cas { .. } | Txn { .. })
                && operation.level != Some(Level::LeaderLocal)
        };

        let mut load = Load::default();
        for operation in operations.iter().filter(is_plain) {
            load.requests += 1;
            if operation.is_ok() {
                let member = operation.seen.map_or(0, |seen| seen.node);
                load.latencies.entry(member).or_default().push(operation.ret - operation.call);
            } else {
                load.failures += 1;
            }
        }

        for latencies in load.latencies.values_mut() {
            latencies.sort_unstable();
        }
        load
    }

    fn upper_quartile(&self, member: NodeId) -> Option<Nanos> {
        let latencies = self.latencies.get(&member).filter(|latencies| latencies.len() >= ANSWERS_MIN)?;
        Some(latencies[latencies.len() * 3 / 4])
    }

    fn change_from(&self, before: &Load) -> Option<String> {
        // The shares are compared without a division, because a period may have no requests.
        let has_doubled = self.failures * before.requests > 2 * (before.failures + 1) * self.requests;
        if self.failures >= FAILURES_MIN && has_doubled {
            return Some(format!("{} of {} requests failed or stalled", self.failures, self.requests));
        }

        self.latencies.keys().find_map(|member| {
            let (earlier, now) = (before.upper_quartile(*member)?, self.upper_quartile(*member)?);
            let [earlier_ms, now_ms] = [earlier, now].map(|nanos| nanos / 1_000_000);
            (now > 3 * earlier + nanos(DELAY_MIN))
                .then(|| format!("latency rose from {earlier_ms} to {now_ms} ms"))
        })
    }
}

#[cfg(test)]
mod tests {
    use quorate_check::history::Outcome;
    use quorate_client::pb::v1::status_response::Lag;

    use super::*;

    /// A healthy cluster, `seconds` after the first sample. Member 1 leads, and member 3 cannot be reached.
    fn healthy(start: Instant, seconds: u64) -> Sample {
        let (uptime_ms, commit_index) = (60_000 + seconds * 1000, 100 + seconds * 100);
        let lag = vec![Lag { id: 3, matched_index: Some(commit_index), entries: 0 }];
        let status = |id| {
            let lag = lag.clone();
            (
                id,
                StatusResponse {
                    id,
                    leader_id: 1,
                    ready: true,
                    uptime_ms,
                    commit_index,
                    lag,
                    ..Default::default()
                },
            )
        };
        let at = start + Duration::from_secs(seconds);
        Sample { at, members: [1, 2].map(status).into(), membership: None, compacted: None }
    }

    #[test]
    fn only_a_change_in_the_status_is_an_effect() {
        let start = Instant::now();
        let effect = |before: fn(&mut StatusResponse), now: fn(&mut StatusResponse)| {
            let (mut earlier, mut later) = (healthy(start, 0), healthy(start, 5));
            earlier.members.values_mut().for_each(before);
            later.members.values_mut().for_each(now);
            later.change_from(&earlier).or_else(|| later.straggler(&earlier, 500)).unwrap_or_default()
        };
        assert_eq!(effect(|_| (), |_| ()), "");
        assert_eq!(effect(|_| (), |now| now.ready = false), "member 1 was not ready");
        assert_eq!(effect(|before| before.ready = false, |now| now.ready = false), "");
        assert_eq!(effect(|_| (), |now| now.uptime_ms = 300), "member 1 restarted, or its clock changed");
        assert_eq!(effect(|_| (), |now| now.header.get_or_insert_default().term = 1), "a new term began");
        let stall = |now: &mut StatusResponse| now.lag[0].matched_index = Some(100);
        assert_eq!(effect(|_| (), stall), "member 3 fell behind");
        assert_eq!(effect(|before| before.lag[0].entries = 80, stall), "");
    }

    #[test]
    fn a_fault_has_an_effect_if_a_client_that_worked_stops() {
        // Each client's requests succeed (+), fail (-) or stall (~).
        let requests = |clients: [&str; 2]| {
            let outcomes =
                (1..).zip(clients).flat_map(|(session, row)| row.chars().map(move |it| (session, it)));
            Vec::from_iter(outcomes.map(|(session, outcome)| Operation {
                index: 0,
                process: 0,
                session,
                part: None,
                call: 0,
                ret: if outcome == '~' { nanos(SLOW) } else { 1 },
                action: Action::Read { key: "a".into(), found: None },
                outcome: if outcome == '-' { Outcome::Fail("no".into()) } else { Outcome::Ok },
                level: None,
                seen: None,
            }))
        };
        let effect = |before, during| stopped_client(&working_clients(&requests(before)), &requests(during));

        assert_eq!(effect(["+", "++"], ["+++", "+---"]).as_deref(), Some("client 2 stopped working"));
        assert_eq!(effect(["+", "--"], ["~", "---"]).as_deref(), Some("client 1 stopped working"));
        assert_eq!(effect(["+", "+-"], ["-+--+", "---~"]), None);
    }

    #[test]
    fn only_a_clear_rise_in_failures_or_latency_is_an_effect() {
        let load = |failures, latency_ms: u64| Load {
            requests: 100,
            failures,
            latencies: [(1, vec![latency_ms * 1_000_000; 50])].into(),
        };
        assert_eq!(load(40, 20).change_from(&load(30, 2)), None);
        assert_eq!(
            load(10, 2).change_from(&load(0, 2)).as_deref(),
            Some("10 of 100 requests failed or stalled")
        );
        assert_eq!(load(0, 50).change_from(&load(0, 2)).as_deref(), Some("latency rose from 2 to 50 ms"));
    }
}
