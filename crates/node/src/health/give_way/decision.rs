//! Decides whether a leader gives way, and to whom. A transfer cannot be undone, so the successor must do better.

use std::time::Duration;

use quorate_raft::{
    health::{SLOWER_BY, Sickness},
    space::{Headroom, Purpose},
    timeouts::Timeouts,
};
use quorate_types::NodeId;

use super::links::BetterConnected;
use crate::leader::transfer::Candidate;

/// The minimum pause between two handovers by this member. Each further handover doubles the pause, up to
/// `PAUSE_MAX`. If the load of leading is what causes the trouble, leadership would otherwise rotate constantly.
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_mins(5);

/// How long a leader that is still above its disk reserve waits, because purging the log may end the shortage.
const TIGHT_FOR: Duration = Duration::from_secs(5);

/// How long a link must be broken before leadership moves to a distant site. Leadership does not move back by itself.
const BROKEN_FOR_DISTANT: Duration = Duration::from_secs(30);

/// A successor is at a distant site if it is this much farther away than twice the usual distance to a majority.
const SITE_DISTANCE: Duration = Duration::from_millis(25);

#[derive(Clone, Debug)]
pub struct Situation {
    pub leads: bool,
    pub timeouts: Timeouts,
    pub sickness: Option<Sickness>,
    /// How long work waits on this member, and on a majority of the voters.
    pub delay: Duration,
    pub majority_delay: Option<Duration>,
    /// This member's distance from a majority. From `distance_max` on, a leader cannot accept writes.
    pub distance: Duration,
    pub distance_max: Duration,
    /// This member's distance from a majority while all links work.
    pub usual_distance: Duration,
    /// Whether the last answer of a quorum is too old for Raft to accept a write.
    pub is_refusing_writes: bool,
    pub headroom: Headroom,
    /// Whether a quorum has the disk space for the entries of a successor.
    pub can_quorum_follow: bool,
    pub better_connected: BetterConnected,
    pub candidates: Vec<Candidate>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    Sick(Sickness),
    /// The leader is too far from a majority to accept writes. It must hand over, because its late heartbeats still
    /// keep the followers from electing another leader.
    TooFar(Duration),
    ShortOfSpace,
    /// The leader cannot reach a voter that another one reaches. That voter's clients may be unable to go elsewhere.
    BrokenLink {
        unreachable: NodeId,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Nothing,
    HandOver { successor: NodeId, reason: Reason },
}

/// Remembers what a decision needs from earlier ones. All times count from the start of the member.
#[derive(Default)]
pub struct Decider {
    tight_since: Option<Duration>,
    broken_since: Option<Duration>,
    /// The pause after a handover for this member's own trouble.
    own_pause: Pause,
    /// The pause after a handover for a broken link. The fault may be another member's, so it must not delay a handover
    /// for this member's own trouble.
    link_pause: Pause,
}

/// When this member has last handed over, and how long the pause after that is.
#[derive(Default)]
struct Pause(Option<(Duration, Duration)>);

impl Pause {
    fn is_over(&self, now: Duration) -> bool {
        self.0.is_none_or(|(at, length)| now - at >= length)
    }

    fn begin(&mut self, now: Duration) {
        let recent = self.0.filter(|(at, _)| now - *at < PAUSE_MAX * 2);
        self.0 = Some((now, recent.map_or(PAUSE_MIN, |(_, length)| PAUSE_MAX.min(length * 2))));
    }
}

impl Decider {
    pub fn decide(&mut self, situation: &Situation, now: Duration) -> Step {
        self.tight_since = (situation.headroom < Headroom::Ample).then(|| self.tight_since.unwrap_or(now));
        self.broken_since =
            (!situation.better_connected.is_empty()).then(|| self.broken_since.unwrap_or(now));
        let reasons = self.reasons(situation, now);

        if !situation.leads {
            // If the problem persists after this member has handed over, leading did not cause it. Forget the pause,
            // so that the member can hand over at once if it is elected again.
            let has_outlasted = |at| !reasons.is_empty() && now - at > situation.timeouts.slow_for() * 2;
            self.own_pause.0.take_if(|(at, _)| has_outlasted(*at));
            return Step::Nothing;
        }

        let broken_for = self.broken_since.map_or(Duration::ZERO, |since| now - since);
        for reason in reasons {
            let is_link = matches!(reason, Reason::BrokenLink { .. });
            let pause = if is_link { &mut self.link_pause } else { &mut self.own_pause };
            if (pause.is_over(now) || reason.serves_nobody())
                && let Some(successor) = situation.successor(reason, broken_for)
            {
                pause.begin(now);
                return Step::HandOver { successor, reason };
            }
        }
        Step::Nothing
    }

