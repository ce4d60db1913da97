//! `history` and `undo`.
//!
//! Both replay past revisions (`events`), so they also work with members that know no times. `search` finds the
//! changes, `list` prints them, and `undo` reverts them. Both print an `undo` command for the user to run (`command`).
//! The public items do the same for one key of the console.

mod command;
mod events;
mod list;
mod search;
mod undo;

use quorate_types::{Error, FIRST_REVISION, Header, KeyRange, Revision};

pub(super) use self::{events::Events, list::list, undo::undo};
pub use self::{
    search::newest_deletion,
    undo::{Fate, KeyWrite, Unwritten},
};
use crate::Source;

/// How often in a row a stream is opened again without making progress.
const REOPENINGS_MAX: u32 = 5;

/// The revisions that can be read.
struct Kept {
    oldest: Revision,
    /// Its revision is the newest.
    header: Header,
}

impl Kept {
    /// Needs only the permission to read `keys`.
    async fn read(source: &Source, keys: &KeyRange) -> Result<Kept, Error> {
        let oldest = match source.touch(keys, FIRST_REVISION).await {
            Ok(_) => FIRST_REVISION,
            Err(Error::Compacted { compacted, .. }) => compacted,
            Err(error) => return Err(error),
        };
        Ok(Kept { oldest, header: source.touch(keys, 0).await? })
    }
}
