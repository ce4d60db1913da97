//! Opens the connections to one member. After a failure, it begins with another address of the member's name.
//!
//! Only the name decides who is dialled. The source of a member's calls may be a copy of its machine.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use futures::future::BoxFuture;
use hyper::rt::Executor;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tonic::transport::{Channel, Endpoint, Uri};

use super::{BoxIo, CONNECT_TIMEOUT, Net, connect_within, handshake, resolve_within};
use crate::self_wakes::absorb_self_wakes;

/// Connects to one `host:port`.
pub struct Dialer {
    net: Arc<dyn Net>,
    uri: Uri,
    target: String,
    /// Selects the address with which the next attempt begins.
    first: AtomicUsize,
}

impl Dialer {
    /// # Errors
    /// Fails if `addr` does not have the form `host:port`.
    pub fn new(net: Arc<dyn Net>, addr: &str) -> Result<Arc<Dialer>, String> {
        let uri: Uri =
            format!("http://{addr}").parse().map_err(|e| format!("{addr:?} is not an address: {e}"))?;
        let target = uri.authority().ok_or_else(|| format!("{addr:?} is not an address"))?.to_string();
        Ok(Arc::new(Dialer { net, uri, target, first: AtomicUsize::new(0) }))
    }

    /// Creates a channel that connects on first use, and reconnects if the connection breaks.
    pub fn channel(self: Arc<Self>) -> Channel {
        let endpoint = self.net.with_keepalive(Endpoint::from(self.uri.clone()).keep_alive_while_idle(true));
        endpoint.executor(ChannelTasks).connect_with_connector_lazy(tower::service_fn(move |_: Uri| {
            let dialer = self.clone();
            async move { dialer.connect().await.map(TokioIo::new).inspect_err(|_| dialer.try_another()) }
        }))
    }

    /// Makes the next attempt begin with another address.
    pub fn try_another(&self) {
        self.first.fetch_add(1, Relaxed);
    }

    /// Opens a connection on which the other end has answered in HTTP/2.
    pub async fn connect(&self) -> io::Result<BoxIo> {
        let mut addrs = resolve_within(CONNECT_TIMEOUT, &*self.net, self.target.clone()).await?;
        let first = self.first.load(Relaxed) % addrs.len().max(1);
        addrs.rotate_left(first);
        let (_, io) = connect_within(CONNECT_TIMEOUT, self.net.dial_any(&addrs)).await?;
        connect_within(CONNECT_TIMEOUT, handshake::complete(io)).await
    }
}

/// Starts the tasks of a channel. Those that send a stream wake themselves for each message.
struct ChannelTasks;

impl Executor<BoxFuture<'static, ()>> for ChannelTasks {
    fn execute(&self, task: BoxFuture<'static, ()>) {
        TokioExecutor::new().execute(absorb_self_wakes(task));
    }
}
