//! `watch`.

use quorate_types::{Error, KeyRange, Revision, Watch};

use super::Answer;
use crate::api::{WatchApi, WatchStream};

/// Opens a stream of changes. Returned by [`Client::watch`](crate::Client::watch).
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// # use quorate_client as quorate;
/// use quorate::KeyRange;
///
/// // No change is lost between the read and the watch.
/// let users = store.range(KeyRange::prefix("users/")).await?;
/// let next = users.header.revision + 1;
/// let updates = store.watch(KeyRange::prefix("users/")).from_revision(next).prev_kv().await?;
/// # Ok(()) }
/// ```
#[must_use = "a request is sent when it is awaited"]
#[derive(Clone, Debug)]
pub struct WatchRequest<'a, A> {
    api: &'a A,
    watch: Watch,
}

impl<'a, A> WatchRequest<'a, A> {
    #[doc(hidden)]
    pub fn new(api: &'a A, keys: KeyRange) -> Self {
        WatchRequest { api, watch: Watch::new(keys) }
    }

    /// Starts with the changes at this revision, which may be in the past or in the future. Default: the next
    /// change.
    pub fn from_revision(mut self, revision: Revision) -> Self {
        self.watch.start_revision = revision;
        self
    }

    /// Includes the previous pair in each event, unless it has been compacted.
    pub fn prev_kv(mut self) -> Self {
        self.watch.prev_kv = true;
        self
    }
}

impl<'a, A: WatchApi> IntoFuture for WatchRequest<'a, A> {
    type Output = Result<WatchStream, Error>;
    type IntoFuture = Answer<'a, WatchStream>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.api.watch_with(self.watch))
    }
}
