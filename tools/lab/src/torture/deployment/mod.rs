//! Tests the user's own cluster. Its members may be behind a balancer, and only the user's commands can break it
//! (`faults`). Such a fault counts only if its effect is seen (`effect`).

pub(super) mod effect;
pub mod faults;

use std::{collections::BTreeSet, time::Duration};

use futures::future::join_all;
use quorate_types::Revision;
use tokio::time::{Instant, sleep};

use super::{monitor::Monitor, nemesis::names, recorder::Recorder, summary::Convergence};

/// How long the end of a run waits for a member that does not answer.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// Waits for the members that answer, and records their hashes. Silence proves nothing about the others.
pub(super) async fn compare_members(monitor: &Monitor, recorder: &Recorder, limit: Duration) -> Convergence {
    let began = Instant::now();
    let silent = loop {
        let silent =
            monitor.ids().into_iter().map(async |id| monitor.status(id).await.is_err().then_some(id));
        let silent: Vec<_> = join_all(silent).await.into_iter().flatten().collect();
        if silent.is_empty() || began.elapsed() >= SILENCE_MAX {
            break silent;
        }
        sleep(Duration::from_millis(250)).await;
    };

    let mut answering = monitor.clone();
    answering.leave_out(&silent);

    // The run cannot know whether the user's faults have ended, so a member that stays behind has violated nothing.
    let compared =
        async { record_hashes(&answering, recorder, answering.wait_converged(limit).await?).await }.await;

    for id in monitor.listed().difference(compared.as_ref().unwrap_or(&BTreeSet::new())) {
        recorder
            .not_checked(format!("the state of member {id}, which could not be reached or was not ready"));
    }

    match compared {
        Err(why) => Convergence::Unverified(why),
        Ok(_) if silent.is_empty() => Convergence::Converged,
        Ok(_) => Convergence::Unverified(format!(
            "{} answered at the start of the run, but not at its end",
            names(&silent)
        )),
    }
}

/// Records the hash of each member's state, and returns the members that have sent one.
pub(super) async fn record_hashes(
    monitor: &Monitor,
    recorder: &Recorder,
    revision: Revision,
) -> Result<BTreeSet<u64>, String> {
    let states = monitor.final_states(revision).await;
    let states = states.map_err(|error| format!("cannot get a member's state hash: {error}"))?;
    let members = states.iter().map(|state| state.node).collect();
    for state in states {
        recorder.final_state(state);
    }
    Ok(members)
}
