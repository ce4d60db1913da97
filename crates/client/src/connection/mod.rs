//! Connections to members. Each is opened in the background (`dial`), and shared by all calls.
//!
//! Connecting is separate from sending. If connecting fails, nothing was sent, and a write can be retried safely.

pub mod dial;
pub mod pipeline;
pub mod services;
pub mod token;

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
};

use futures::{
    FutureExt,
    future::{BoxFuture, Shared, WeakShared, ready},
};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use quorate_common::{
    env::{BoxIo, Net, check_srv_name, srv_name},
    pb::convert::root_cause,
};
use quorate_types::{Error, input::Address};
use tokio::time::Instant;
use tokio_util::io::InspectReader;
use tonic::{
    Response, Status,
    transport::{Channel, Endpoint, Uri},
};

use self::{
    pipeline::Pipeline,
    token::{Token, request_with},
};
use crate::pb::v1;

/// A request for the member list. It shows whether the member is responsive.
type Probe = BoxFuture<'static, Result<v1::MembersResponse, Status>>;

/// A read from the socket of at least this size is a part of a large response. It is less than a full packet.
const LARGE_READ_BYTES: usize = 1024;

/// The largest window that HTTP/2 allows. Unread bytes count against it, so a few streams that are read slowly would fill a
/// small one, and no other answer could arrive. Each stream's own window bounds its memory.
const CONNECTION_WINDOW_BYTES: u32 = (1 << 31) - 1;

/// A connection to one member.
pub(super) struct Connection {
    pub address: String,
    pub channel: Channel,
    pub pipeline: Arc<Pipeline>,
    pub opened: Instant,
    has_ended: Arc<AtomicBool>,
    receiving: Arc<Mutex<Option<Instant>>>,
    probe: Mutex<Option<WeakShared<Probe>>>,
}

impl Connection {
    /// Starts HTTP/2 on `io`. The channel never reconnects, because another cluster may have the address by then.
    pub async fn new(net: &dyn Net, address: &str, io: BoxIo) -> Result<Connection, Error> {
        let receiving = Arc::new(Mutex::new(None));
        let received_bytes = Arc::new(AtomicU64::new(0));
        let (received, count) = (receiving.clone(), received_bytes.clone());
        let io = InspectReader::new(io, move |bytes: &[u8]| {
            count.fetch_add(bytes.len() as u64, Relaxed);
            if bytes.len() >= LARGE_READ_BYTES {
                *received.lock() = Some(Instant::now());
            }
        });

        let has_ended = Arc::new(AtomicBool::new(false));
        let (mut io, ended) = (Some(TokioIo::new(io)), has_ended.clone());
        // tonic reports the connector's failure as a `ConnectError`, which proves that a request was not sent.
        let once = tower::service_fn(move |_: Uri| {
            ended.store(io.is_none(), Relaxed);
            ready(io.take().ok_or("the connection was closed"))
        });
        let endpoint =
            net.with_keepalive(endpoint(address)?).initial_connection_window_size(CONNECTION_WINDOW_BYTES);
        let channel = endpoint.connect_with_connector(once).await;
        Ok(Connection {
            channel: channel.map_err(|error| not_connected(address, root_cause(&error)))?,
            pipeline: Arc::new(Pipeline::new(address.to_owned(), received_bytes)),
            address: address.to_owned(),
            opened: Instant::now(),
            has_ended,
            receiving,
            probe: Mutex::default(),
        })
    }

    /// When a part of a large response last arrived.
    pub fn receiving(&self) -> Option<Instant> {
        *self.receiving.lock()
    }

    /// Whether `error` only says that the connection had closed before the call, as idle ones do.
    pub fn had_closed_before(&self, error: &Error) -> bool {
        self.has_ended.load(Relaxed) && matches!(error, Error::Connection { maybe_committed: false, .. })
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
            let request = request_with(token, None, v1::MembersRequest {});
            let probe = async move { service.members(request).await.map(Response::into_inner) };
            probe.boxed().shared()
        });
        *latest = probe.downgrade();
        probe
    }
}

/// The error for an address at which no request was sent.
pub(crate) fn not_connected(address: &str, why: impl ToString) -> Error {
    Error::Connection { endpoint: address.to_owned(), why: why.to_string(), maybe_committed: false }
}

/// Returns an endpoint as `host:port` or `srv:NAME`, however it was written.
///
/// # Errors
/// `Invalid` if it is not an address, or its scheme contradicts `has_tls`.
pub(super) fn plain_address(endpoint: &str, has_tls: bool) -> Result<String, Error> {
    if let Some(name) = srv_name(endpoint) {
        check_srv_name(name).map_err(Error::Invalid)?;
        return Ok(endpoint.to_owned());
    }

    let address = Address::parse(endpoint).map_err(Error::Invalid)?;
    address.check_scheme(has_tls, "a CA, with --tls-ca or ClientBuilder::tls").map_err(Error::Invalid)?;
    Ok(address.to_string())
}

fn endpoint(address: &str) -> Result<Endpoint, Error> {
    let address = Address::parse(address).map_err(Error::Invalid)?;
    Endpoint::from_shared(format!("http://{address}"))
        .map_err(|_| Error::Invalid(format!("{address} is not an address of the form host:port")))
}
