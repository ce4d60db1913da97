//! Opens the streams that carry a client's watches. One is enough, unless its member has refused a watch.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_types::{CallOptions, Error, Route};
use tokio::{
    sync::mpsc,
    time::{Instant, timeout},
};
use tokio_stream::wrappers::ReceiverStream;

use super::{search::Failure, stream::MemberStream};
use crate::{
    Client,
    call::{Attempts, retry::Kind, silence::not_responding},
    connection::{
        Connection, not_connected,
        services::ANSWER_BYTES_MAX,
        token::{Token, request_with},
    },
    pb::v1::watch_client::WatchClient,
};

/// The maximum number of requests that are queued for the member. New watches wait for a slot.
const REQUESTS_MAX: usize = 64;

/// How long a failure to open a stream is cached, so that the other watches do not each repeat the attempt.
const FAILURE_CACHE_TTL: Duration = Duration::from_millis(20);

/// The streams of one client.
#[derive(Default)]
pub(crate) struct WatchStreams {
    /// At most one stream for each endpoint, oldest first.
    open: Mutex<Vec<Arc<MemberStream>>>,
    /// Locked while a stream is being opened, so that concurrent watches open only one.
    #[expect(clippy::disallowed_types, reason = "a watch subscribes in a task")]
    failures: tokio::sync::Mutex<Vec<CachedFailure>>,
}

/// A recent failure to open a stream to any endpoint but the `avoided` ones.
struct CachedFailure {
    at: Instant,
    avoided: BTreeSet<String>,
    failure: Failure,
}

impl WatchStreams {
    fn find(&self, avoided: &BTreeSet<String>) -> Option<Arc<MemberStream>> {
        let mut open = self.open.lock();
        open.retain(|stream| stream.is_open());
        open.iter().find(|stream| !avoided.contains(stream.address())).cloned()
    }
}

impl Client {
    /// Returns a stream to an endpoint other than the `avoided` ones. It opens one only if there is none.
    pub(super) async fn watch_stream(&self, avoided: BTreeSet<String>) -> Result<Arc<MemberStream>, Failure> {
        // A watch that can use an open stream does not wait while another one looks for a further member.
        let streams = &self.inner.watch_streams;
        if let Some(stream) = streams.find(&avoided) {
            return Ok(stream);
        }

        let mut failures = streams.failures.lock().await;
        if let Some(stream) = streams.find(&avoided) {
            return Ok(stream);
        }
        failures.retain(|cached| cached.at.elapsed() < FAILURE_CACHE_TTL);
        if let Some(cached) = failures.iter().find(|cached| cached.avoided == avoided) {
            return Err(cached.failure.clone());
        }

        let opened = self.open_to_next_member(avoided.clone()).await;
        match &opened {
            Ok(stream) => streams.open.lock().push(stream.clone()),
            // This failure is not cached, because the next attempt has a new token.
            Err(failure) if self.inner.tokens.can_overcome(&failure.error) => {}
            Err(failure) => {
                failures.push(CachedFailure { at: Instant::now(), avoided, failure: failure.clone() });
            }
        }
        opened
    }

    async fn open_to_next_member(&self, avoided: BTreeSet<String>) -> Result<Arc<MemberStream>, Failure> {
        let reached = self.reach_for_watches(avoided).await;
        let (connection, token) = reached.map_err(|error| Failure { address: None, error })?;
        let address = &connection.address;

        let mut error = match self.open_watch_stream(&connection, token.clone()).await {
            Ok(stream) => return Ok(stream),
            Err(error) => error,
        };
        if !self.inner.tokens.discard_after(&error, address, token.as_ref()) {
            self.view().learn_error(address, &error, Instant::now());
            error = self.unless_stray(address, error);
        }
        Err(Failure { address: Some(address.clone()), error })
    }

    async fn reach_for_watches(
        &self,
        avoided: BTreeSet<String>,
    ) -> Result<(Arc<Connection>, Option<Token>), Error> {
        self.refresh_if_old();
        let plan = self.plan(Kind::Read, Route::Any, CallOptions::default())?;
        let token = self.token_by(plan.deadline).await?;

        // Connecting gets half of the remaining time. It must fail before the caller's wait for the watch to start
        // times out, or the caller would see a bare timeout instead of the connection error.
        let options = CallOptions { timeout: Some(plan.remaining() / 2), ..CallOptions::default() };
        let plan = self.plan(Kind::Read, Route::Any, options)?;
        let connection = self.reach(&plan, &mut Attempts::avoiding(avoided), token.as_ref()).await?;
        Ok((connection, token))
    }

    async fn open_watch_stream(
        &self,
        connection: &Arc<Connection>,
        token: Option<Token>,
    ) -> Result<Arc<MemberStream>, Error> {
        let limit = self.inner.settings.connect_timeout;
        let endpoint = &connection.address;
        let cluster = self.view().cluster();
        let (sender, requests) = mpsc::channel(REQUESTS_MAX);
        let mut service =
            WatchClient::new(connection.channel.clone()).max_decoding_message_size(ANSWER_BYTES_MAX);
        let request = request_with(token.as_ref(), cluster, ReceiverStream::new(requests));

        let silence = self.until_watch_is_silent(connection, token.as_ref(), Instant::now());
        let opened = tokio::select! {
            biased;
            opened = timeout(limit, service.watch(request)) => opened,
            () = silence, if self.inner.has_several_endpoints => {
                self.disconnect(connection);
                return Err(not_responding(endpoint));
            }
        };

        let opened = match opened {
            Ok(opened) => {
                opened.map_err(|status| self.failure_of(&status, endpoint, Kind::Read).error().clone())
            }
            Err(_) => {
                let why = format!("connected, but no answer within {} ms", limit.as_millis());
                Err(not_connected(endpoint, why))
            }
        };
        if opened.as_ref().is_err_and(|error| error.refusal().is_none()) {
            self.disconnect(connection);
        }
        let responses = opened?.into_inner();

        Ok(MemberStream::start(self, connection.clone(), token, sender, responses))
    }
}
