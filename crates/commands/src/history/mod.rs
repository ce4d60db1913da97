//! `history` and `undo`.
//!
//! Both replay past revisions (`events`), so they also work with members that know no times. `list` prints the
//! changes, and `undo` reverts them. Both print an `undo` command for the user to run (`command`).

mod command;
mod events;
mod list;
mod undo;

use bytes::Bytes;
use quorate_client::api::KvApi;
use quorate_types::{Consistency, Error, FIRST_REVISION, Header, KeyRange, Range, Revision};

pub(super) use self::{events::Events, list::list, undo::undo};
use crate::Context;

/// How often in a row a stream is opened again without making progress.
const REOPENINGS_MAX: u32 = 5;

/// The revisions that can be read.
struct Kept {
    oldest: Revision,
    /// Its revision is the newest.
    header: Header,
}

impl Kept {
    /// Finds the revisions by reading the first possible key of `keys`, which needs no other permission.
    async fn read(context: &Context<'_>, keys: &KeyRange) -> Result<Kept, Error> {
        let key = if keys.start.is_empty() { Bytes::from_static(b"\0") } else { keys.start.clone() };
        let count_at = |revision| {
            let range = Range { revision, count_only: true, ..Range::new(KeyRange::key(key.clone())) };
            context.client.range_with(range, Consistency::default(), context.options())
        };

        let oldest = match count_at(FIRST_REVISION).await {
            Ok(_) => FIRST_REVISION,
            Err(Error::Compacted { compacted, .. }) => compacted,
            Err(error) => return Err(error),
        };
        Ok(Kept { oldest, header: count_at(0).await?.header })
    }
}
