//! The node's watch API, which adds response headers to the hub's output. A member serves watches
//! from its applied state, so they do not require a leader.

use std::{future::Future, pin::Pin};

use futures::{Stream, StreamExt, TryStreamExt, stream};
use quorate_client::api::{WatchApi, WatchStream};
use quorate_store::state;
use quorate_types::{Error, Header, Range, Watch, WatchUpdate};
use tokio::time::sleep;

use super::Node;
use crate::watch::{Output, ProgressRequest, wire_bytes};

/// A member counts as out of touch after this many maximum election timeouts without confirmation
/// by a quorum. An election takes fewer, even if it has to be repeated once.
const OUT_OF_TOUCH_ELECTIONS: u32 = 4;

/// The size limit for one revision of an embedded watch with `prev_kv`. Previous pairs are read for
/// this watch alone; without them a revision is no larger than it already is in the state.
const PREV_KV_REVISION_BYTES_MAX: usize = 64 << 20;

/// The output of a watch, with large revisions split into parts. The stream ends after an error.
pub type WatchOutputs = Pin<Box<dyn Stream<Item = Result<Output, Error>> + Send>>;

/// Limits the size of a revision that is sent in one piece.
#[derive(Clone, Copy, Debug)]
pub struct RevisionLimit {
    /// The name of the limit in the error.
    pub name: &'static str,
    /// Bytes of keys and values, plus a small overhead per event.
    pub bytes: usize,
}

impl WatchApi for Node {
    /// A watch with [`Watch::prev_kv`] ends with [`Error::TooLarge`] when a revision exceeds 64
    /// MiB, previous pairs included.
    async fn watch_with(&self, watch: Watch) -> Result<WatchStream, Error> {
        let bytes = if watch.prev_kv { PREV_KV_REVISION_BYTES_MAX } else { usize::MAX };
        let (outputs, _) = self.open_watch(watch)?;
        let node = self.clone();
        let updates = join_parts(outputs, RevisionLimit { name: "of a watch with prev_kv", bytes });
        Ok(updates.map_ok(move |output| node.watch_update(output)).boxed())
    }
}

/// Joins the parts of each revision. A revision that exceeds the limit ends the stream with
/// `TooLarge`.
pub fn join_parts(outputs: WatchOutputs, limit: RevisionLimit) -> WatchOutputs {
    stream::try_unfold(outputs, move |mut outputs| async move {
        Ok(next_joined(&mut outputs, limit).await?.map(|output| (output, outputs)))
    })
    .boxed()
}

async fn next_joined(outputs: &mut WatchOutputs, limit: RevisionLimit) -> Result<Option<Output>, Error> {
    let (mut joined, mut bytes) = (Vec::new(), 0);
    while let Some(output) = outputs.try_next().await? {
        let Output::Events { revision, mut events, more } = output else { return Ok(Some(output)) };
        bytes += events.iter().map(wire_bytes).sum::<usize>();
        if bytes > limit.bytes {
            let (what, limit, actual) = (limit.name.to_owned(), limit.bytes as u64, bytes as u64);
            return Err(Error::TooLarge { what, limit, actual });
        }
        joined.append(&mut events);
        if !more {
            return Ok(Some(Output::Events { revision, events: joined, more }));
        }
    }
    Ok(None)
}

