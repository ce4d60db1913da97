//! Decides whom a call dials, when it does so, and which connection it uses.
//!
//! A search has two phases. First it looks for any connection: the best endpoint gets a head start, and then the
//! others are dialled too. If the first connection leads to a member that probably cannot serve, the search keeps it
//! as a fallback, and looks among the configured endpoints for a healthy one.
//!
//! During an election no member knows a leader, so a partitioned member looks like any other. A call for the leader
//! that picked the partitioned member would wait there long after the election has ended. The search therefore polls
//! the members until one of them reports a leader.

use std::time::Duration;

use tokio::time::Instant;

use crate::call::retry::PAUSE_MAX;

/// The shortest pause between two requests to members that have no leader. It grows to [`PAUSE_MAX`].
const ASK_PAUSE_MIN: Duration = Duration::from_millis(100);

/// One call's search for a connection.
pub(super) struct Search {
    pub began: Instant,
    pub deadline: Instant,
    /// The time after which a dial of the best endpoint is late, and the others are dialled too.
    pub patience: Duration,
    /// Whether the call needs the leader, and can afford to wait for a member that has one.
    pub waits_for_leader: bool,
    /// Whether the call must begin at a certain endpoint, as some logins must. It then accepts any member.
    pub is_directed: bool,
    /// Whether a member has already given the call a definite error, which the call returns unless another member
    /// can serve it now.
    pub is_last_round: bool,
    /// When the members last said whether they have a leader.
    pub asked: Instant,
    /// The index of the fallback target, and the time at which the call uses it if no healthy target has been found.
    pub fallback: Option<(usize, Instant)>,
}

/// How far a search has come with one endpoint.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Progress {
    NotDialled,
    /// An attempt to connect has been running since this time. An earlier call may have started it.
    Dialling(Instant),
    Connected,
    Failed,
}

/// What is known about a target, which is an endpoint that suits the call.
pub(super) struct TargetState {
    pub progress: Progress,
    pub is_configured: bool,
    /// Whether an earlier attempt of the call has tried the endpoint in this round.
    pub is_tried: bool,
    pub has_connection: bool,
    /// Whether the endpoint is neither down nor avoided.
    pub is_healthy: bool,
    pub is_leaderless: bool,
    /// Whether the endpoint's last call or connection failed.
    pub last_failed: bool,
}

/// The next step of a search. The numbers are indexes of targets.
#[derive(Debug, PartialEq)]
pub(super) enum Step {
    Dial(usize),
    /// Ask the connected members whether they have a leader now, and wait for that until this time at most.
    Ask(Instant),
    /// Wait until this time, or until an attempt to connect ends.
    Wait(Instant),
    /// Make this target the fallback until this time.
    Keep(usize, Instant),
    Use(usize),
    GiveUp,
}

/// Returns the next step. `targets` are ordered best first.
pub(super) fn decide(search: &Search, targets: &[TargetState], now: Instant) -> Step {
    match search.fallback {
        None => find_any(search, targets, now),
        Some((fallback, until)) => find_healthy(search, targets, until, now).unwrap_or(Step::Use(fallback)),
    }
}

fn find_any(search: &Search, targets: &[TargetState], now: Instant) -> Step {
    let head_start = search.patience.min(search.deadline.duration_since(search.began) / 4);
    let has_alternative = targets[1..].iter().any(|it| it.has_connection && it.is_healthy && !it.is_tried);

    let mut is_pending = false;
    for (index, target) in targets.iter().enumerate() {
        match target.progress {
            Progress::NotDialled => return Step::Dial(index),
            Progress::Connected if target.is_healthy || search.is_directed => return Step::Use(index),
            Progress::Connected => return Step::Keep(index, now + time_for_healthy(search, now)),
            Progress::Dialling(since) => {
                // An address that has failed, or is only advertised, may be out of this client's reach for good.
                let is_doubtful = target.last_failed || !target.is_configured;
                let until = since.min(search.began) + head_start;
                if now < until && !(is_doubtful && has_alternative) {
                    return Step::Wait(until);
                }
                is_pending |= !(search.is_last_round && target.last_failed);
            }
            Progress::Failed => {}
        }
    }

    // An endpoint that has refused the connection may come back before a pending dial completes. The search therefore
    // ends early, so that the call's next attempt dials that endpoint again.
    let has_failure = targets.iter().any(|target| target.progress == Progress::Failed);
    let until = if has_failure { search.began + head_start + PAUSE_MAX } else { search.deadline };
    let until = until.min(search.deadline);
    if is_pending && now < until { Step::Wait(until) } else { Step::GiveUp }
}

/// How long a search keeps looking for a healthy member once it has a fallback: at most a quarter of the time left.
/// The fallback may be able to serve a call that needs no leader, so such a call, like an urgent one, waits only
/// about as long again as the fallback took to connect.
fn time_for_healthy(search: &Search, now: Instant) -> Duration {
    let wanted = if search.waits_for_leader { Duration::MAX } else { now - search.began + search.patience };
    wanted.min(search.deadline.duration_since(now) / 4)
}

/// Returns `None` if no healthy member can be expected before `until`.
fn find_healthy(search: &Search, targets: &[TargetState], until: Instant, now: Instant) -> Option<Step> {
    let mut is_pending = false;
    let mut leaderless = 0;
    let mut is_election = search.waits_for_leader;

    for (index, target) in targets.iter().enumerate().filter(|(_, it)| it.is_configured && !it.is_tried) {
        match target.progress {
            Progress::NotDialled if target.is_healthy => return Some(Step::Dial(index)),
            Progress::Connected if target.is_healthy => return Some(Step::Use(index)),
            Progress::Dialling(_) => is_pending |= target.is_healthy,
            Progress::NotDialled if target.is_leaderless && search.waits_for_leader => {
                return Some(Step::Dial(index));
            }
            Progress::Connected if target.is_leaderless => leaderless += 1,
            // This member is avoided for another reason, so it may have a leader.
            _ => is_election &= !target.has_connection || target.last_failed,
        }
    }

    if now >= until {
        return None;
    }
    if !is_election || leaderless <= 1 {
        return is_pending.then_some(Step::Wait(until));
    }

    // Several members have no leader, as in an election. Poll them, at growing intervals.
    let pause = ((search.asked - search.began) / 4).clamp(ASK_PAUSE_MIN, PAUSE_MAX);
    let next_ask = search.asked + pause;
    if now >= next_ask { Some(Step::Ask(until)) } else { Some(Step::Wait(next_ask.min(until))) }
}

#[cfg(test)]
mod tests;
