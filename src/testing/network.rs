//! The network between the members of a test cluster: TCP, with a cable for each member that a test can unplug.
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
pub(super) struct Cable {
    /// Cancelled while the cable is unplugged. Connections keep the token that they began with.
    unplugged: Mutex<CancellationToken>,
}

impl Cable {
    pub fn unplug(&self) {
        self.unplugged.lock().cancel();
    }

    pub fn plug_in(&self) {
        let mut unplugged = self.unplugged.lock();
        if unplugged.is_cancelled() {
            *unplugged = CancellationToken::new();
        }
    }
}

/// The network as one member sees it.
pub(super) struct MemberNet {
    pub peer_port: Port,
    pub own: Arc<Cable>,
    /// The cables of all members, by their peer addresses.
    pub all: BTreeMap<String, Arc<Cable>>,
}

impl Net for MemberNet {
    fn dial(&self, addr: String) -> BoxFuture<'static, io::Result<BoxIo>> {
        let cables = [&self.own].into_iter().chain(self.all.get(&addr));
        let unplugged: Vec<_> = cables.map(|cable| cable.unplugged.lock().clone()).collect();
        Box::pin(async move {
            if unplugged.iter().any(CancellationToken::is_cancelled) {
                return Err(isolated());
            }
            Ok(BoxIo::new(Connection::new(Tcp.dial(addr).await?, unplugged)))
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

/// A connection that breaks when one of its cables is unplugged.
struct Connection {
    io: BoxIo,
    unplugged: Vec<CancellationToken>,
    /// Wakes the reader when the connection breaks.
    broken: BoxFuture<'static, ()>,
}

impl Connection {
    fn new(io: BoxIo, unplugged: Vec<CancellationToken>) -> Connection {
        let each = unplugged.iter().map(|token| Box::pin(token.clone().cancelled_owned()));
        Connection { io, broken: select_all(each).map(drop).boxed(), unplugged }
    }

    fn intact(&mut self) -> io::Result<Pin<&mut BoxIo>> {
        match self.unplugged.iter().any(CancellationToken::is_cancelled) {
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
