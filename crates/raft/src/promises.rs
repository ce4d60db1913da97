//! The promises that the leader's lease depends on.
//!
//! After each message from its leader, a member promises not to vote for another candidate for some
//! time. Timeouts may differ between members, for example during a rolling configuration change.
//! Each acknowledgement therefore contains the member's promise, and the lease is based on the
//! shortest one received (docs/adr/0007-promises.md).
//!
//! A promise is recorded before Raft counts the acknowledgement that carried it. A member that has
//! never responded cannot be part of a quorum that supports a lease, so its promise need not be
//! known.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use quorate_telemetry::warn;
use quorate_types::NodeId;
use tokio::time::Instant;

/// The promises that this member has received.
pub struct Promises {
    own: Duration,
    /// The latest promise from each member. Bounded by the size of the cluster.
    received: Mutex<BTreeMap<NodeId, Received>>,
}

#[derive(Clone, Copy)]
struct Received {
    promise: Duration,
    at: Instant,
}

impl Promises {
    /// Creates an empty record. `own` is this member's own promise.
    pub fn new(own: Duration) -> Promises {
        Promises { own, received: Mutex::default() }
    }

    /// Records the promise in `member`'s response to a request sent at `sent`.
    ///
    /// A longer promise replaces a shorter one only if the request was sent after the shorter one
    /// was received, because an answer from before a restart may arrive late. The longer promise
    /// also covers what the member acknowledged before the restart: a restarted member does not
    /// vote until the longer of its old and new promises has expired.
    pub fn record(&self, member: NodeId, promise: Duration, sent: Instant) {
        let mut received = self.received.lock();
        let replaces = received
            .get(&member)
            .is_none_or(|known| promise < known.promise || (promise > known.promise && sent > known.at));
        if !replaces {
            return;
        }
        received.insert(member, Received { promise, at: Instant::now() });
        if promise != self.own {
            let own = self.own;
            warn!(
                member,
                ?promise,
                ?own,
                "election_timeout_max differs between members: the leader lease uses the lowest value"
            );
        }
    }

    /// The shortest promise, this member's own included.
    pub fn shortest(&self) -> Duration {
        let received = self.received.lock();
        received.values().map(|received| received.promise).fold(self.own, Duration::min)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn the_shortest_promise_counts() {
        let promises = Promises::new(10 * SECOND);
        assert_eq!(promises.shortest(), 10 * SECOND, "no other member has acknowledged anything");
        promises.record(2, 20 * SECOND, Instant::now());
        assert_eq!(promises.shortest(), 10 * SECOND);
        promises.record(3, 5 * SECOND, Instant::now());
        assert_eq!(promises.shortest(), 5 * SECOND);
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_answer_from_before_a_restart_does_not_lengthen_a_promise() {
        let promises = Promises::new(10 * SECOND);
        let before = Instant::now();
        promises.record(2, 8 * SECOND, before);
        tokio::time::advance(SECOND).await;
        promises.record(2, 3 * SECOND, Instant::now());
        promises.record(2, 8 * SECOND, before);
        assert_eq!(promises.shortest(), 3 * SECOND, "sent before the shorter one was received");
        tokio::time::advance(SECOND).await;
        promises.record(2, 8 * SECOND, Instant::now());
        assert_eq!(promises.shortest(), 8 * SECOND, "the member restarted with the longer promise");
    }
}
