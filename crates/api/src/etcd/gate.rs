//! What applies to every call of an etcd client, before and beside its handler: the metadata that etcd itself
//! reads, and the form of a refusal.
//!
//! With `hasleader: true`, a client asks to be turned away by a member that has no leader, so that it can try
//! another. clientv3 does not resume a watch after that error, and Kubernetes then lists all objects again. An
//! open stream is therefore ended much later than a new call is refused, as in etcd.

use std::{future::pending, time::Duration};

use futures::{StreamExt, stream};
use http::{HeaderMap, HeaderName};
use quorate_types::Error;
use tokio::time::sleep;
use tonic::Status;

use super::{
    super::Messages,
    Etcd,
    call::EtcdCall,
    error::{API_VERSION_INVALID, EtcdError},
};

pub const REQUIRE_LEADER: HeaderName = HeaderName::from_static("hasleader");
pub const API_VERSION: HeaderName = HeaderName::from_static("client-api-version");

/// How often a stream checks for a leader. This is etcd's default election timeout.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A stream ends if this many checks in a row find no leader, which takes three intervals. Counting checks, not
/// time, lets a member that was itself paused find its leader again.
const LEADER_CHECKS: u32 = 4;

/// The beginnings of the paths of etcd's services.
const PACKAGES: [&str; 3] = ["/etcdserverpb.", "/v3lockpb.", "/v3electionpb."];

const WATCH: &str = "/etcdserverpb.Watch/Watch";

/// Returns whether the call to `path` belongs to the etcd API.
pub fn serves(path: &str) -> bool {
    PACKAGES.iter().any(|package| path.starts_with(package))
}

/// Returns the status for a call to `path` that is refused before it has a context.
pub fn refusal(path: &str, error: Error) -> Status {
    let error = EtcdError::from(error);
    if path == WATCH { error.resumable() } else { error }.into()
}

/// Returns whether a call must fail on a member that has no leader.
pub fn needs_leader(metadata: &HeaderMap) -> bool {
    metadata.get(REQUIRE_LEADER).is_some_and(|value| value == "true")
}

impl Etcd {
    /// Checks a call's metadata before its message is read.
    pub fn admit(&self, metadata: &HeaderMap) -> Result<(), Status> {
        if metadata.get(API_VERSION).is_some_and(|version| str::from_utf8(version.as_bytes()).is_err()) {
            return Err(API_VERSION_INVALID.into());
        }
        if needs_leader(metadata) && self.node.lacks_leader() {
            return Err(EtcdError::from(Error::NoLeader).into());
        }
        Ok(())
    }

    /// Completes when the stream of `call` must end for lack of a leader.
    pub(super) fn leader_lost(&self, call: &EtcdCall) -> impl Future<Output = ()> + use<> {
        let node = self.node.clone();
        let needs_leader = call.needs_leader;

        async move {
            if !needs_leader {
                return pending().await;
            }

            let mut failed_checks = 0;
            while failed_checks < LEADER_CHECKS {
                sleep(LEADER_CHECK_INTERVAL).await;
                failed_checks = if node.lacks_leader() { failed_checks + 1 } else { 0 };
            }
        }
    }

    /// Passes `messages` on until they end, or until the [leader is lost](Etcd::leader_lost).
    pub(super) fn while_led<T: Send + 'static>(&self, call: EtcdCall, messages: Messages<T>) -> Messages<T> {
        let lost = Box::pin(self.leader_lost(&call));
        let led = stream::try_unfold((messages, lost, call), async |(mut messages, mut lost, call)| {
            let message = tokio::select! {
                message = messages.next() => message.transpose()?,
                () = &mut lost => return Err(call.status(Error::NoLeader)),
            };
            Ok(message.map(|message| (message, (messages, lost, call))))
        });
        led.boxed()
    }
}
