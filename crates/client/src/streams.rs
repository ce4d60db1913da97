//! The streams that watches and scans return.

use std::pin::Pin;

use futures::{Stream, StreamExt, stream};
use quorate_types::{Error, Evidence, Header, KeyValue, WatchUpdate};

/// A stream of watch updates. The stream ends after the first error.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// use futures::TryStreamExt;
/// # use quorate_client as quorate;
/// use quorate::WatchStream;
///
/// let mut updates: WatchStream = store.watch("config").await?;
/// while let Some(update) = updates.try_next().await? {
///     println!("{update:?}");
/// }
/// # Ok(()) }
/// ```
pub type WatchStream = Pin<Box<dyn Stream<Item = Result<WatchUpdate, Error>> + Send>>;

/// Returns whether a watch is live: a member has confirmed it, has recently been heard from, and is in touch with its
/// cluster. A watch that is not live may be silent although its keys change.
pub type Liveness = Box<dyn Fn() -> bool + Send + Sync>;

/// Builds a started watch from its first update and the later ones. The client
/// and the node both use it, so that they report each error in the same place.
pub fn started_watch(first: Result<WatchUpdate, Error>, rest: WatchStream) -> Result<WatchStream, Error> {
    match first {
        Ok(created) => Ok(stream::iter([Ok(created)]).chain(rest).boxed()),
        Err(compacted @ Error::Compacted { .. }) => Ok(stream::iter([Err(compacted)]).boxed()),
        Err(error) => Err(error),
    }
}

/// A scan in progress. Returned by [`Client::scan`](crate::Client::scan).
///
/// ```
/// # use quorate_client as quorate;
/// use quorate::{Revision, ScanAnswer};
///
/// fn watch_from(scan: &ScanAnswer) -> Revision {
///     scan.header.revision + 1
/// }
/// ```
pub struct ScanAnswer {
    /// The member serving the scan. `revision` is the revision of the whole scan.
    pub header: Header,
    /// The consistency level that was served, with its proof.
    pub evidence: Evidence,
    /// The pairs in key order. The scan is complete if the stream ends without an error.
    pub chunks: ScanStream,
}

/// The chunks of a scan, about 256 KiB each. The stream ends after the first error.
///
/// ```
/// # use quorate_client as quorate;
/// use futures::TryStreamExt;
/// use quorate::{Error, KeyValue, ScanStream};
///
/// async fn read_all(chunks: ScanStream) -> Result<Vec<KeyValue>, Error> {
///     chunks.try_concat().await
/// }
/// ```
pub type ScanStream = Pin<Box<dyn Stream<Item = Result<Vec<KeyValue>, Error>> + Send>>;
