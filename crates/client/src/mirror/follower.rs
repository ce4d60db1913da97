//! Keeps a mirror up to date: it reads all keys at one revision, watches from the next, and starts over when it must.
//!
//! A watch on a partitioned member delivers no events, which looks the same as keys that do not change. So the
//! follower also asks the cluster for its revision every second. The copy is *confirmed* once the watch has reached
//! that revision. If the cluster is behind the copy, its disks were rolled back, and the follower starts over.

use std::{mem, pin::pin, sync::Arc, time::Duration};

use futures::{StreamExt, stream};
use quorate_common::env::Moment;
use quorate_types::{
    CallOptions, Error, ErrorClass, Header, KeyRange, Level, Range, Revision, Watch, WatchUpdate,
    error::printable,
};
use tokio::{sync::watch, time::sleep};

use super::{contact::Contact, snapshot::Snapshot};
use crate::{backend::SharedBackend, recipes::backoff::Backoff};

/// How often the follower asks for the cluster's revision, and the watch reports its own.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(1);

/// What the handles of a mirror see. They are notified only when the keys change.
pub struct Published {
    pub snapshot: Snapshot,
    /// Why the mirror has ended.
    pub end: Option<Error>,
}

pub struct Follower {
    api: SharedBackend,
    keys: KeyRange,
    bytes_max: usize,
    published: watch::Sender<Published>,
    contact: Arc<Contact>,
    /// Whether the log has reported an interruption that is not over yet.
    is_interrupted: bool,
}

impl Follower {
    /// Reads the first copy at `level`.
    pub async fn load(
        api: SharedBackend,
        keys: KeyRange,
        bytes_max: usize,
        level: Level,
    ) -> Result<Follower, Error> {
        let follower = Follower {
            published: watch::Sender::new(Published { snapshot: Snapshot::empty(), end: None }),
            contact: Arc::new(Contact::new(&api, &keys)),
            is_interrupted: false,
            api,
            keys,
            bytes_max,
        };
        // A restarted member may need a quorum for `eventual` reads, because they must not go back in time. A new mirror
        // has seen nothing yet, and a `session` read says so.
        let level = if level == Level::Eventual { Level::Session { min_revision: 0 } } else { level };
        follower.reload(&follower.api, level).await?;
        Ok(follower)
    }

    pub fn subscribe(&self) -> watch::Receiver<Published> {
        self.published.subscribe()
    }

    pub fn contact(&self) -> Arc<Contact> {
        self.contact.clone()
    }

    /// Follows the changes until an error cannot heal.
    pub async fn run(mut self) {
        let mut backoff = Backoff::default();
        let end = loop {
            let Err(interrupted) = self.follow().await else { continue };
            if !self.is_interrupted && self.can_heal(&interrupted) {
                tracing::warn!(prefix = %self.prefix(), error = %interrupted, "a mirror is interrupted: trying again");
                (self.is_interrupted, backoff) = (true, Backoff::default());
            }
            let recovered = match self.recover(interrupted).await {
                Err(error) if self.can_heal(&error) => backoff.pause(&self.api, &error).await,
                recovered => recovered,
            };
            if let Err(error) = recovered {
                break error;
            }
        };
        if end != Error::ShuttingDown {
            tracing::error!(prefix = %self.prefix(), error = %end, "a mirror has ended, and keeps its last copy");
        }
        self.published.send_if_modified(|published| published.end.replace(end).is_some());
    }

    /// Whether the mirror retries after `error`. It also retries after `WrongCluster`, because another cluster may
    /// occupy the endpoints only temporarily.
    fn can_heal(&self, error: &Error) -> bool {
        error.can_heal(self.api.fails_over()) || matches!(error, Error::WrongCluster(_))
    }

    fn prefix(&self) -> String {
        printable(&self.keys.start)
    }

    /// Reads all keys again, if the watch cannot go on from the copy's revision.
    async fn recover(&mut self, interrupted: Error) -> Result<(), Error> {
        match interrupted {
            Error::Compacted { .. } | Error::FutureRevision { .. } => {
                self.reload(&self.api, Level::Linearizable).await
            }
            // A cluster that is restored or rebuilt has a new id.
            Error::WrongCluster(_) => {
                let successor = self.api.unbound().ok_or(interrupted)?;
                self.reload(&successor, Level::Linearizable).await?;
                self.contact.ask_through(&successor, &self.keys);
                tracing::warn!(prefix = %self.prefix(), "a mirror now follows another cluster");
                self.api = successor;
                Ok(())
            }
            error => Err(error),
        }
    }

