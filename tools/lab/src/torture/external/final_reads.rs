//! Reads keys once more through the user's client, so that a lost write shows.

use std::{collections::BTreeSet, sync::Arc};

use quorate_check::history::{FINAL_READS, Operation, Text};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{Fleet, driver::Driver};
use crate::torture::{Part, recorder::Recorder, summary::Convergence};

impl Fleet {
    /// Reads the keys that the run cannot read itself: those of another store, and lists, whose encoding is the client's.
    /// A new process does that, which has no cache and no connection to a former leader.
    pub async fn final_reads(self: &Arc<Fleet>, recorder: &Arc<Recorder>) -> Convergence {
        let mut keys = recorder.since(0, written_keys);
        keys.retain(|(part, _)| self.store.is_none() || *part == Part::Append);

        // Without any success, the run is void already.
        if keys.is_empty() || recorder.live().ok == 0 {
            return Convergence::Converged;
        }
        let Some(instance) = self.launch(self.final_reader()).await else {
            return Convergence::Unverified("the run ended before the final reads".to_owned());
        };

        let mut driver = Driver::new(self.clone(), instance, recorder.clone(), CancellationToken::new());
        for (part, key) in &keys {
            let deadline = Instant::now() + self.program.timeout;
            while driver.read(*part, key, FINAL_READS).await.is_none() {
                if Instant::now() >= deadline || self.aborted.is_cancelled() {
                    return Convergence::Unverified(format!(
                        "the final read of {key} kept failing, so the store has not recovered from the faults within \
                         --client-timeout"
                    ));
                }
            }
        }
        driver.finish().await;
        Convergence::Converged
    }
}

/// Returns the keys that may have been written. A client that only takes locks need not be able to read.
fn written_keys(operations: &[Operation]) -> BTreeSet<(Part, Text)> {
    let mut keys = BTreeSet::new();
    for operation in operations {
        let part = operation.part.as_deref().and_then(|name| name.parse::<Part>().ok());
        if let Some(part) = part.filter(|part| *part != Part::Lock) {
            keys.extend(operation.written_keys().into_iter().map(|key| (part, key.clone())));
        }
    }
    keys
}