impl Node {
    /// Starts a watch. Unlike [`WatchApi::watch_with`] it sends large revisions in parts and adds
    /// no headers. Use the returned handle to request progress reports.
    ///
    /// Dropping the stream ends the watch. A stream that is not read holds a bounded amount of
    /// memory and delays neither writers nor other watches.
    ///
    /// ```no_run
    /// # async fn example(node: quorate::Node) -> Result<(), quorate::Error> {
    /// use futures::TryStreamExt;
    /// use quorate::{KeyRange, Watch};
    ///
    /// let (mut outputs, progress) = node.open_watch(Watch::new(KeyRange::prefix("users/")))?;
    /// progress.send();
    /// while let Some(output) = outputs.try_next().await? {
    ///     println!("{output:?}");
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// `Invalid` or `TooLarge` for a bad request; `Overloaded` if this member has too many watches;
    /// `NotReady` until it has recovered its state after a restart; `ShuttingDown`; `Stopped`.
    #[doc(hidden)]
    pub fn open_watch(&self, watch: Watch) -> Result<(WatchOutputs, ProgressRequest), Error> {
        let node = &self.inner;
        state::validate_range(&Range::new(watch.keys.clone()), &node.config.limits)?;
        if !node.is_recovered() {
            return Err(Error::NotReady("it has not applied its log yet".to_owned()));
        }
        let watcher = node.watches.watch(watch)?;
        let progress = watcher.progress_request();
        let outputs = stream::try_unfold((watcher, node.clone()), |(mut watcher, node)| async {
            let output = watcher.next().await.inspect_err(|error| {
                if let Error::Stopped(reason) = error {
                    node.lifecycle.fail(reason);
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

    /// Returns whether this member has gone several election timeouts without confirmation from a
    /// quorum. Its watches stay open, but may miss what the other members have committed since.
    ///
    /// ```no_run
    /// # async fn example(node: quorate::Node) -> Result<(), quorate::Error> {
    /// if node.is_out_of_touch() {
    ///     println!("watches on this member may lag behind the cluster");
    /// }
    /// # Ok(()) }
    /// ```
    pub fn is_out_of_touch(&self) -> bool {
        let config = &self.inner.config;
        let age_max = config.election_timeout_max.max(config.staleness_interval) * OUT_OF_TOUCH_ELECTIONS;
        self.inner.staleness(&self.inner.state.view()).is_none_or(|age| age > age_max)
    }

    /// Completes when this member is [out of touch](Node::is_out_of_touch).
    ///
    /// ```no_run
    /// # async fn example(node: quorate::Node, mut cache: Vec<quorate::KeyValue>)
    /// # -> Result<(), quorate::Error> {
    /// node.wait_until_out_of_touch().await;
    /// // The watch that updates the cache may no longer receive changes.
    /// cache.clear();
    /// # Ok(()) }
    /// ```
    pub async fn wait_until_out_of_touch(&self) {
        loop {
            sleep(self.inner.config.election_timeout_max).await;
            if self.is_out_of_touch() {
                return;
            }
        }
    }

    /// Completes when the member closes all its watches because it is shutting down or has failed.
    ///
    /// ```no_run
    /// # async fn example(node: quorate::Node) -> Result<(), quorate::Error> {
    /// let closed = node.watches_closed();
    /// tokio::spawn(async move {
    ///     closed.await;
    ///     println!("watches must move to another member");
    /// });
    /// # Ok(()) }
    /// ```
    pub fn watches_closed(&self) -> impl Future<Output = ()> + Send + 'static {
        self.inner.watches.closed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_types::{KeyValue, WatchEvent};

    fn events(sizes: &[usize], more: bool) -> Result<Output, Error> {
        let event = |bytes: &usize| {
            let (key, value) = (bytes.to_string().into(), vec![0; *bytes].into());
            let kv = KeyValue { key, value, create_revision: 7, mod_revision: 7, version: 1, lease: 0 };
            WatchEvent { deleted: false, kv, prev_kv: None }
        };
        Ok(Output::Events { revision: 7, events: sizes.iter().map(event).collect(), more })
    }

    async fn joined(outputs: Vec<Result<Output, Error>>) -> Vec<Result<Output, Error>> {
        let limit = RevisionLimit { name: "it", bytes: 2000 };
        join_parts(stream::iter(outputs).boxed(), limit).collect().await
    }

    #[tokio::test]
    async fn the_parts_of_a_revision_are_joined() {
        let progress = || Ok(Output::Progress(7));
        let parts = vec![progress(), events(&[1], true), events(&[2, 3], true), events(&[4], false)];
        let parts = parts.into_iter().chain([events(&[5], false), Err(Error::ShuttingDown)]).collect();
        let expected =
            [progress(), events(&[1, 2, 3, 4], false), events(&[5], false), Err(Error::ShuttingDown)];
        assert_eq!(joined(parts).await, expected);
        assert_eq!(joined(vec![events(&[1], true)]).await, [], "an incomplete revision is not sent");
    }

    #[tokio::test]
    async fn a_revision_above_the_limit_ends_the_watch() {
        let parts =
            vec![events(&[1000], false), events(&[1000], true), events(&[900], true), events(&[1], false)];
        let (what, limit, actual) = ("it".to_owned(), 2000, 1000 + 900 + 2 * 64 + 4 + 3);
        let error = Error::TooLarge { what, limit, actual };
        assert_eq!(joined(parts).await, [events(&[1000], false), Err(error)]);
    }
}
