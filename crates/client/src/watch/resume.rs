//! Resumes a watch after its stream, its member or its mailbox has failed.

use std::{sync::Arc, time::Duration};

use futures::stream::try_unfold;
use quorate_types::{Error, Watch, WatchUpdate};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};

use super::{cursor::Cursor, mailbox::Interruption, stream::Subscription};
use crate::{
    Client,
    api::WatchStream,
    call::{
        failure::AttemptError,
        login::LOGINS_MAX,
        retry::{self, Kind, Retry},
    },
    pb::v1,
};

/// The progress interval used when the caller does not set one. It keeps the cursor ahead of compaction even
/// if the watched keys rarely change. It is half of the shortest history that a member keeps by default, so that the
/// watch can still move to another member.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// A watch that resumes on another member if the current one fails.
pub struct ResumingWatch {
    client: Client,
    watch: Watch,
    cursor: Cursor,
    subscription: Option<Subscription>,
    /// Notified when the caller wants a progress report.
    prompt: Arc<Notify>,
    /// The most informative reason why the watch has not started yet.
    start_failure: Option<AttemptError>,
    /// Failures since the last response that was no refusal.
    failures: u32,
    /// Tokens refused since the last response.
    refused_tokens: u32,
}

impl ResumingWatch {
    pub fn new(client: Client, mut watch: Watch, prompt: Arc<Notify>) -> ResumingWatch {
        // On the wire, zero means no interval.
        watch.progress_interval.take_if(|interval| interval.is_zero());
        let cursor = Cursor::new(&watch).after(client.view().revision());
        ResumingWatch {
            client,
            watch,
            cursor,
            subscription: None,
            prompt,
            start_failure: None,
            failures: 0,
            refused_tokens: 0,
        }
    }

    /// Waits for `Created`, at most for the client's timeout.
    pub async fn start(&mut self) -> Result<WatchUpdate, Error> {
        let first = timeout(self.client.inner.settings.timeout, self.next()).await;
        let failure = self.start_failure.take();
        first.unwrap_or_else(|_| {
            Err(failure.map_or_else(|| Error::deadline("the watch to start"), Error::from))
        })
    }

    pub fn into_stream(self) -> WatchStream {
        Box::pin(try_unfold(self, |mut watch| async { Ok(Some((watch.next().await?, watch))) }))
    }

    async fn next(&mut self) -> Result<WatchUpdate, Error> {
        loop {
            match self.receive().await {
                Ok(Some(update)) => return Ok(update),
                Ok(None) => {}
                Err(interruption) => self.handle(interruption).await?,
            }
        }
    }

    /// Receives a response. Returns `None` if there is nothing new for the caller.
    async fn receive(&mut self) -> Result<Option<WatchUpdate>, Interruption> {
        let subscription = match &self.subscription {
            Some(subscription) => subscription,
            None => {
                let subscription = self.subscribe().await.map_err(Interruption::StreamEnded)?;
                self.subscription.insert(subscription)
            }
        };
        let response = if self.cursor.created {
            subscription.next_response(&self.prompt).await?
        } else {
            subscription.first_response().await?
        };
        let update = self.cursor.advance(response).map_err(Interruption::Cancelled)?;

        // A refusal is a response too, but must not end the backoff.
        self.failures = 0;
        self.refused_tokens = 0;
        if let Some(WatchUpdate::Events { header, .. }) = &update {
            self.client.view().learn_revision(header.revision);
        }
        Ok(update)
    }

    async fn subscribe(&mut self) -> Result<Subscription, Error> {
        let watch = Watch {
            start_revision: self.cursor.start_revision(),
            progress_interval: self.watch.progress_interval.or(Some(PROGRESS_INTERVAL)),
            ..self.watch.clone()
        };
        let create = v1::WatchCreate { fragment: true, ..watch.into() };
        self.client
            .in_task(|client| async move { client.watch_stream().await?.subscribe(create).await })
            .await
    }

    /// Drops the subscription and backs off, unless the watch can resume immediately.
    async fn handle(&mut self, interruption: Interruption) -> Result<(), Error> {
        self.cursor.discard_partial();
        let subscription = self.subscription.take();
        match interruption {
            Interruption::MailboxFull => Ok(()),
            Interruption::StreamEnded(error) => self.pause_after(error).await,
            Interruption::Cancelled(error) => {
                let concerns_stream = retry::decide(Kind::Read, &error) == Retry::OtherMember
                    || self.client.inner.tokens.can_overcome(&error);
                if let Some(subscription) = subscription.filter(|_| concerns_stream) {
                    subscription.leave_member(&self.client, &error);
                }
                self.pause_after(error).await
            }
        }
    }

    /// Backs off before the next attempt, or returns the error if the watch must not be retried.
    async fn pause_after(&mut self, error: Error) -> Result<(), Error> {
        if self.client.inner.tokens.can_overcome(&error) && self.refused_tokens < LOGINS_MAX {
            self.refused_tokens += 1;
            return Ok(());
        }
        // Unlike for a read, the member has asked the leader, so no other member can do better.
        if matches!(error, Error::FutureRevision { .. }) {
            return Err(error);
        }

        let minimum = match retry::decide(Kind::Read, &error) {
            Retry::Never => return Err(error),
            Retry::After(minimum) => minimum,
            Retry::OtherMember | Retry::EachMemberOnce => Duration::ZERO,
        };
        if !self.cursor.created {
            if let Error::Overloaded { retry_after, .. } = error {
                self.client.view().learn_backoff(retry_after, Instant::now());
                return Err(error);
            }
            self.start_failure =
                Some(AttemptError::from(error.clone()).or_more_informative(self.start_failure.take()));
        }
        // Each endpoint is tried once before the first pause.
        let rounds = self.failures / self.client.endpoints().len().max(1) as u32;
        self.failures = self.failures.saturating_add(1);
        let pause = match rounds.checked_sub(1) {
            Some(round) => retry::pause(round, self.client.jitter()),
            None => Duration::ZERO,
        };
        tracing::debug!(%error, ?pause, next = self.cursor.next, "resuming a watch");
        sleep(pause.max(minimum)).await;
        Ok(())
    }
}
