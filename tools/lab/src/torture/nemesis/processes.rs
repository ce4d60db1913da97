//! Process faults: killing, terminating and pausing members.

use std::{os::unix::process::ExitStatusExt, time::Duration};

use futures::future::join_all;
use quorate_types::NodeId;
use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use super::{FaultInjector, Injected, PlannedFault};

/// How long a member has to exit after SIGTERM. This exceeds the member's own shutdown timeout.
pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(15);

/// Time limit for a restarted member to become ready. The convergence check at the end of the run
/// reports members that never become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(20);

const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl FaultInjector {
    /// Kills members, and restarts them after `duration`.
    pub(super) async fn kill(&self, duration: Duration, nodes: &[NodeId]) -> Injected {
        let mut landed = true;
        for id in nodes {
            landed &= self.cluster.lock().await.kill(*id).unwrap_or(false);
        }

        self.wait(duration).await;
        self.start(nodes).await;
        Injected::new(format!("{} killed", names(nodes)), nodes, landed)
    }

    /// Terminates and restarts members one after another. Waits for each to become ready before
    /// moving on.
    pub(super) async fn restart(&self, nodes: &[NodeId]) -> Injected {
        let mut landed = true;
        for id in nodes {
            landed &=
                if self.hosts.is_some() { self.stop_server(*id).await } else { self.stop_member(*id).await };
            self.start(&[*id]).await;
        }
        Injected::new(format!("{} restarted", names(nodes)), nodes, landed)
    }

    /// Terminates a member. Returns whether it ended in time. After its shutdown, etcd raises the signal again.
    async fn stop_member(&self, id: NodeId) -> bool {
        let Some(mut process) = self.cluster.lock().await.take_process(id) else { return false };
        process.stop(STOP_TIMEOUT).await.unwrap_or(false)
            || process.ended().is_some_and(|status| status.signal() == Some(Signal::TERM.as_raw()))
    }

    /// Pauses members for the duration of the fault.
    pub(super) async fn pause(&self, planned: &PlannedFault, nodes: &[NodeId]) -> Injected {
        let mut landed = true;
        for id in nodes {
            landed &= self.cluster.lock().await.pause(*id).await;
        }

        self.wait(planned.duration).await;
        for id in nodes {
            self.cluster.lock().await.resume(*id);
        }
        Injected::new(format!("{} paused", names(nodes)), nodes, landed)
    }

    /// Starts the members that are not running, and waits until all are ready. Returns false if any of them
    /// fails to become ready.
    pub(super) async fn start(&self, nodes: &[NodeId]) -> bool {
        for id in nodes {
            if let Err(error) = self.cluster.lock().await.launch(*id) {
                self.recorder.warn(error.to_string());
            }
        }
        join_all(nodes.iter().map(|id| self.wait_ready(*id))).await.into_iter().all(|is_ready| is_ready)
    }

    /// Waits until a member is ready. Returns false if it exits or takes too long. Does not keep
    /// the cluster locked, so that other faults can happen during the wait.
    pub(super) async fn wait_ready(&self, id: NodeId) -> bool {
        let patience = self.cluster.lock().await.patience(READY_TIMEOUT);
        let deadline = Instant::now() + patience;

        while Instant::now() < deadline {
            let is_ready = self.cluster.lock().await.check_ready(id);
            if is_ready.await {
                return true;
            }

            // A member that has exited will never be ready, and the caller may want to repair it.
            if !self.cluster.lock().await.is_alive(id) {
                return false;
            }
            sleep(POLL_INTERVAL).await;
        }
        false
    }
}

/// Formats ids for the report: `member 1` or `members 1, 2`.
pub fn names(nodes: &[NodeId]) -> String {
    match nodes {
        [] => "no member".to_owned(),
        [id] => format!("member {id}"),
        _ => format!("members {}", nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ")),
    }
}
