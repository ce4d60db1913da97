//! Finds out how recent a mirror's copy is. The follower does that every second, and `Mirror::sync` on request.

use std::{sync::Arc, time::Duration};

use futures::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use quorate_types::{CallOptions, Consistency, Error, KeyRange, Range, Revision};
use tokio::sync::Notify;

use crate::{
    api::Api,
    env::{Env, Moment},
};

/// Makes a linearizable read, and returns its revision.
type ReadRevision = Box<dyn Fn() -> BoxFuture<'static, Result<Revision, Error>> + Send>;

pub struct Contact {
    env: Env,
    read_revision: Mutex<ReadRevision>,
    prompt: Arc<Notify>,
    /// The time of the latest confirmation, and an upper bound on the copy's staleness at that time. `None` until the
    /// cluster has confirmed a copy.
    confirmed: Mutex<Option<(Moment, Duration)>>,
}

impl Contact {
    pub fn new(api: &impl Api, keys: &KeyRange) -> Contact {
        Contact {
            env: api.env().clone(),
            read_revision: Mutex::new(revision_reader(api, keys)),
            prompt: Arc::default(),
            confirmed: Mutex::default(),
        }
    }

    /// Sends later questions to the cluster of `api`.
    pub fn ask_through(&self, api: &impl Api, keys: &KeyRange) {
        *self.read_revision.lock() = revision_reader(api, keys);
    }

    /// Returns the cluster's revision, and the moment before it was asked for.
    pub async fn ask(&self) -> Result<(Revision, Moment), Error> {
        let (asked, read) = (self.env.now(), self.read_revision.lock()());
        Ok((read.await?, asked))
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

fn revision_reader(api: &impl Api, keys: &KeyRange) -> ReadRevision {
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
