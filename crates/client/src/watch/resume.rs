//! Resumes a watch after its stream, its member or its mailbox has failed.

use std::{sync::Arc, time::Duration};

use futures::stream::try_unfold;
use parking_lot::Mutex;
use quorate_types::{Error, Watch, WatchUpdate, mutant::Mutant};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};

use super::{
    cursor::Cursor,
    mailbox::Interruption,
    search::{Failure, Search, Step},
    stream::{Subscription, WeakSubscription},
    table::Reports,
};
use crate::{
    Client,
    api::WatchStream,
    call::{
        failure::AttemptError,
        login::LOGINS_MAX,
        retry::{self, Kind, Retry},
    },
    pb::v1,
    streams::Liveness,
};

/// The progress interval used when the caller does not set one. It keeps the cursor ahead of compaction even
/// if the watched keys rarely change. It is half of the shortest history that a member keeps by default, so that the
/// watch can still move to another member.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// How long a running watch keeps trying while no member has room for it. After a failover, a member may still count the
/// watches of a broken stream. A new watch fails after one round of the members.
const ROOM_WAIT: Duration = Duration::from_secs(5);

/// The pause between two rounds of the members.
const ROUND_PAUSE: Duration = Duration::from_secs(1);

/// A watch that resumes on another member if the current one fails.
pub struct ResumingWatch {
    client: Client,
    watch: Watch,
    cursor: Cursor,
    reports: Reports,
    subscription: Option<Subscription>,
    /// The latest subscription, for [`ResumingWatch::liveness`].
    latest: Arc<Mutex<WeakSubscription>>,
    /// Whether the member has started the current subscription.
    is_confirmed: bool,
    search: Search,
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
    pub fn new(client: Client, mut watch: Watch, prompt: Option<Arc<Notify>>) -> ResumingWatch {
        // On the wire, zero means no interval.
        watch.progress_interval.take_if(|interval| interval.is_zero());
        let cursor = Cursor::new(&watch).after(client.view().revision());

        // A caller that prompts is a mirror, which does not mind reports that come before its interval is over.
        let reports = match (watch.progress_interval, &prompt) {
            (None, _) => Reports::SharedQuietly,
            (Some(_), Some(_)) => Reports::Shared,
            (Some(_), None) => Reports::Own,
        };

        ResumingWatch {
            client,
            watch,
            cursor,
            reports,
            subscription: None,
            latest: Arc::default(),
            is_confirmed: false,
            search: Search::default(),
            prompt: prompt.unwrap_or_default(),
            start_failure: None,
            failures: 0,
            refused_tokens: 0,
        }
    }

    /// Waits for `Created`, at most for the client's timeout.
    pub async fn start(&mut self) -> Result<WatchUpdate, Error> {
        let first = timeout(self.client.inner.settings.timeout, self.next()).await;
        let failure = self.search.refusal.clone().or(self.start_failure.take().map(Error::from));
        first.unwrap_or_else(|_| Err(failure.unwrap_or_else(|| Error::deadline("the watch to start"))))
    }

    pub fn liveness(&self) -> Liveness {
        let latest = self.latest.clone();
        Box::new(move || latest.lock().is_live())
    }

    pub fn into_stream(self) -> WatchStream {
        Box::pin(try_unfold(self, |mut watch| async { Ok(Some((watch.next().await?, watch))) }))
    }

    async fn next(&mut self) -> Result<WatchUpdate, Error> {
        loop {
            if self.subscription.is_none()
                && let Err(failure) = self.subscribe().await
            {
                self.pause_after(failure).await?;
                continue;
            }

            match self.receive().await {
                Ok(Some(update)) => return Ok(update),
                Ok(None) => {}
                Err(interruption) => self.handle(interruption).await?,
            }
        }
    }

    /// Receives a response. Returns `None` if there is nothing new for the caller.
    async fn receive(&mut self) -> Result<Option<WatchUpdate>, Interruption> {
        let Some(subscription) = &self.subscription else { return Ok(None) };
        let response = if self.cursor.created {
            subscription.next_response(&self.prompt).await?
        } else {
            subscription.first_response().await?
        };
        let update = self.cursor.advance(response).map_err(Interruption::Cancelled)?;

        // A refusal is a response too, but must not end the backoff.
        self.is_confirmed = true;
        self.failures = 0;
        self.refused_tokens = 0;
        if let Some(WatchUpdate::Events { header, .. }) = &update {
            self.client.view().learn_revision(header.revision);
        }
        Ok(update)
    }

