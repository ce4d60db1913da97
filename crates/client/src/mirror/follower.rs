//! Keeps a mirror up to date: it reads all keys at one revision, watches from the next, and starts over when it must.
//!
//! A watch that is cut off is as silent as one without changes. So the follower also asks the cluster for its revision
//! every second. The copy is *confirmed* once the watch has reached that revision.

use std::{pin::pin, time::Duration};

use futures::{StreamExt, stream};
use quorate_types::{
    CallOptions, Consistency, Error, Header, KeyRange, Range, Revision, Watch, WatchUpdate, error::printable,
};
use tokio::{sync::watch, time::sleep};

use super::Snapshot;
use crate::{api::Api, env::Moment, recipes::backoff::Backoff};

/// How often the follower asks for the cluster's revision, and the watch reports its own.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(1);

/// What the handles of a mirror see. They are notified only when the keys change.
pub struct Published {
    pub snapshot: Snapshot,
    /// The copy includes every write that was acknowledged before this moment.
    pub confirmed: Moment,
    /// Why the mirror has ended.
    pub end: Option<Error>,
}

pub struct Follower<A> {
    api: A,
    keys: KeyRange,
    bytes_max: usize,
    published: watch::Sender<Published>,
}

impl<A: Api> Follower<A> {
    /// Reads the first copy.
    pub async fn load(api: A, keys: KeyRange, bytes_max: usize) -> Result<Follower<A>, Error> {
        let empty = Published { snapshot: Snapshot::empty(), confirmed: api.env().now(), end: None };
        let follower = Follower { api, keys, bytes_max, published: watch::Sender::new(empty) };
        follower.reload(&follower.api).await?;
        Ok(follower)
    }

    pub fn subscribe(&self) -> watch::Receiver<Published> {
        self.published.subscribe()
    }

    /// Follows the changes until an error cannot heal.
    pub async fn run(mut self) {
        let (mut backoff, prefix) = (Backoff::default(), printable(&self.keys.start));
        let end = loop {
            let confirmed = self.published.borrow().confirmed;
            let interrupted = self.follow().await;
            if self.published.borrow().confirmed != confirmed {
                tracing::warn!(%prefix, error = %interrupted, "a mirror is interrupted: trying again");
                backoff = Backoff::default();
            }
            match self.recover(interrupted).await {
                Ok(()) => {}
                // Another cluster at the same endpoints may be there only for a while.
                Err(error)
                    if error.can_heal(self.api.fails_over()) || matches!(error, Error::WrongCluster(_)) =>
                {
                    backoff.pause(&self.api, &error).await
                }
                Err(error) => break error,
            }
        };
        if end != Error::ShuttingDown {
            tracing::error!(%prefix, error = %end, "a mirror has ended, and keeps its last copy");
        }
        self.published.send_if_modified(|published| published.end.replace(end).is_some());
    }

    /// Reads all keys again, if the watch cannot go on from the copy's revision.
    async fn recover(&mut self, interrupted: Error) -> Result<(), Error> {
        match interrupted {
            Error::Compacted { .. } => self.reload(&self.api).await,
            // A cluster that is restored or rebuilt has a new id.
            Error::WrongCluster(_) => {
                let successor = self.api.unbound().ok_or(interrupted)?;
                self.reload(&successor).await?;
                tracing::warn!(prefix = %printable(&self.keys.start), "a mirror now follows another cluster");
                self.api = successor;
                Ok(())
            }
            error => Err(error),
        }
    }

