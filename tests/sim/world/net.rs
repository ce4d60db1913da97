//! Adapts turmoil's network to the `Net` interface that the node and the client use.

use std::{cell::Cell, future::Future, io, pin::Pin, sync::Arc, time::Duration};

use futures::stream;
use quorate_common::env::{BoxIo, Listener, Net};
use turmoil::net::TcpStream;

use super::bandwidth::{Bandwidth, Paced};

thread_local! {
    static SWAPPED: Cell<Option<(u64, u64)>> = const { Cell::new(None) };
    static KEEPALIVE: Cell<Option<Duration>> = const { Cell::new(None) };
}

/// Replaces the short keepalive interval of the simulated network.
pub fn set_keepalive(interval: Option<Duration>) {
    KEEPALIVE.set(interval);
}

/// Makes the names of two members lead to each other's hosts, as when they have exchanged their addresses and the name
/// server lags. `None` corrects the names.
pub fn swap_names(members: Option<(u64, u64)>) {
    SWAPPED.set(members);
}

/// The simulated network. Addresses use the host names of members and clients. A member listens on
/// all addresses of its host.
#[derive(Clone, Default)]
pub struct SimNet {
    /// Limits what the connections of this network receive.
    bandwidth: Option<Arc<Bandwidth>>,
    /// Replaces the keepalive interval that all other hosts use.
    keepalive: Option<Duration>,
}

impl SimNet {
    /// Creates one host's network, which receives at most `bytes_per_second` from each other host.
    pub fn limited_to(bytes_per_second: Option<u64>) -> SimNet {
        SimNet { bandwidth: bytes_per_second.map(Bandwidth::new), keepalive: None }
    }

    /// Creates the network of a client that never pings, like stock gRPC. It keeps its connection to a paused member.
    pub fn without_pings() -> SimNet {
        SimNet { bandwidth: None, keepalive: Some(Duration::from_secs(3600)) }
    }

    fn wrap(&self, stream: TcpStream) -> BoxIo {
        match &self.bandwidth {
            Some(bandwidth) => BoxIo::new(Paced::new(stream, bandwidth.clone())),
            None => BoxIo::new(stream),
        }
    }
}

type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

impl Net for SimNet {
    fn resolve(&self, addr: String) -> BoxFuture<io::Result<Vec<String>>> {
        let moved = |from, to| addr.strip_prefix(&format!("n{from}:")).map(|port| format!("n{to}:{port}"));
        let addr = SWAPPED.get().and_then(|(a, b)| moved(a, b).or(moved(b, a))).unwrap_or(addr);
        Box::pin(async { Ok(vec![addr]) })
    }

    fn dial(&self, addr: String) -> BoxFuture<io::Result<BoxIo>> {
        let net = self.clone();
        Box::pin(async move { TcpStream::connect(addr).await.map(|stream| net.wrap(stream)) })
    }

    fn listen(&self, addr: String) -> BoxFuture<io::Result<Listener>> {
        let net = self.clone();
        Box::pin(async move {
            let port = addr.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
            let port = port.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, addr))?;
            let listener = turmoil::net::TcpListener::bind(("0.0.0.0", port)).await?;
            let addr = listener.local_addr()?;
            let incoming = stream::unfold((listener, net), |(listener, net)| async move {
                let accepted = listener.accept().await.map(|(stream, _)| net.wrap(stream));
                Some((accepted, (listener, net)))
            });
            Ok(Listener { addr, incoming: Box::pin(incoming) })
        })
    }

    /// turmoil does not retransmit. A connection with a lost segment hangs until a keep-alive
    /// detects it. The interval is just above the longest lasting round trip.
    fn keepalive(&self) -> Duration {
        self.keepalive.or(KEEPALIVE.get()).unwrap_or(Duration::from_millis(400))
    }
}
