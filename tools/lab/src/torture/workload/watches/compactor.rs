//! Compacts regularly, as a store in production does. The fault `compact` alone is too rare to meet a watch.

use std::{sync::Arc, time::Duration};

use quorate_check::history::{Action, Operation, nanos};
use quorate_types::Revision;
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use tokio::time::sleep;

use crate::torture::{monitor::Monitor, recorder::Recorder, workload::options};

/// The least number of revisions that are kept. The fault `compact` keeps fewer, so that it still has an effect.
pub const REVISIONS_KEPT: Revision = 600;

const INTERVAL: Duration = Duration::from_secs(2);

/// How far back the history is searched for a revision at which to compact.
const SEARCHED: Duration = Duration::from_secs(60);

/// Compacts until the future is dropped. A compaction treats the change at its own revision specially, so that change
/// is as often a deletion as a put.
pub async fn compact_regularly(monitor: Monitor, recorder: Arc<Recorder>, seed: u64) {
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut compacted = 0;

    loop {
        sleep(INTERVAL).await;

        let newest = recorder.acknowledged().saturating_sub(REVISIONS_KEPT);
        let at_deletion = rng.random_bool(0.5);
        let is_candidate = |write: &&Operation| {
            matches!(write.action, Action::Delete { .. }) == at_deletion
                && (compacted + 1..=newest).contains(&write.revision())
                && !write.written_keys().is_empty()
        };
        let from = recorder.now().saturating_sub(nanos(SEARCHED));
        let revision =
            recorder.since(from, |all| all.iter().filter(is_candidate).map(Operation::revision).max());

        if let Some(revision) = revision {
            // After a failure, the next compaction makes up for this one.
            let _ = monitor.compact(revision, options()).await;
            compacted = revision;
        }
    }
}
