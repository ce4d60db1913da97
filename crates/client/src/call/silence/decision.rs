//! Decides whether a member is silent, or whether to find that out.

use std::time::Duration;

use tokio::time::Instant;

use crate::call::pace::Pace;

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
    /// The factor by which `patience` grows before the member is suspected. `None` if the hedge budget is spent.
    pub delay_factor: Option<u32>,
    /// Whether another wait for the same work has suspected the member, and is finding out.
    pub is_suspected: bool,
}

#[derive(Debug, PartialEq)]
pub(super) enum Verdict {
    /// Judge again at this time, or when a member is found silent.
    Wait(Instant),
    /// The answer is late. Spend from the hedge budget to find out why.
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

    let delay_factor = facts.delay_factor.filter(|_| !facts.is_suspected);
    match delay_factor.map(|factor| quiet_since + facts.patience * factor) {
        Some(due) if now >= due => Verdict::Suspect,
        Some(due) => Verdict::Wait(due),
        None => Verdict::Wait(now + (now - quiet_since) / 2),
    }
}
