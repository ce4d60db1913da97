//! The node's watch API, which adds response headers to the events from the crate `quorate-watch`. A member serves
//! watches from its applied state, so they do not require a leader.

use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Poll, ready},
};

use futures::{Stream, StreamExt, TryStreamExt, stream};
use quorate_client::{WatchStream, backend::started_watch};
use quorate_common::work_queue::WorkQueue;
use quorate_store::state::{self, Need};
use quorate_types::{CallOptions, Error, Header, Limit, Range, Revision, Watch, WatchUpdate};
use quorate_watch::{Output, ProgressRequest, wire_bytes};
use tokio::{
    sync::Notify,
    task::{coop::poll_proceed, yield_now},
};

use crate::{Node, call::Origin};

/// The maximum size of one revision's events for an in-process watch with `prev_kv`. The previous key-value
/// pairs are loaded separately for each such watch. Other watches need no limit, because their events are no
/// larger than the revision itself.
const PREV_KV_REVISION_BYTES_MAX: usize = 1 << 30;

/// The output of a watch. The stream ends after an error.
pub type WatchOutputs = Pin<Box<dyn Stream<Item = Result<Output, Error>> + Send>>;

/// Limits the size of a revision that is sent in one piece.
#[derive(Clone, Copy, Debug)]
pub struct RevisionLimit {
    /// The limit that the error reports.
    pub name: Limit,
    /// Bytes of keys and values, plus a small overhead per event.
    pub bytes: usize,
}

impl Node {
    /// The number of open watches on this member.
    pub fn watch_count(&self) -> usize {
        self.inner.watches.count()
    }

    /// The revision up to which every idle watch has sent its events. Read it before [`ProgressRequest::is_idle`].
    pub fn dispatched_revision(&self) -> Revision {
        self.inner.watches.dispatched()
    }

    /// The size of the largest revision that this member has the memory to send whole to each watch.
    pub fn preferred_revision_bytes(&self) -> usize {
        self.inner.watches.bounds().preferred_revision_bytes()
    }

    /// The queue in which all APIs build their large responses. The watches of clients wait for room in it.
    pub fn large_responses(&self) -> &Arc<WorkQueue> {
        &self.inner.admission.large_responses
    }

    /// Starts a watch that also reports its progress whenever `prompt` is notified. With [`Watch::prev_kv`], it ends with
    /// [`Error::TooLarge`] when a revision exceeds 1 GiB, previous pairs included.
    pub(crate) async fn start_watch(
        &self,
        mut watch: Watch,
        prompt: Option<Arc<Notify>>,
    ) -> Result<WatchStream, Error> {
        let call = self.enter(CallOptions::default()).await?;
        self.inner.reads.check_is_recovered()?;
        self.authorize(Need::Read(&watch.keys), call.deadline).await?;
        watch.progress_interval.take_if(|interval| interval.is_zero());
        if watch.start_revision == 0 {
            let acknowledged = self.inner.applied.acknowledged();
            watch.start_revision = acknowledged.max(self.inner.state.view().revision) + 1;
        }
        let bytes = if watch.prev_kv { PREV_KV_REVISION_BYTES_MAX } else { usize::MAX };
        let limit = RevisionLimit { name: Limit::PrevKvRevisionBytes, bytes };
        let (outputs, progress) = self.open_watch(watch, None)?;
        let node = self.clone();
        let mut updates = limit.join_parts(outputs).map_ok(move |output| node.watch_update(output));
        let first = updates.next().await.unwrap_or(Err(Error::ShuttingDown));
        let updates = cooperative(started_watch(first, updates.boxed())?);

        let Some(prompt) = prompt else { return Ok(updates) };
        let relay = async move {
            loop {
                prompt.notified().await;
                progress.send();
            }
        };
        // The relay never ends. It runs whenever the stream is polled.
        Ok(updates.take_until(relay).boxed())
    }
}

/// Counts each update against the reader's cooperative budget. A watch with a backlog is always ready, so its
/// reader would otherwise never yield to the member's tasks.
fn cooperative(mut updates: WatchStream) -> WatchStream {
    Box::pin(stream::poll_fn(move |cx| {
        let budget = ready!(poll_proceed(cx));
        let update = ready!(updates.poll_next_unpin(cx));
        budget.made_progress();
        Poll::Ready(update)
    }))
}

impl RevisionLimit {
    /// Fails with `TooLarge` if the events of `output` exceed the limit, or are only a part of their revision.
    fn check(self, output: &Output) -> Result<(), Error> {
        let Output::Events { events, more, .. } = output else { return Ok(()) };
        let bytes: usize = events.iter().map(wire_bytes).sum();
        if bytes > self.bytes || *more {
            return Err(Error::too_large(self.name, self.bytes, bytes.max(self.bytes.saturating_add(1))));
        }
        Ok(())
    }

