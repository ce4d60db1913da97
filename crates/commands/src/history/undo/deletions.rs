//! Follows the deletions after the plan was made.
//!
//! A key that was created again and then deleted on purpose must stay deleted. To a transaction, it looks like any
//! other missing key, so only its events tell.

use quorate_types::{Error, KeyRange, Revision, Watch};

use super::{key_id::KeySet, patience::Patience};
use crate::{Failure, Source, history::events::Events};

/// The watch is read at least after this many revisions, so that it does not fall behind a compaction.
const UNREAD_REVISIONS_MAX: u64 = 16;

pub(super) struct LaterDeletions {
    /// `None` if no key has to be created again.
    events: Option<Events>,
    keys: KeySet,
    /// The watch was read up to this revision.
    read: Revision,
    /// All revisions after `read`, up to this one, were written by the undo itself.
    own: Revision,
}

impl LaterDeletions {
    /// Starts to watch `keys` for deletions after a revision.
    pub async fn watch(
        source: &Source,
        keys: Option<KeyRange>,
        after: Revision,
    ) -> Result<LaterDeletions, Error> {
        let watch = keys.map(|keys| Watch { start_revision: after + 1, no_put: true, ..Watch::new(keys) });
        let events = watch.map(|watch| Events::new(source, watch));

        let mut deletions = LaterDeletions { events, keys: KeySet::default(), read: after, own: after };
        deletions.try_read_until(after).await?;
        Ok(deletions)
    }

    /// Adds the deletions up to a revision, and no later ones. If the watch has broken and a compaction has passed it, it
    /// continues behind the gap, because the plan is then the only copy of the old values.
    pub async fn read_until(&mut self, last: Revision, patience: &Patience<'_>) -> Result<(), Failure> {
        loop {
            match (self.try_read_until(last).await, &mut self.events) {
                (Ok(()), _) => return Ok(()),
                (Err(Error::Compacted { compacted, .. }), Some(events)) if compacted > events.position() => {
                    if compacted > events.position().max(self.own + 1) {
                        patience.note(format_args!(
                            "a compaction has discarded changes that were made during this undo: if one of the missing \
                             keys was created and deleted again just now, it is restored anyway"
                        ));
                    }
                    events.skip_to(compacted);
                }
                (Err(error), _) => patience.wait_out(error).await?,
            }
        }
    }

    async fn try_read_until(&mut self, last: Revision) -> Result<(), Error> {
        let Some(events) = &mut self.events else { return Ok(()) };
        while let Some(part) = events.next_until(last).await? {
            for event in part.events {
                self.keys.insert(&event.kv.key);
            }
        }

        (self.read, self.own) = (last, last);
        Ok(())
    }

    /// Adds the deletions before a revision that the undo has just written. That needs no round trip if no other client
    /// has written since its last one.
    pub async fn read_until_own(
        &mut self,
        revision: Revision,
        patience: &Patience<'_>,
    ) -> Result<(), Failure> {
        if revision == self.own + 1 && revision - self.read <= UNREAD_REVISIONS_MAX {
            self.own = revision;
            return Ok(());
        }
        self.read_until(revision, patience).await
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        self.keys.contains(key)
    }
}
