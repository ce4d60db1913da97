//! Rejects peer calls and messages, with rate-limited logging.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_types::{Error, NodeId};
use tokio::time::Instant;
use tonic::Status;
use tracing::warn;

use super::refuse;
use crate::raft::envelope::Envelope;

/// Minimum time between two log lines about the same caller. A misconfigured peer calls many times
/// per second.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of callers that are logged within one interval. Callers can invent ids, so this
/// bounds log volume and memory use. Further callers are refused without a log line.
const CALLERS_MAX: usize = 16;

/// The callers that were refused recently. All clones share this state.
#[derive(Clone, Default)]
pub struct Refusals {
    /// The time at which each caller was last logged. `None` stands for callers without a valid id.
    logged: Arc<Mutex<BTreeMap<Option<NodeId>, Instant>>>,
}

impl Refusals {
    /// Logs the error, and returns it as a status.
    pub(super) fn refuse(&self, caller: Option<Envelope>, error: Error) -> Status {
        self.log(caller, &error.to_string());
        refuse(error)
    }

    /// Logs why a call or a message was refused, unless this caller was logged recently.
    pub(super) fn log(&self, caller: Option<Envelope>, error: &str) {
        let (from, cluster) = (caller.map(|caller| caller.from), caller.map(|caller| caller.cluster_id));
        if self.is_due(from) {
            warn!(
                from,
                cluster,
                error,
                "refused a call at the peer port; similar warnings are temporarily suppressed"
            );
        }
    }

    fn is_due(&self, from: Option<NodeId>) -> bool {
        let mut logged = self.logged.lock();
        logged.retain(|_, at| at.elapsed() < LOG_INTERVAL);
        if logged.len() == CALLERS_MAX || logged.contains_key(&from) {
            return false;
        }
        logged.insert(from, Instant::now());
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_caller_is_logged_once_per_interval_up_to_a_limit_on_callers() {
        let refusals = Refusals::default();
        let due = |from| refusals.is_due(from);
        assert_eq!([due(Some(2)), due(Some(3)), due(None)], [true; 3]);
        assert_eq!([due(Some(2)), due(Some(3)), due(None)], [false; 3]);
        let invented = (100..200).filter(|id| due(Some(*id))).count();
        assert_eq!(invented, CALLERS_MAX - 3);
        tokio::time::advance(LOG_INTERVAL).await;
        assert!(due(Some(2)));
    }
}
