//! `watch`.

use futures::StreamExt;
use quorate_types::{ClusterId, Error, KeyRange, Revision, Watch, WatchUpdate};

use super::answer::Answer;
use crate::{
    api::WatchApi,
    streams::{WatchStream, started_watch},
};

/// Opens a stream of changes. Returned by [`Client::watch`](crate::Client::watch).
///
/// The first revision is chosen before the request returns. By default, the watch starts after its member's revision,
/// and after every revision that this client has seen.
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
    cluster: Option<ClusterId>,
}

impl<'a, A> WatchRequest<'a, A> {
    pub(super) fn new(api: &'a A, keys: KeyRange) -> Self {
        WatchRequest { api, watch: Watch::new(keys), cluster: None }
    }

    /// Starts with the changes at this revision, which may be in the past. A start beyond the cluster's next revision
    /// fails with [`Error::FutureRevision`]. Default: the next change.
    pub fn from_revision(mut self, revision: Revision) -> Self {
        self.watch.start_revision = revision;
        self
    }

    /// Fails with [`Error::WrongCluster`] in any other cluster than this one. A rebuilt cluster counts its revisions
    /// from 1 again, so store [`Header::cluster_id`](quorate_types::Header::cluster_id) with a revision that outlives
    /// this process, and pass both.
    pub fn in_cluster(mut self, id: ClusterId) -> Self {
        self.cluster = Some(id);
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
        let started = self.api.watch_with(self.watch);
        let Some(wanted) = self.cluster else { return Box::pin(started) };
        Box::pin(async move {
            let mut updates = started.await?;
            match updates.next().await.unwrap_or(Err(Error::ShuttingDown)) {
                Ok(WatchUpdate::Created(header)) if header.cluster_id != wanted => {
                    Err(Error::WrongCluster(format!(
                        "this is cluster {}, but the watch is for cluster {wanted}: read the keys again",
                        header.cluster_id
                    )))
                }
                first => started_watch(first, updates),
            }
        })
    }
}
