//! The gRPC health checks that report the verdict of `/readyz`. gRPC's balancers watch them to avoid a member that is cut
//! off, or to find the leader.
//!
//! One loop probes for all watchers, and only while there are any, so an idle member stays idle.

use std::time::Duration;

use futures::{Stream, StreamExt, future::ready, stream};
use quorate_node::Node;
use tokio::{
    sync::{Notify, watch},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

use super::checks::{self, READINESS};

/// The time between two probes.
const PROBE_INTERVAL: Duration = Duration::from_millis(200);

/// Which of the ready members pass a check.
#[derive(Clone, Copy, PartialEq)]
pub enum Passing {
    All,
    Leader,
}

pub struct Readiness {
    node: Node,
    passing: Passing,
    /// The last verdict, or `None` while no client watches.
    verdict: watch::Sender<Option<bool>>,
    watcher_arrived: Notify,
    closed: CancellationToken,
}

impl Readiness {
    pub fn new(node: Node, passing: Passing) -> Readiness {
        Readiness {
            node,
            passing,
            verdict: watch::Sender::new(None),
            watcher_arrived: Notify::new(),
            closed: CancellationToken::new(),
        }
    }

    /// The name of the check in `grpc.health.v1`.
    pub fn name(&self) -> &'static str {
        match self.passing {
            Passing::All => "readyz",
            Passing::Leader => "leader",
        }
    }

    /// Returns whether the member passes now.
    pub async fn probe(&self) -> bool {
        let has_wrong_role = self.passing == Passing::Leader && !self.node.is_leader();
        if has_wrong_role || self.closed.is_cancelled() {
            return false;
        }

        // A read at a member that has just been cut off waits for seconds, and the other checks notice sooner.
        tokio::select! {
            (is_ready, _) = checks::readyz(&self.node) => is_ready,
            () = self.instant_check_fails() => false,
        }
    }

    async fn instant_check_fails(&self) {
        let instant_checks: Vec<_> = READINESS.iter().copied().filter(|check| !check.is_read()).collect();
        loop {
            sleep(PROBE_INTERVAL).await;
            if checks::has_failure(&checks::run_all(instant_checks.clone(), &self.node).await) {
                return;
            }
        }
    }

    /// Streams the verdict and its changes. When the port closes, the stream ends with `false`.
    pub fn watch(&self) -> impl Stream<Item = bool> + use<> {
        let mut receiver = self.verdict.subscribe();
        receiver.mark_changed();
        self.watcher_arrived.notify_one();

        let verdicts = stream::unfold(receiver, |mut receiver| async move {
            receiver.changed().await.ok()?;
            let verdict = *receiver.borrow_and_update();
            Some((verdict, receiver))
        });
        verdicts
            .filter_map(ready)
            .take_until(self.closed.clone().cancelled_owned())
            .chain(stream::iter([false]))
    }

    /// Keeps the verdict current while clients watch it.
    pub async fn probe_for_watchers(&self) -> ! {
        loop {
            self.watcher_arrived.notified().await;

            while self.verdict.receiver_count() > 0 {
                let verdict = Some(self.probe().await);
                self.verdict.send_if_modified(|last| std::mem::replace(last, verdict) != verdict);
                sleep(PROBE_INTERVAL).await;
            }

            // The next watcher must not get an old verdict.
            self.verdict.send_replace(None);
        }
    }

    /// Reports from now on that the member is not ready, and ends all watches.
    pub fn close(&self) {
        self.closed.cancel();
    }
}
