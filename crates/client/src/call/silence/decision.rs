//! Decides when an answer is late, and when a member is silent.

use std::time::Duration;

use tokio::time::Instant;

use super::{PATIENCE_MIN, Pace, Work};

/// The time that a member gets beyond its round trip, if there is no measurement or a mistake would be costly.
const BENEFIT_OF_DOUBT: Duration = Duration::from_millis(200);

/// Returns the time after which `work` is late. `usual` is [`Pace::usual_max`] for that work, and `round_trip` is the same
/// for a request that takes the member no time.
pub(crate) fn patience(work: Work, usual: Option<Duration>, round_trip: Duration) -> Duration {
    match (work, usual) {
        // Another dial costs little, and the first one goes on.
        (Work::Dial, usual) => usual.unwrap_or(Duration::MAX).clamp(PATIENCE_MIN, BENEFIT_OF_DOUBT / 2),
        (Work::Watch, _) | (_, None) => patience_to_leave(round_trip),
        (_, Some(usual)) => usual.max(PATIENCE_MIN),
    }
}

/// Returns how long the client must have waited before it leaves a member, if no other member has done better.
pub(crate) fn patience_to_leave(round_trip: Duration) -> Duration {
    BENEFIT_OF_DOUBT + round_trip
}

/// What is known about one wait for a member.
pub(super) struct Facts {
    /// The time from which an answer could be expected.
    pub since: Instant,
    pub pace: Pace,
    pub patience: Duration,
    /// When a part of any large response last arrived. The answer may be in it, or queued after it.
    pub receiving: Option<Instant>,
    /// When any work was overtaken, if the member has not responded at all since then.
    pub missing: Option<Instant>,
    /// See [`Suspicions::caution`](super::Suspicions::caution).
    pub caution: Option<u32>,
    /// Whether another wait for the same work has suspected the member, and is finding out.
    pub is_suspected: bool,
}

#[derive(Debug, PartialEq)]
pub(super) enum Verdict {
    /// Judge again at this time, or when a member is found silent.
    Wait(Instant),
    /// The answer is late. Spend from the budget to find out why.
    Suspect,
    /// Another wait has found the member silent.
    Silent,
}

pub(super) fn judge(facts: &Facts, now: Instant) -> Verdict {
    // A member that answers other calls of this kind has a queue, and is not silent.
    let quiet_since =
        [facts.pace.heard, facts.receiving].into_iter().flatten().fold(facts.since, Instant::max);
    let late_at = quiet_since + facts.patience;
    if now < late_at {
        return Verdict::Wait(late_at);
    }

    if facts.pace.is_overtaken_since(quiet_since) || facts.missing >= Some(quiet_since) {
        return Verdict::Silent;
    }

    let caution = facts.caution.filter(|_| !facts.is_suspected);
    match caution.map(|factor| quiet_since + facts.patience * factor) {
        Some(due) if now >= due => Verdict::Suspect,
        Some(due) => Verdict::Wait(due),
        None => Verdict::Wait(now + (now - quiet_since) / 2),
    }
}
