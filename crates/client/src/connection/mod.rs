//! The connection pool: one connection per address, opened on first use, shared by all calls, and replaced
//! after a failure.
//!
//! Connecting is separate from sending. If connecting fails, nothing was sent, and a write can be retried
//! safely. Concurrent calls share one connection attempt and its result.

pub mod addresses;
pub mod pipeline;
pub mod services;

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use futures::{
    FutureExt,
    future::{BoxFuture, Shared, WeakShared},
};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use quorate_types::{Error, input::Address};
use tokio::time::{Instant, timeout};
use tonic::{
    Response, Status,
    transport::{Channel, Endpoint, Uri},
};

use self::{addresses::Addresses, pipeline::Pipeline};
use crate::{
    call::login::{Token, request_with},
    env::Net,
    pb::{convert::root_cause, v1},
};

/// The maximum number of connections to pool. Excess connections are closed when their call completes.
const CONNECTIONS_MAX: usize = 128;

/// How long a member is considered responsive after its last reply.
const RESPONSIVE_FOR: Duration = Duration::from_secs(1);

/// A connection attempt, pending or complete.
type Connecting = Shared<BoxFuture<'static, Result<Arc<Connection>, Error>>>;

/// A request for the member list. It shows whether the member is responsive.
type Probe = BoxFuture<'static, Result<v1::MembersResponse, Status>>;

/// A connection to one member.
pub(super) struct Connection {
    pub address: String,
    pub channel: Channel,
    pub pipeline: Arc<Pipeline>,
    /// When the member last answered. An accepted connection does not count: the kernel accepts it
    /// even if the process is frozen.
    answered: Mutex<Option<Instant>>,
    probe: Mutex<Option<WeakShared<Probe>>>,
}

impl Connection {
    fn new(address: String, channel: Channel) -> Connection {
        let pipeline = Arc::new(Pipeline::new(address.clone()));
        Connection { address, channel, pipeline, answered: Mutex::default(), probe: Mutex::default() }
    }

    /// Records an answer from the member.
    pub fn record_answer(&self) {
        *self.answered.lock() = Some(Instant::now());
    }

    /// Whether the member answered within the last second.
    pub fn is_responsive(&self) -> bool {
        self.answered.lock().is_some_and(|answered| answered.elapsed() < RESPONSIVE_FOR)
    }

    /// Asks the member for the member list. The request is cancelled once no caller waits for it.
    ///
    /// Concurrent callers share one request. A member is often silent because it is overloaded, and one probe
    /// per waiting call would keep it that way.
    pub fn probe(&self, token: Option<&Token>) -> Shared<Probe> {
        let mut latest = self.probe.lock();
        let pending = latest.as_ref().and_then(WeakShared::upgrade).filter(|probe| probe.peek().is_none());
        let probe = pending.unwrap_or_else(|| {
            let mut service = services::cluster(self.channel.clone());
            let request = request_with(token, v1::MembersRequest {});
            let probe = async move { service.members(request).await.map(Response::into_inner) };
            probe.boxed().shared()
        });
        *latest = probe.downgrade();
        probe
    }
}

/// The connections of one client.
pub(super) struct Pool {
    net: Arc<dyn Net>,
    connect_timeout: Duration,
    entries: Mutex<BTreeMap<String, Connecting>>,
    pub addresses: Arc<Addresses>,
}

impl Pool {
    pub fn new(net: Arc<dyn Net>, connect_timeout: Duration) -> Pool {
        Pool { net, connect_timeout, entries: Mutex::default(), addresses: Arc::default() }
    }

    /// Returns the connection to `address`, connecting first if necessary.
    ///
    /// # Errors
    /// `Connection` if connecting fails. In that case nothing was sent.
    pub async fn get(&self, address: &str) -> Result<Arc<Connection>, Error> {
        let connecting = self.connecting(address);
        let connection = connecting.clone().await;
        if connection.is_err() {
            // Another call may have replaced the failed attempt already.
            self.entries.lock().retain(|_, entry| !entry.ptr_eq(&connecting));
        }
        connection
    }

    /// Drops a connection that has failed. The next call reconnects. If the name resolves to several
    /// addresses, that call tries a different one first.
    ///
    /// Many calls can fail on the same connection. Only the first one has an effect, so that the others do
    /// not drop the replacement.
    pub fn remove(&self, failed: &Arc<Connection>) {
        let mut entries = self.entries.lock();
        let pooled = entries.get(&failed.address).and_then(Shared::peek);
        if matches!(pooled, Some(Ok(pooled)) if Arc::ptr_eq(pooled, failed)) {
            entries.remove(&failed.address);
            self.addresses.record_failure(&failed.address);
        }
    }

    fn connecting(&self, address: &str) -> Connecting {
        let mut entries = self.entries.lock();
        if let Some(entry) = entries.get(address) {
            return entry.clone();
        }
        let (net, addresses) = (self.net.clone(), self.addresses.clone());
        let connecting = connect(net, addresses, address.to_owned(), self.connect_timeout).boxed().shared();
        if entries.len() < CONNECTIONS_MAX {
            entries.insert(address.to_owned(), connecting.clone());
        }
        connecting
    }
}

/// Connects to `host:port`.
///
/// The timeout is applied inside the connector so that it also covers tonic's automatic reconnects. tonic
/// reports a connector failure as a `ConnectError`, which proves that the request was not sent.
async fn connect(
    net: Arc<dyn Net>,
    addresses: Arc<Addresses>,
    address: String,
    limit: Duration,
) -> Result<Arc<Connection>, Error> {
    let endpoint = net.with_keepalive(endpoint(&address)?);
    let target = address.clone();
    let connector = tower::service_fn(move |_: Uri| {
        let (net, addresses, target) = (net.clone(), addresses.clone(), target.clone());
        async move {
            let stream = timeout(limit, addresses.dial(&*net, &target)).await;
            stream.unwrap_or_else(|_| Err(timed_out(limit))).map(TokioIo::new)
        }
    });
    match endpoint.connect_with_connector(connector).await {
        Ok(channel) => Ok(Arc::new(Connection::new(address, channel))),
        Err(error) => {
            let why = root_cause(&error);
            Err(Error::Connection { endpoint: address, why, maybe_committed: false })
        }
    }
}

fn timed_out(limit: Duration) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("no connection within {} ms", limit.as_millis()))
}

/// Returns an endpoint as `host:port`, however it was written.
///
/// # Errors
/// `Invalid` if it is not an address, or its scheme contradicts `has_tls`.
pub(super) fn plain_address(endpoint: &str, has_tls: bool) -> Result<String, Error> {
    let address = Address::parse(endpoint).map_err(Error::Invalid)?;
    address.check_scheme(has_tls, "a CA, with --tls-ca or ClientBuilder::tls").map_err(Error::Invalid)?;
    Ok(address.to_string())
}

fn endpoint(address: &str) -> Result<Endpoint, Error> {
    let address = Address::parse(address).map_err(Error::Invalid)?;
    Endpoint::from_shared(format!("http://{address}"))
        .map_err(|_| Error::Invalid(format!("{address} is not an address of the form host:port")))
}
