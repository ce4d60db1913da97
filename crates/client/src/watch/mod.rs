//! Watches, which survive member failures.
//!
//! All watches of a client share one stream to one member, so a thousand watches need only one call on one
//! connection. If the stream is lost, each watch resumes on a new stream to another member (`resume`):
//!
//! - Its `cursor` tracks the next revision to deliver, so there are no gaps and no duplicates. A partially
//!   received revision is requested again.
//! - Each watch has a bounded `mailbox`, so a slow reader does not block other watches. If the mailbox is
//!   full, the watch is cancelled, then resumed once the reader has caught up.
//! - An idle stream asks for progress. It moves to another member if its own has lost contact with the cluster, or is
//!   silent. Calls and watches share that judgement (`call/silence`).
//! - One progress report of the stream covers all its idle watches (`table`).
//! - A watch that its member has no room for tries the other members, on further streams (`search`). The client's
//!   other watches stay where they are.
//!
//! The call returns once a member has started the watch, and fails if none does within the client's timeout.
//! From then on, the watch retries through any outage, and ends with `Overloaded` if no member has room for it.

mod cursor;
mod mailbox;
mod open;
mod resume;
mod search;
mod stream;
mod table;

use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_types::{Error, Watch};
use tokio::sync::Notify;

pub(super) use self::open::WatchStreams;
use self::resume::ResumingWatch;
use super::Client;
use crate::streams::{Liveness, WatchStream, started_watch};

impl Client {
    /// Starts a watch that asks its member for its progress whenever `prompt` is notified.
    pub(crate) fn start_watch(
        &self,
        watch: Watch,
        prompt: Option<Arc<Notify>>,
    ) -> BoxFuture<'_, Result<(WatchStream, Liveness), Error>> {
        self.in_task(move |client| async move {
            let mut watch = ResumingWatch::new(client, watch, prompt);
            let first = watch.start().await;
            let liveness = watch.liveness();
            Ok((started_watch(first, watch.into_stream())?, liveness))
        })
    }
}