    /// Joins the parts of each revision. Other tasks run between the parts.
    fn join_parts(self, parts: WatchOutputs) -> WatchOutputs {
        let joined = stream::try_unfold(parts, move |mut parts| async move {
            let (mut all, mut bytes) = (Vec::new(), 0);
            loop {
                let (revision, mut events, more) = match parts.try_next().await? {
                    Some(Output::Events { revision, events, more }) => (revision, events, more),
                    other => return Ok(other.map(|output| (output, parts))),
                };
                bytes += events.iter().map(wire_bytes).sum::<usize>();
                if bytes > self.bytes {
                    return Err(Error::too_large(self.name, self.bytes, bytes));
                }
                all.append(&mut events);
                if !more {
                    return Ok(Some((Output::Events { revision, events: all, more }, parts)));
                }
                yield_now().await;
            }
        });
        joined.boxed()
    }
}

impl Node {
    /// Starts a watch. Unlike a store's `watch`, it adds no headers. Use the returned handle to request
    /// progress reports. Without a `limit`, large revisions are sent in parts. With a `limit`, each revision
    /// is sent whole, and a revision that exceeds the limit ends the stream with `TooLarge`. A start beyond the cluster's
    /// next revision ends it with `FutureRevision`.
    ///
    /// Dropping the stream ends the watch. A stream that is not read holds a bounded amount of
    /// memory and delays neither writers nor other watches.
    ///
    /// # Errors
    /// `Invalid` or `TooLarge` for a bad request; `Overloaded` if this member has too many watches;
    /// `NotReady` until it has recovered its state after a restart; `ShuttingDown`; `Stopped`.
    pub fn open_watch(
        &self,
        watch: Watch,
        limit: Option<RevisionLimit>,
    ) -> Result<(WatchOutputs, ProgressRequest), Error> {
        let start = watch.start_revision;
        let (outputs, progress) = self.open_watch_in_parts(watch, limit.map(|limit| limit.bytes))?;
        let outputs = self.fail_if_in_future(start, outputs);

        let Some(limit) = limit else { return Ok((outputs, progress)) };
        let checked = stream::try_unfold(outputs, move |mut outputs| async move {
            let Some(output) = outputs.try_next().await? else { return Ok(None) };
            limit.check(&output)?;
            Ok(Some((output, outputs)))
        });
        Ok((checked.boxed(), progress))
    }

    /// Starts a watch that sends large revisions in parts: those above `whole_bytes_max`, if that is given. As in etcd, it
    /// may start in the future.
    pub fn open_watch_in_parts(
        &self,
        watch: Watch,
        whole_bytes_max: Option<usize>,
    ) -> Result<(WatchOutputs, ProgressRequest), Error> {
        let node = &self.inner;
        state::validate_range(&Range::new(watch.keys.clone()), &node.base.config.limits)?;
        self.check_state()?;
        node.reads.check_is_recovered()?;
        self.check(Need::Read(&watch.keys))?;
        let connection = (self.origin != Origin::Program).then_some(self.origin.client());
        let mut watcher = node.watches.watch(watch, connection)?;
        watcher.restrict_to(self.caller.clone());
        if connection.is_some() {
            watcher.pace_by(self.large_responses().clone());
        }
        if let Some(bytes) = whole_bytes_max {
            watcher.split_only_above(bytes);
        }
        let progress = watcher.progress_request();
        let outputs = stream::try_unfold((watcher, node.clone()), move |(mut watcher, node)| async move {
            let output = watcher.next().await.inspect_err(|error| {
                if let Error::Stopped(reason) = error {
                    node.base.lifecycle.fail(reason);
                }
            })?;
            Ok(Some((output, (watcher, node))))
        });
        Ok((outputs.boxed(), progress))
    }

    fn watch_update(&self, output: Output) -> WatchUpdate {
        let header = |revision| Header { revision, ..self.header("") };
        match output {
            Output::Created(revision) => WatchUpdate::Created(header(revision)),
            Output::Progress(revision) => WatchUpdate::Progress(header(revision)),
            Output::Events { revision, events, .. } => {
                WatchUpdate::Events { header: header(revision), events }
            }
        }
    }

    /// Completes when the member closes all its watches because it is shutting down or has failed.
    pub fn watches_closed(&self) -> impl Future<Output = ()> + Send + 'static {
        self.inner.watches.closed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_types::{KeyValue, WatchEvent};

    fn events(sizes: &[usize]) -> Output {
        let event = |bytes: &usize| {
            let (key, value) = (bytes.to_string().into(), vec![0; *bytes].into());
            let kv = KeyValue { key, value, create_revision: 7, mod_revision: 7, version: 1, lease: 0 };
            WatchEvent { deleted: false, kv, prev_kv: None }
        };
        Output::Events { revision: 7, events: sizes.iter().map(event).collect(), more: false }
    }

    #[test]
    fn a_revision_above_the_limit_is_too_large() {
        let limit = RevisionLimit { name: Limit::PrevKvRevisionBytes, bytes: 2000 };
        assert_eq!(limit.check(&events(&[1000])), Ok(()));
        let error = Error::TooLarge {
            what: Limit::PrevKvRevisionBytes.into(),
            limit: 2000,
            actual: 1000 + 900 + 2 * 64 + 4 + 3,
        };
        assert_eq!(limit.check(&events(&[1000, 900])), Err(error));
    }
}
