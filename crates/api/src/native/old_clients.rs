//! Helps the Rust and Python clients up to 0.1.6 to leave a member that has no leader.
//!
//! They avoid a member only if it has made them wait. After a quick refusal they keep sending it their reads, until their
//! retry budget is spent and every retry sleeps.

use std::time::Duration;

use http::{HeaderMap, header::USER_AGENT};
use quorate_common::pb::metadata::CLUSTER_ID;
use quorate_types::Error;
use tokio::time::{Instant, sleep};

use crate::{Handlers, context::RpcContext};

/// Those clients count a wait of 200 ms beyond the round trip. Most of their reads go to a second member much sooner.
const HOLD_TIME: Duration = Duration::from_millis(300);

/// Whether a request comes from such a client. Later ones put their own name before tonic's.
pub fn is_old_client(metadata: &HeaderMap) -> bool {
    metadata.get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"tonic/"))
        && metadata.contains_key(CLUSTER_ID)
}

impl Handlers {
    /// Delays the refusal of a read, if its client needs that.
    pub(super) async fn hold_refusal(&self, error: &Error, call: &RpcContext) {
        let is_refusal = matches!(error, Error::NoLeader | Error::NoQuorum | Error::TooStale { .. });
        if is_refusal && call.is_from_old_client && self.node.lacks_leader() {
            let left = call.deadline().saturating_duration_since(Instant::now());
            Box::pin(sleep(HOLD_TIME.min(left / 2))).await;
        }
    }
}