    fn reasons(&self, situation: &Situation, now: Duration) -> Vec<Reason> {
        let is_too_far = situation.distance >= situation.distance_max && situation.is_refusing_writes;
        let is_short = situation.headroom < Headroom::Tight(Purpose::Add)
            || self.tight_since.is_some_and(|since| now - since >= TIGHT_FOR);
        // A voter that has just returned may be reached by another member a moment sooner than by this one.
        let is_broken = self.broken_since.is_some_and(|since| now - since >= situation.timeouts.give_up());

        let unreachable = situation.better_connected.values().next().filter(|_| is_broken);
        let reasons = [
            situation.sickness.map(Reason::Sick),
            is_too_far.then_some(Reason::TooFar(situation.distance)),
            is_short.then_some(Reason::ShortOfSpace),
            unreachable.map(|id| Reason::BrokenLink { unreachable: *id }),
        ];
        reasons.into_iter().flatten().collect()
    }
}

impl Reason {
    fn serves_nobody(self) -> bool {
        matches!(self, Reason::Sick(Sickness { is_stuck: true, .. }) | Reason::TooFar(_))
    }
}

impl Situation {
    /// Returns the fittest candidate that would not have the same trouble, and is neither sick nor too far away.
    fn successor(&self, reason: Reason, broken_for: Duration) -> Option<NodeId> {
        let helps = |candidate: &&Candidate| {
            // This is the distance to a majority without the leader. It is huge if there is no such majority.
            let distance = candidate.health.map(|report| Duration::from_micros(report.quorum_round_trip_us));
            let can_win_alone = distance.is_some_and(|distance| distance < self.distance_max);
            match reason {
                // The successor need not have caught up, because every follower seems to lag to a leader that is
                // short of CPU time. If the successor really lags, the voters elect another member.
                Reason::Sick(_) => can_win_alone && self.would_commit_sooner(candidate),
                Reason::TooFar(_) => can_win_alone,
                // A successor with less space would soon hand back.
                Reason::BrokenLink { .. } => {
                    let is_distant = candidate.distance > self.usual_distance * 2 + SITE_DISTANCE;
                    self.better_connected.contains_key(&candidate.id)
                        && (!is_distant || broken_for >= BROKEN_FOR_DISTANT)
                        && can_win_alone
                        && candidate.is_caught_up
                        && candidate.headroom >= self.headroom
                }
                // A leader with a full disk still votes for its successor.
                Reason::ShortOfSpace => {
                    (can_win_alone || candidate.distance.max(self.distance) < self.distance_max)
                        && candidate.headroom > self.headroom
                        && candidate.is_caught_up
                        && self.can_quorum_follow
                }
            }
        };
        let healthy = self.candidates.iter().filter(|candidate| !candidate.is_sick());
        healthy.filter(helps).max_by_key(|candidate| candidate.fitness()).map(|candidate| candidate.id)
    }

    /// Whether a candidate and a majority are much faster than this leader, even with the candidate's distance.
    fn would_commit_sooner(&self, candidate: &Candidate) -> bool {
        let Some((majority, report)) = self.majority_delay.zip(candidate.health) else { return false };
        let delay = majority.max(Duration::from_micros(report.delay_us));
        let distance = Duration::from_micros(report.quorum_round_trip_us);
        delay * SLOWER_BY <= self.delay && delay + distance < self.delay + self.distance
    }
}
