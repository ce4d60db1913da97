//! Rejects peer calls and messages, with rate-limited logging.

use std::sync::Arc;

use quorate_common::log_limit::LogLimit;
use quorate_telemetry::warn;
use quorate_types::{Error, NodeId};
use tonic::Status;

use super::refuse;
use crate::envelope::Envelope;

/// The callers that were refused recently. All clones share this state.
#[derive(Clone, Default)]
pub struct Refusals {
    /// A misconfigured peer calls many times per second. `None` stands for callers without a valid id.
    limit: Arc<LogLimit<Option<NodeId>>>,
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
        if self.limit.allows_about(from) {
            warn!(
                from,
                cluster,
                error,
                "refused a call at the peer port; similar warnings are temporarily suppressed"
            );
        }
    }
}
