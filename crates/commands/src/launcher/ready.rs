//! Waits for a member that is starting.

use std::{process::ExitStatus, time::Duration};

use quorate_types::NodeId;
use tokio::time::{Instant, sleep};

use super::Process;

/// The pause between two probes. It grows with the wait, so that probes do not slow down a machine that is busy.
const PROBE_INTERVAL_MIN: Duration = Duration::from_millis(20);
const PROBE_INTERVAL_MAX: Duration = Duration::from_millis(500);

/// Why a member did not become ready.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LaunchError {
    /// A process has exited.
    #[error("member {id} exited during startup ({status})")]
    Exited {
        /// The member that the process ran.
        id: NodeId,
        /// How the process ended.
        status: ExitStatus,
    },
    /// The time is up. The text says why the last probe failed.
    #[error("{0}")]
    TimedOut(String),
}

impl LaunchError {
    /// Returns the member that has exited, if one has.
    pub fn exited(&self) -> Option<NodeId> {
        match self {
            LaunchError::Exited { id, .. } => Some(*id),
            LaunchError::TimedOut(_) => None,
        }
    }
}

/// Repeats `probe` until it succeeds. The probe must have a deadline of its own.
///
/// # Errors
/// Fails after `limit`, or as soon as one of the `watched` processes has exited. A new cluster needs all its
/// founders, so waiting for one of them is futile once another has exited.
pub async fn wait_ready<F: Future<Output = Result<(), String>>>(
    watched: &[(NodeId, &Process)],
    limit: Duration,
    probe: impl Fn() -> F,
) -> Result<(), LaunchError> {
    let start = Instant::now();
    loop {
        let answer = probe().await;
        // An exit outweighs a success, because the answer may come from another program that has the port.
        if let Some(exited) = watched.iter().find_map(|(id, process)| exited(*id, process)) {
            return Err(exited);
        }
        match answer {
            Ok(()) => return Ok(()),
            Err(why) if start.elapsed() >= limit => return Err(LaunchError::TimedOut(why)),
            Err(_) => sleep((start.elapsed() / 10).clamp(PROBE_INTERVAL_MIN, PROBE_INTERVAL_MAX)).await,
        }
    }
}

fn exited(id: NodeId, process: &Process) -> Option<LaunchError> {
    process.ended().map(|status| LaunchError::Exited { id, status })
}
