//! Finds out how recent a mirror's copy is. The follower does that every second, and `Mirror::sync` on request.

use std::{sync::Arc, time::Duration};

use futures::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use quorate_common::env::{Env, Moment};
use quorate_types::{CallOptions, Consistency, Error, KeyRange, Range, Revision};
use tokio::sync::{Notify, watch};

use crate::backend::SharedBackend;

/// Makes a linearizable read, and returns its revision.
type ReadRevision = Box<dyn Fn() -> BoxFuture<'static, Result<Revision, Error>> + Send>;

pub struct Contact {
    env: Env,
    read_revision: Mutex<ReadRevision>,
    prompt: Arc<Notify>,
    /// The revision of the published copy, which also advances while the keys stay the same. It is `None` while the copy
    /// is from a history that the store no longer has.
    pub reached: watch::Sender<Option<Revision>>,
    /// The time of the latest confirmation, and an upper bound on the copy's staleness at that time. `None` until the
    /// cluster has confirmed a copy.
    confirmed: Mutex<Option<(Moment, Duration)>>,
}

impl Contact {
    pub fn new(api: &SharedBackend, keys: &KeyRange) -> Contact {
        Contact {
            env: api.env().clone(),
            read_revision: Mutex::new(revision_reader(api, keys)),
            prompt: Arc::default(),
            reached: watch::Sender::new(None),
            confirmed: Mutex::default(),
        }
    }

    /// Sends later questions to the cluster of `api`.
    pub fn ask_through(&self, api: &SharedBackend, keys: &KeyRange) {
        *self.read_revision.lock() = revision_reader(api, keys);
    }

    /// Returns the cluster's revision, and the moment before it was asked for. Makes the follower reload if the store
    /// has gone back.
    pub async fn ask(&self) -> Result<(Revision, Moment), Error> {
        // The copy may overtake the answer, so only its revision before the question counts. A linearizable read includes
        // that revision, even on a member that lags.
        let known = *self.reached.borrow();
        let asked = self.env.now();
        let read = self.read_revision.lock()();
        let revision = read.await?;

        if known.is_some_and(|known| revision < known) {
            *self.confirmed.lock() = None;
            self.reached.send_replace(None);
        }
        Ok((revision, asked))
    }

    /// Records that the watch has brought the copy to `revision`. That does not repair a copy from a lost history.
    pub fn advance(&self, revision: Revision) {
        self.reached.send_modify(|reached| *reached = reached.and(Some(revision)));
    }

    /// Whether the copy has every write up to `revision`.
    pub fn has_reached(&self, revision: Revision) -> bool {
        *self.reached.borrow() >= Some(revision)
    }

    /// Notifying this makes the mirror's watch report its progress.
    pub fn prompt(&self) -> Arc<Notify> {
        self.prompt.clone()
    }

    /// Records that the copy was at most `age` old at the moment `at`.
    pub fn confirm(&self, at: Moment, age: Duration) {
        let mut confirmed = self.confirmed.lock();
        *confirmed = Some(confirmed.filter(|(later, _)| *later > at).unwrap_or((at, age)));
    }

    pub fn age(&self) -> Duration {
        self.confirmed.lock().map_or(Duration::MAX, |(at, age)| self.env.now().since(at) + age)
    }
}

fn revision_reader(api: &SharedBackend, keys: &KeyRange) -> ReadRevision {
    // Only the revision in the response matters, so any key will do. A key under the mirrored prefix is one that the
    // caller has permission to read.
    let key = KeyRange::key([&keys.start[..], b"\0"].concat());
    let (api, range) = (api.clone(), Range { count_only: true, ..Range::new(key) });
    Box::new(move || {
        let (api, range) = (api.clone(), range.clone());
        let read = async move { api.range_with(range, Consistency::default(), CallOptions::default()).await };
        read.map(|answer| Ok(answer?.header.revision)).boxed()
    })
}