    /// Reads all keys at one revision, page by page, and then publishes them.
    async fn reload(&self, api: &A) -> Result<(), Error> {
        let (mut snapshot, mut rest, began) = (Snapshot::empty(), self.keys.clone(), api.env().now());
        loop {
            let range = Range { revision: snapshot.revision, ..Range::new(rest.clone()) };
            let page = match api.range_with(range, Consistency::default(), CallOptions::default()).await {
                Err(Error::Compacted { .. }) => {
                    (snapshot, rest) = (Snapshot::empty(), self.keys.clone());
                    continue;
                }
                page => page?,
            };
            if snapshot.revision == 0 {
                snapshot.revision = page.header.revision;
            }
            let next = page
                .result
                .kvs
                .last()
                .filter(|_| page.result.more)
                .map(|last| [&last.key[..], b"\0"].concat());
            page.result.kvs.into_iter().for_each(|pair| snapshot.insert(pair));
            self.check_size(&snapshot)?;
            let Some(next) = next else { break };
            rest.start = next.into();
        }
        self.published.send_replace(Published { snapshot, confirmed: began, end: None });
        Ok(())
    }

    /// Applies the changes of a watch. Returns why that has ended.
    async fn follow(&self) -> Error {
        let (start_revision, progress_interval) = (self.revision() + 1, Some(CONFIRM_INTERVAL));
        let watch = Watch { start_revision, progress_interval, ..Watch::new(self.keys.clone()) };
        let mut updates = match self.api.watch_with(watch).await {
            Ok(updates) => updates,
            Err(error) => return error,
        };
        let mut revisions = pin!(stream::repeat(()).then(|()| self.cluster_revision()));
        // The oldest revision of the cluster that the copy has not reached, and when it was asked for.
        let mut awaited: Option<(Revision, Moment)> = None;
        loop {
            let handled = tokio::select! {
                biased;
                Some(revision) = revisions.next() => revision.map(|revision| _ = awaited.get_or_insert(revision)),
                update = updates.next() => update.unwrap_or(Err(Error::ShuttingDown)).and_then(|it| self.apply(it)),
            };
            if let Err(error) = handled {
                return error;
            }
            if let Some((_, asked)) = awaited.take_if(|(revision, _)| *revision <= self.revision()) {
                self.update_quietly(|published| published.confirmed = asked);
            }
        }
    }

    /// After a pause, returns the cluster's revision and the moment before it was asked for.
    async fn cluster_revision(&self) -> Result<(Revision, Moment), Error> {
        sleep(CONFIRM_INTERVAL).await;
        // One key of the prefix is enough, and the caller may read it.
        let key = KeyRange::key([&self.keys.start[..], b"\0"].concat());
        let (range, asked) = (Range { count_only: true, ..Range::new(key) }, self.api.env().now());
        let answer = self.api.range_with(range, Consistency::default(), CallOptions::default()).await?;
        Ok((answer.header.revision, asked))
    }

    fn apply(&self, update: WatchUpdate) -> Result<(), Error> {
        match update {
            WatchUpdate::Created(_) => {}
            WatchUpdate::Progress(Header { revision, .. }) => self.update_quietly(|published| {
                published.snapshot.revision = published.snapshot.revision.max(revision);
            }),
            WatchUpdate::Events { header, events } => {
                let mut snapshot = self.published.borrow().snapshot.clone();
                snapshot.revision = header.revision;
                for event in events {
                    if event.deleted { snapshot.remove(&event.kv.key) } else { snapshot.insert(event.kv) }
                }
                self.check_size(&snapshot)?;
                self.published.send_modify(|published| published.snapshot = snapshot);
            }
        }
        Ok(())
    }

    fn update_quietly(&self, change: impl FnOnce(&mut Published)) {
        self.published.send_if_modified(|published| {
            change(published);
            false
        });
    }

    fn revision(&self) -> Revision {
        self.published.borrow().snapshot.revision
    }

    fn check_size(&self, snapshot: &Snapshot) -> Result<(), Error> {
        let (limit, actual) = (self.bytes_max as u64, snapshot.memory_bytes as u64);
        match actual > limit {
            true => Err(Error::TooLarge { what: "a mirror's bytes_max".into(), limit, actual }),
            false => Ok(()),
        }
    }
}