    async fn subscribe(&mut self) -> Result<(), Failure> {
        let watch = Watch {
            start_revision: self.cursor.start_revision(),
            progress_interval: self.watch.progress_interval.or(Some(PROGRESS_INTERVAL)),
            ..self.watch.clone()
        };
        let create = v1::WatchCreate { fragment: true, ..watch.into() };
        let (avoided, reports) = (self.search.tried.clone(), self.reports);

        let subscribing = self.client.in_task(move |client| async move {
            let stream = match client.watch_stream(avoided).await {
                Ok(stream) => stream,
                Err(failure) => return Ok(Err(failure)),
            };
            let address = Some(stream.address().to_owned());
            Ok(stream.subscribe(create, reports).await.map_err(|error| Failure { address, error }))
        });
        let subscription = subscribing.await.map_err(|error| Failure { address: None, error })??;

        *self.latest.lock() = subscription.downgrade();
        self.subscription = Some(subscription);
        self.is_confirmed = false;
        Ok(())
    }

    /// Drops the subscription and backs off, unless the watch can resume immediately.
    async fn handle(&mut self, interruption: Interruption) -> Result<(), Error> {
        self.cursor.discard_partial();
        let Some(subscription) = self.subscription.take() else { return Ok(()) };
        let address = Some(subscription.address().to_owned());

        // Room on a member that is cut off does not end the search, or the watch could return there forever.
        if self.is_confirmed && subscription.has_been_in_touch() {
            self.search = Search::default();
        }

        let error = match interruption {
            Interruption::MailboxFull => return Ok(()),
            Interruption::StreamEnded(error) => error,
            Interruption::Cancelled(error) => {
                let concerns_stream = retry::decide(Kind::Read, &error) == Retry::OtherMember
                    || self.client.inner.tokens.can_overcome(&error);
                if concerns_stream {
                    subscription.leave_member(&self.client, &error);
                }
                error
            }
        };

        drop(subscription);
        self.pause_after(Failure { address, error }).await
    }

    /// Backs off before the next attempt, or returns the error if the watch must not be retried.
    async fn pause_after(&mut self, failure: Failure) -> Result<(), Error> {
        if self.client.inner.tokens.can_overcome(&failure.error) && self.refused_tokens < LOGINS_MAX {
            self.refused_tokens += 1;
            return Ok(());
        }

        // Unlike for a read, `FutureRevision` is final: the member has asked the leader, so no other can do better.
        let is_final = matches!(failure.error, Error::FutureRevision { .. })
            || retry::decide(Kind::Read, &failure.error) == Retry::Never;
        if is_final {
            return Err(failure.error);
        }
        if self.cursor.created && Mutant::DeafWatch.is_on() {
            return self.back_off(failure.error).await;
        }

        let patience = if self.cursor.created { ROOM_WAIT } else { Duration::ZERO };
        match self.search.step(&failure, &self.client.addresses(|_| true), patience, Instant::now()) {
            Step::Retry => return self.back_off(failure.error).await,
            Step::NextMember => {}
            Step::NextRound => sleep(ROUND_PAUSE).await,
            Step::GiveUp(refusal) => return Err(self.give_up(refusal)),
        }
        Ok(())
    }

    /// Records the pause that an overloaded member asks for, which applies to a caller that starts the watch again.
    fn give_up(&self, error: Error) -> Error {
        if let Error::Overloaded { retry_after, .. } = error {
            self.client.view().learn_backoff(retry_after, Instant::now());
        }
        error
    }

    /// Pauses after a temporary error.
    async fn back_off(&mut self, error: Error) -> Result<(), Error> {
        let minimum = match retry::decide(Kind::Read, &error) {
            Retry::After(minimum) => minimum,
            _ => Duration::ZERO,
        };
        if !self.cursor.created {
            if matches!(error, Error::Overloaded { .. }) {
                return Err(self.give_up(error));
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
