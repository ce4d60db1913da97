//! Reads at old revisions. A history cannot express them, so the actor compares their answers itself.

use std::collections::VecDeque;

use quorate_check::{coverage::Guarantee, verdict::Violation};
use quorate_types::{Consistency, KeyRange, Range};
use rand::RngExt;

use super::actor::{Actor, RangeRead, bytes};
use crate::torture::summary::RUN_TIER;

/// The number of reads that are remembered. The oldest is forgotten first.
const REMEMBERED: usize = 64;

/// An actor's latest range reads.
#[derive(Default)]
pub struct Past(VecDeque<RangeRead>);

impl Past {
    pub fn remember(&mut self, read: RangeRead) {
        if self.0.len() == REMEMBERED {
            self.0.pop_front();
        }
        self.0.push_back(read);
    }

    /// Repeats one of the reads at its revision. The store may refuse, for example after a compaction.
    pub async fn revisit(&self, actor: &mut Actor, consistency: Consistency) {
        let Some(old) = self.0.get(actor.rng.random_range(0..self.0.len().max(1))) else { return };
        let range = Range { revision: old.revision, ..Range::new(KeyRange::prefix(bytes(&old.prefix))) };
        let Ok(again) = actor.client.range(range, consistency).await else { return };

        let has_changed = self
            .0
            .iter()
            .any(|new| new.prefix == old.prefix && new.revision > old.revision && new.kvs != old.kvs);
        actor.recorder.chances(Guarantee::OldRevisions, u64::from(has_changed));
        if again.result.kvs != old.kvs {
            let why = format!(
                "member {} was asked again for {}* at revision {}, and did not return what operation {} had read there",
                again.seen.node, old.prefix, old.revision, old.index
            );
            let operations = vec![old.index];
            actor.recorder.finding(Violation {
                tier: RUN_TIER,
                anomaly: "changed-past",
                level: None,
                why,
                operations,
            });
        }
    }
}