    /// Reads all keys at one revision, page by page, and then publishes them.
    async fn reload(&self, api: &SharedBackend, level: Level) -> Result<(), Error> {
        let (mut snapshot, mut rest, began) = (Snapshot::empty(), self.keys.clone(), api.env().now());
        let mut staleness = None;
        loop {
            let range = Range { revision: snapshot.revision, ..Range::new(rest.clone()) };
            let page = match api.range_with(range, level.into(), CallOptions::default()).await {
                Err(Error::Compacted { .. }) => {
                    (snapshot, rest) = (Snapshot::empty(), self.keys.clone());
                    continue;
                }
                page => page?,
            };
            if snapshot.revision == 0 {
                (snapshot.revision, staleness) = (page.header.revision, page.evidence.staleness_bound);
            }
            let next = page
                .result
                .kvs
                .last()
                .filter(|_| page.result.more)
                .map(|last| [&last.key[..], b"\0"].concat());
            for pair in page.result.kvs {
                snapshot.insert(pair);
            }
            self.check_size(&snapshot)?;
            let Some(next) = next else { break };
            rest.start = next.into();
        }
        self.publish(snapshot);
        self.contact.reached.send_replace(Some(self.revision()));
        if let Some(age) = if level.is_linearizable() { Some(Duration::ZERO) } else { staleness } {
            self.contact.confirm(began, age);
        }
        Ok(())
    }

    /// Applies the changes of a watch. Returns `Ok` once the store has gone back, and the next call then reloads first.
    async fn follow(&mut self) -> Result<(), Error> {
        let mut reached = self.contact.reached.subscribe();
        if reached.borrow().is_none() {
            let from = self.revision();
            self.reload(&self.api, Level::Linearizable).await?;
            tracing::warn!(prefix = %self.prefix(), from, to = self.revision(), "a mirror has reloaded, because its store has gone back");
        }

        let (start_revision, progress_interval) = (self.revision() + 1, Some(CONFIRM_INTERVAL));
        let watch = Watch { start_revision, progress_interval, ..Watch::new(self.keys.clone()) };
        let mut updates = self.api.watch_with(watch, Some(self.contact.prompt())).await?;
        let contact = self.contact();
        let mut revisions =
            pin!(stream::repeat(()).then(|()| sleep(CONFIRM_INTERVAL)).then(|()| contact.ask()));
        // The oldest revision of the cluster that the copy has not reached, and when it was asked for.
        let mut awaited: Option<(Revision, Moment)> = None;
        loop {
            tokio::select! {
                biased;
                _ = reached.wait_for(Option::is_none) => return Ok(()),
                Some(revision) = revisions.next() => awaited = awaited.or(Some(revision?)),
                update = updates.next() => self.apply(update.ok_or(Error::ShuttingDown)??)?,
            }
            if let Some((_, asked)) = awaited.take_if(|(revision, _)| contact.has_reached(*revision)) {
                self.contact.confirm(asked, Duration::ZERO);
                if mem::take(&mut self.is_interrupted) {
                    tracing::info!(prefix = %self.prefix(), "a mirror follows the changes again");
                }
            }
        }
    }

    fn apply(&self, update: WatchUpdate) -> Result<(), Error> {
        match update {
            WatchUpdate::Created(_) => {}
            WatchUpdate::Progress(Header { revision, .. }) => self.advance(revision),
            WatchUpdate::Events { header, events } => {
                let mut snapshot = self.published.borrow().snapshot.clone();
                snapshot.revision = header.revision;
                for event in events {
                    if event.deleted { snapshot.remove(&event.kv.key) } else { snapshot.insert(event.kv) }
                }
                self.check_size(&snapshot)?;
                self.publish(snapshot);
            }
        }
        Ok(())
    }

    fn publish(&self, snapshot: Snapshot) {
        self.published.send_modify(|published| published.snapshot = snapshot);
        self.contact.advance(self.revision());
    }

    /// Records that the keys are unchanged up to `revision`. That does not wake the callers of `changed`.
    fn advance(&self, revision: Revision) {
        self.published.send_if_modified(|published| {
            published.snapshot.revision = published.snapshot.revision.max(revision);
            false
        });
        self.contact.advance(self.revision());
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
