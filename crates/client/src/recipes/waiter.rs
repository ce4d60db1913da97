//! A call that waits in the queue of a lock: it joins through `entry`, and waits through `queue_watcher`.

use std::marker::PhantomData;

use futures::{
    future::BoxFuture,
    stream::{self, Stream},
};
use quorate_types::{Acquire, CallOptions, Error, Header, Held, LockProgress};

use super::{
    entry::{CleanUp, OwnEntry},
    queue_watcher::{BlockedBy, QueueWatcher, Standing, WatchedEntry},
};
use crate::{api::Api, backend::SharedBackend};

/// An entry in a lock's queue that has not been granted yet. Dropping it deletes the entry in the background.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client, request: quorate_client::Acquire)
/// # -> Result<(), quorate_client::Error> {
/// # use quorate_client as quorate;
/// use quorate::{CallOptions, LockProgress, recipes::lock};
///
/// let mut waiter = lock::acquire(store, request, CallOptions::default()).await?;
/// match waiter.next().await? {
///     LockProgress::Granted(held) => println!("granted with token {}", held.fencing_token),
///     LockProgress::Queued { .. } => waiter.give_up().await,
/// }
/// # Ok(()) }
/// ```
pub struct Waiter<A: Api> {
    call: WaitingCall,
    store: PhantomData<fn() -> A>,
}

impl<A: Api> Waiter<A> {
    pub(super) fn new(call: WaitingCall) -> Waiter<A> {
        Waiter { call, store: PhantomData }
    }

    /// Waits for progress: first the position in the queue, then each change of position that the waiter
    /// notices, and finally the grant. Retries while the cluster is unavailable. Cancel-safe: the future can
    /// be dropped and the method called again.
    ///
    /// ```no_run
    /// # async fn example(mut waiter: quorate_client::recipes::lock::Waiter<quorate_client::Client>)
    /// # -> Result<(), quorate_client::Error> {
    /// # use quorate_client as quorate;
    /// use quorate::LockProgress;
    ///
    /// let held = loop {
    ///     match waiter.next().await? {
    ///         LockProgress::Queued { position, .. } => println!("{position} entries ahead"),
    ///         LockProgress::Granted(held) => break held,
    ///     }
    /// };
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// `LeaseNotFound` as soon as the session expires or is closed; `LockLost` if the entry is deleted while
    /// the session is still alive.
    pub async fn next(&mut self) -> Result<LockProgress, Error> {
        self.call.next().await
    }

    /// Converts the progress into a stream that ends with the grant or the first error.
    ///
    /// ```no_run
    /// # async fn example(waiter: quorate_client::recipes::lock::Waiter<quorate_client::Client>)
    /// # -> Result<(), quorate_client::Error> {
    /// use futures::TryStreamExt;
    ///
    /// let mut updates = std::pin::pin!(waiter.into_stream());
    /// while let Some(progress) = updates.try_next().await? {
    ///     println!("{progress:?}");
    /// }
    /// # Ok(()) }
    /// ```
    pub fn into_stream(self) -> impl Stream<Item = Result<LockProgress, Error>> + Send {
        stream::unfold(Some(self), |waiter| async {
            let mut waiter = waiter?;
            match waiter.next().await {
                Ok(progress @ LockProgress::Queued { .. }) => Some((Ok(progress), Some(waiter))),
                end => Some((end, None)),
            }
        })
    }

    /// Leaves the queue. Returns once the entry is deleted. If the cluster does not answer, the entry remains
    /// until its session ends.
    ///
    /// ```no_run
    /// # async fn example(mut waiter: quorate_client::recipes::lock::Waiter<quorate_client::Client>)
    /// # -> Result<(), quorate_client::Error> {
    /// # use quorate_client as quorate;
    /// use quorate::LockProgress;
    ///
    /// // With ten or more entries ahead, the wait would be too long.
    /// if let LockProgress::Queued { position: 10.., .. } = waiter.next().await? {
    ///     waiter.give_up().await;
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn give_up(self) {
        self.call.give_up().await;
    }
}

/// A call that waits in a lock's queue. [`Waiter`] is its public type.
pub(super) struct WaitingCall {
    entry: OwnEntry,
    watcher: QueueWatcher,
    /// The position most recently returned by [`Waiter::next`].
    reported: Option<u64>,
}

impl WaitingCall {
    pub async fn enqueue(
        api: &SharedBackend,
        acquire: Acquire,
        clean_up: CleanUp,
        options: CallOptions,
    ) -> Result<WaitingCall, Error> {
        let entry = OwnEntry::join(api, acquire, clean_up, options).await?;
        Ok(WaitingCall::new(api, entry))
    }

    pub fn new(api: &SharedBackend, entry: OwnEntry) -> WaitingCall {
        let Acquire { name, session: lease, mode, .. } = entry.acquire.clone();
        let watched = WatchedEntry {
            name,
            key: entry.key.clone(),
            token: entry.token,
            lease,
            blocked_by: BlockedBy::Entries(mode),
        };

        let watcher = QueueWatcher::on(api.clone(), watched, entry.created_at());
        WaitingCall { entry, watcher, reported: None }
    }

    /// Makes the waiter log a warning the first time that it must poll for lack of a watch.
    pub fn log_refused_watch(&mut self) {
        self.watcher.logs_refusal = true;
    }

    /// Takes the lock if nothing blocks this waiter, and otherwise leaves the queue.
    pub async fn try_once(mut self) -> Result<(Header, Option<Held>), Error> {
        let Standing { header, position } = self.standing().await?;
        if position.is_none() {
            let held = self.granted(header.clone()).await?;
            return Ok((header, Some(held)));
        }

        // Note first that the entry is blocked, so that its removal need not read the queue again.
        self.entry.found_blocked();
        self.give_up().await;
        Ok((header, None))
    }

    pub fn next(&mut self) -> BoxFuture<'_, Result<LockProgress, Error>> {
        Box::pin(async move {
            let next = self.progress().await;

            // After these errors there is nothing to clean up, unless the entry has outlived its lease.
            if let Err(Error::LeaseNotFound(_) | Error::LockLost { .. }) = &next
                && !self.watcher.is_detached
            {
                self.entry.keep();
            }
            next
        })
    }

    async fn progress(&mut self) -> Result<LockProgress, Error> {
        loop {
            let Standing { header, position } = self.standing().await?;
            let Some(position) = position else {
                let held = self.granted(header).await?;
                return Ok(LockProgress::Granted(held));
            };
            self.entry.found_blocked();

            // Report only a position that has changed.
            let previous = self.reported.replace(position);
            if previous != Some(position) {
                return Ok(LockProgress::Queued { owner_key: self.entry.key.clone(), position });
            }
        }
    }

    pub async fn give_up(mut self) {
        if let Some(removal) = self.entry.removal() {
            removal.await;
        }
    }

    async fn granted(&mut self, header: Header) -> Result<Held, Error> {
        match self.entry.confirm(self.watcher.is_detached).await {
            Err(Error::LockLost { .. }) => Err(self.watcher.why_deleted().await),
            Err(error) => Err(error),
            Ok(()) => Ok(Held { owner_key: self.entry.key.clone(), fencing_token: self.entry.token, header }),
        }
    }

    async fn standing(&mut self) -> Result<Standing, Error> {
        match self.entry.found_free.clone() {
            Some(header) => Ok(Standing { header, position: None }),
            None => self.watcher.next().await,
        }
    }
}
