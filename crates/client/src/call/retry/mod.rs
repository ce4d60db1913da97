//! Decides whether to retry a failed call, when, and on which member.
//!
//! A write without a session is retried only if the error proves that nothing was applied, because the store
//! could otherwise apply it twice. Reads, and writes that are idempotent thanks to a session, are retried
//! after every error that is not a definite answer. This module never reads the clock: callers pass in the
//! remaining time.
//!
//! Sources: backoff with jitter follows Brooker, "Exponential Backoff And Jitter" (2015); the retry budget
//! follows gRPC's retry throttling (proposal A6).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use parking_lot::Mutex;
use quorate_common::pb::convert::RequestKind;
use quorate_types::{Capacity, Error, ErrorClass, LimitKind, mutant::Mutant};

/// The first pause. It doubles with each retry.
const PAUSE_MIN: Duration = Duration::from_millis(20);
/// The longest pause, unless the server asks for more.
pub(crate) const PAUSE_MAX: Duration = Duration::from_millis(500);

/// The longest pause after an overload, once the budget is spent.
const OVERLOAD_PAUSE_MAX: Duration = Duration::from_secs(10);

/// Longer timeouts are clamped to this, so that they cannot overflow an `Instant`.
pub(crate) const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);

/// A write is not retried if less time than this remains before the deadline.
pub(crate) const WRITE_TIME_MIN: Duration = Duration::from_millis(100);

/// Whether a call can be retried if its outcome is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Changes nothing, so it can be retried.
    Read,
    /// A write that must not be retried unless it is known to have failed.
    Write,
    /// A write that can be retried, because it has a sequence number in a session, or is harmless if applied twice.
    IdempotentWrite,
}

impl Kind {
    pub fn request(self) -> RequestKind {
        match self {
            Kind::Read => RequestKind::Read,
            Kind::Write | Kind::IdempotentWrite => RequestKind::Write,
        }
    }
}

/// What to do after an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Retry {
    /// Return the error to the caller.
    Never,
    /// The error is specific to one member. Try another one immediately, or pause if none is left.
    OtherMember,
    /// The answer is definite for one member, but another may have newer data. Try each of the other members
    /// once.
    EachMemberOnce,
    /// The error is cluster-wide or caused by load. Back off for at least this long.
    After(Duration),
}

/// Decides what to do after `error`.
pub(crate) fn decide(kind: Kind, error: &Error) -> Retry {
    if !is_repeatable(kind, error) {
        return Retry::Never;
    }
    match error {
        Error::FutureRevision { .. } | Error::TooStale { .. } => Retry::EachMemberOnce,
        Error::NoLeader | Error::NoQuorum | Error::LeaseExpired => Retry::After(Duration::ZERO),
        Error::Overloaded { retry_after, .. } => Retry::After(*retry_after),
        _ => Retry::OtherMember,
    }
}

/// Whether the cluster has refused a write because the stored responses leave no room for its own. They may be those of
/// later writes, which are kept until this one has finished. A retry with the same number would then never succeed.
pub fn is_session_full(error: &Error) -> bool {
    if Mutant::StalledTransactions.is_on() && Capacity::of(error) == Some(Capacity::ResponseMemory) {
        return false;
    }
    error.limit_kind() == Some(LimitKind::Session)
}

fn is_repeatable(kind: Kind, error: &Error) -> bool {
    let is_retryable = error.is_retryable_with_failover();
    match kind {
        // For a write, `FutureRevision` comes from the replicated state machine, so every member would return
        // the same error.
        Kind::Write | Kind::IdempotentWrite if matches!(error, Error::FutureRevision { .. }) => false,
        Kind::Write if Mutant::RetriedWithoutSession.is_on() => is_retryable || error.is_inconclusive(),
        Kind::Write => is_retryable,
        Kind::Read | Kind::IdempotentWrite => is_retryable || error.is_inconclusive(),
    }
}

/// The pause before retry `round`, counted from 0. It is 20 ms, doubled each round up to 500 ms, and then
/// reduced by up to half according to `jitter`, a random number in 0..1.
pub(crate) fn pause(round: u32, jitter: f64) -> Duration {
    let full = PAUSE_MIN.saturating_mul(1 << round.min(10)).min(PAUSE_MAX);
    full.mul_f64(0.5 + jitter.clamp(0.0, 1.0) / 2.0)
}

/// The least pause after `error` once the budget is spent. Only a call with a long timeout gets to retry an overloaded
/// member.
pub(crate) fn pause_without_budget(error: &Error, jitter: f64) -> Duration {
    let full = if matches!(error, Error::Overloaded { .. }) { OVERLOAD_PAUSE_MAX } else { PAUSE_MAX };
    full.mul_f64(0.5 + jitter / 2.0)
}

/// Returns the timeout for one attempt. A retryable call holds back half of the remaining time if there are
/// `others` left to try. A write that cannot be retried uses all of it.
pub(crate) fn attempt_time(kind: Kind, remaining: Duration, others: usize) -> Duration {
    match kind {
        Kind::Read | Kind::IdempotentWrite if others > 0 => remaining / 2,
        _ => remaining,
    }
}

/// Whether enough time remains for another attempt after `pause`. A write needs a minimum amount of time: if
/// the retry timed out, the caller would get an unknown outcome instead of the previous attempt's definite
/// error.
pub(crate) fn has_time_for_another(kind: Kind, pause: Duration, remaining: Duration) -> bool {
    let minimum = match kind {
        Kind::Read => Duration::ZERO,
        Kind::Write | Kind::IdempotentWrite => WRITE_TIME_MIN,
    };
    pause + minimum < remaining
}

/// Combines connection failures into one error. `failed` maps each endpoint to the cause of its failure.
/// Returns `None` if the map is empty.
pub fn unreachable(failed: &BTreeMap<String, String>) -> Option<Error> {
    let endpoints: Vec<_> = failed.keys().map(String::as_str).collect();
    let reasons: BTreeSet<_> = failed.values().map(String::as_str).collect();
    (!failed.is_empty()).then(|| Error::Connection {
        endpoint: endpoints.join(", "),
        why: reasons.into_iter().collect::<Vec<_>>().join("; "),
        maybe_committed: false,
    })
}

/// A token bucket for retries, shared by all calls of a client. A retry takes one token, and an answered call
/// refunds a fraction of one. During a long outage the bucket runs dry. Retries then slow down or stop, so that they
/// do not multiply the load.
#[derive(Debug)]
pub(crate) struct RetryBudget {
    tokens: Mutex<f64>,
    max: f64,
}

impl RetryBudget {
    /// The tokens refunded per answered call. In the long run there is at most one retry per five answers.
    const REFUND: f64 = 0.2;

    /// Creates a full bucket.
    pub fn new(max: u32) -> RetryBudget {
        let max = f64::from(max);
        RetryBudget { tokens: Mutex::new(max), max }
    }

    /// Takes a token. Returns false if there is none.
    pub fn take(&self) -> bool {
        let mut tokens = self.tokens.lock();
        let allowed = *tokens >= 1.0;
        if allowed {
            *tokens -= 1.0;
        }
        allowed
    }

    /// Fills the bucket.
    pub fn refill(&self) {
        *self.tokens.lock() = self.max;
    }

    /// Refunds a fraction of a token for an answered call.
    pub fn refund(&self) {
        let mut tokens = self.tokens.lock();
        *tokens = (*tokens + Self::REFUND).min(self.max);
    }
}

#[cfg(test)]
mod tests;
