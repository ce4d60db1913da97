//! The network between the members of a test cluster: TCP, with a link for each member that a test can disconnect.
//!
//! Every connection between members is opened by one of them, so it is enough to break connections on the side
//! that dials.

use std::{
    collections::BTreeMap,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use futures::{
    FutureExt, StreamExt,
    future::{BoxFuture, select_all},
};
use parking_lot::Mutex;
use quorate_client::env::{BoxIo, Listener, Net, Tcp};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::CancellationToken;
use tonic::transport::server::TcpIncoming;

use super::port::Port;

/// Connects one member to the others.
#[derive(Default)]
pub(super) struct Link {
    /// Cancelled while the link is disconnected. Connections keep the token that they began with.
    disconnected: Mutex<CancellationToken>,
}

impl Link {
    pub fn disconnect(&self) {
        self.disconnected.lock().cancel();
    }

    pub fn reconnect(&self) {
        let mut disconnected = self.disconnected.lock();
        if disconnected.is_cancelled() {
            *disconnected = CancellationToken::new();
        }
    }
}

/// The network as one member sees it.
pub(super) struct MemberNet {
    pub peer_port: Port,
    pub own: Arc<Link>,
    /// The links of all members, by their peer addresses.
    pub all: BTreeMap<String, Arc<Link>>,
}

impl Net for MemberNet {
    fn dial(&self, addr: String) -> BoxFuture<'static, io::Result<BoxIo>> {
        let links = [&self.own].into_iter().chain(self.all.get(&addr));
        let disconnected: Vec<_> = links.map(|link| link.disconnected.lock().clone()).collect();
        Box::pin(async move {
            if disconnected.iter().any(CancellationToken::is_cancelled) {
                return Err(isolated());
            }
            Ok(BoxIo::new(Connection::new(Tcp.dial(addr).await?, disconnected)))
        })
    }

    fn listen(&self, _: String) -> BoxFuture<'static, io::Result<Listener>> {
        let listener = self.peer_port.listen().map(|listener| {
            let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
            Listener { addr: self.peer_port.address, incoming: incoming.map(|io| io.map(BoxIo::new)).boxed() }
        });
        Box::pin(async { listener })
    }
}

/// A connection that breaks when one of its links is disconnected.
struct Connection {
    io: BoxIo,
    disconnected: Vec<CancellationToken>,
    /// Wakes the reader when the connection breaks.
    broken: BoxFuture<'static, ()>,
}

impl Connection {
    fn new(io: BoxIo, disconnected: Vec<CancellationToken>) -> Connection {
        let each = disconnected.iter().map(|token| Box::pin(token.clone().cancelled_owned()));
        Connection { io, broken: select_all(each).map(drop).boxed(), disconnected }
    }

    fn intact(&mut self) -> io::Result<Pin<&mut BoxIo>> {
        match self.disconnected.iter().any(CancellationToken::is_cancelled) {
            true => Err(isolated()),
            false => Ok(Pin::new(&mut self.io)),
        }
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // This check comes first, because `broken` must not be polled again once it has resolved.
        self.intact()?;
        let _ = self.broken.poll_unpin(cx);
        self.intact()?.poll_read(cx, buf)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.intact()?.poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.intact()?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.intact()?.poll_shutdown(cx)
    }
}

fn isolated() -> io::Error {
    io::Error::new(io::ErrorKind::NetworkUnreachable, "the test has isolated a member")
}
