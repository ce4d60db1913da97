//! Tracks which entries are on this member's disk.
//!
//! A log index alone cannot track this: entry 8 may become durable, be truncated, and be appended
//! again. It may even have the same term, if a leader restores an entry that another leader had
//! removed. Appends are therefore numbered, and an entry is durable once the last append that wrote
//! it has been synced.

use std::{collections::VecDeque, io, sync::Arc};

use quorate_store::log::Completion;
use tokio::sync::watch;

/// How far the log has been synced.
#[derive(Clone, Debug, Default)]
struct Progress {
    /// All appends up to this number are durable.
    synced: u64,
    failed: Option<(io::ErrorKind, Arc<str>)>,
}

/// The appends that may not be durable yet.
#[derive(Debug)]
pub(super) struct Unsynced {
    progress: watch::Sender<Progress>,
    /// The first index and sequence number of each append, in order. Bounded by the log's write queue.
    appends: VecDeque<(u64, u64)>,
    /// The sequence number of the newest append.
    last: u64,
}

impl Unsynced {
    pub fn new() -> Self {
        let (progress, _) = watch::channel(Progress::default());
        Unsynced { progress, appends: VecDeque::new(), last: 0 }
    }

    /// Registers an append that begins with entry `first`. Call the returned function once the
    /// append is durable or has failed. It publishes the progress, and then calls `then`.
    pub fn append(&mut self, first: u64, then: impl FnOnce(io::Result<()>) + Send + 'static) -> Completion {
        self.forget_synced();
        self.last += 1;
        let number = self.last;
        self.appends.push_back((first, number));

        let progress = self.progress.clone();
        Box::new(move |result| {
            debug_assert!(
                result.is_err() || progress.borrow().synced < number,
                "appends must be synced in order"
            );
            progress.send_modify(|progress| match &result {
                Ok(()) => progress.synced = number,
                Err(error) => progress.failed = Some((error.kind(), error.to_string().into())),
            });
            then(result);
        })
    }

    /// Forgets the appends after entry `last`, which the log has truncated.
    pub fn truncate_after(&mut self, last: Option<u64>) {
        while self.appends.back().is_some_and(|(first, _)| Some(*first) > last) {
            self.appends.pop_back();
        }
    }

    /// Waits until entry `index`, which must be in the log, is durable. Fails if the disk has
    /// failed.
    pub fn wait_for(&mut self, index: u64) -> impl Future<Output = io::Result<()>> + use<> {
        self.forget_synced();
        let append = self.appends.iter().rev().find(|(first, _)| *first <= index);
        let waiting = append.map(|(_, number)| (*number, self.progress.subscribe()));

        async move {
            let Some((number, mut progress)) = waiting else { return Ok(()) };
            let settled = |progress: &Progress| progress.failed.is_some() || progress.synced >= number;
            let ended = |_| io::Error::other("the log was closed before the entry was durable");
            let progress = progress.wait_for(settled).await.map_err(ended)?;

            match &progress.failed {
                Some((kind, why)) if progress.synced < number => Err(io::Error::new(*kind, why.to_string())),
                _ => Ok(()),
            }
        }
    }

    fn forget_synced(&mut self) {
        let synced = self.progress.borrow().synced;
        while self.appends.front().is_some_and(|(_, number)| *number <= synced) {
            self.appends.pop_front();
        }
    }
}
