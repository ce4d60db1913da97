//! Reads every key once more through the user's client, so that a lost write shows.

use std::{collections::BTreeSet, sync::Arc};

use quorate_check::history::{Operation, Text};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{Fleet, driver::Driver};
use crate::torture::{Part, recorder::Recorder, summary::Convergence};

impl Fleet {
    /// Reads the keys in a new process, which has no cache and no connection to a former leader.
    pub async fn final_reads(self: &Arc<Fleet>, recorder: &Arc<Recorder>) -> Convergence {
        // Without any success, the run is void already.
        let keys = recorder.since(0, written_keys);
        if keys.is_empty() || recorder.live().ok == 0 {
            return Convergence::Converged;
        }
        let Some(instance) = self.launch(self.roles.len()).await else {
            return Convergence::Unverified("the run ended before the final reads".to_owned());
        };

        let mut driver = Driver::new(self.clone(), instance, recorder.clone(), CancellationToken::new());
        for key in &keys {
            let deadline = Instant::now() + self.program.timeout;
            while driver.read_finally(key).await.is_none() {
                if Instant::now() >= deadline || self.aborted.is_cancelled() {
                    return Convergence::Unverified(format!(
                        "the final read of {key} kept failing: let the end of each --fault restore the store"
                    ));
                }
            }
        }
        driver.finish().await;
        Convergence::Converged
    }
}

/// Returns the keys that may have been written. A client that only takes locks need not be able to read.
fn written_keys(operations: &[Operation]) -> BTreeSet<Text> {
    let mut keys = BTreeSet::new();
    for operation in operations {
        let part = operation.part.as_deref().and_then(|name| name.parse::<Part>().ok());
        if part.is_some_and(|part| part != Part::Lock) {
            keys.extend(operation.written_keys().into_iter().cloned());
        }
    }
    keys
}
