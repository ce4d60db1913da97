//! The network between the members of a test cluster: TCP, with a link for each pair of members that a test can cut.
//!
//! Every connection between members is opened by one of them, so it is enough to break connections on the side
//! that dials.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use futures::{FutureExt, StreamExt, future::BoxFuture};
use parking_lot::Mutex;
use quorate_common::env::{BoxIo, Listener, Net, Tcp};
use quorate_types::NodeId;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::CancellationToken;
use tonic::transport::server::TcpIncoming;

use super::port::Port;

/// The links between all members.
#[derive(Default)]
pub(super) struct Links {
    /// The group with which each isolated member was cut off. Members reach each other if their entries are equal.
    groups: BTreeMap<NodeId, BTreeSet<NodeId>>,
    /// The links that have been used since they were last cut. Cancelling a token breaks the link's connections.
    open: BTreeMap<(NodeId, NodeId), CancellationToken>,
}

impl Links {
    pub fn isolate(&mut self, group: &BTreeSet<NodeId>) {
        self.groups.extend(group.iter().map(|id| (*id, group.clone())));
        self.break_connections();
    }

    pub fn heal(&mut self, id: NodeId) {
        self.groups.remove(&id);
        self.break_connections();
    }

    fn break_connections(&mut self) {
        let is_cut = |(from, to): &(NodeId, NodeId)| self.groups.get(from) != self.groups.get(to);
        for (_, cut) in self.open.extract_if(.., |link, _| is_cut(link)) {
            cut.cancel();
        }
    }

    /// Returns a token that is cancelled when the link is cut, or `None` if it is cut already.
    fn connect(&mut self, from: NodeId, to: NodeId) -> Option<CancellationToken> {
        let is_open = self.groups.get(&from) == self.groups.get(&to);
        is_open.then(|| self.open.entry((from, to)).or_default().clone())
    }
}

/// The network as one member sees it.
pub(super) struct MemberNet {
    pub id: NodeId,
    pub peer_port: Port,
    /// The ids of all members, by their peer addresses.
    pub ids: BTreeMap<String, NodeId>,
    pub links: Arc<Mutex<Links>>,
}

impl Net for MemberNet {
    fn dial(&self, addr: String) -> BoxFuture<'static, io::Result<BoxIo>> {
        // A member that the test has added by itself is never isolated. The unused id 0 stands for it.
        let to = self.ids.get(&addr).copied().unwrap_or(0);
        let cut = self.links.lock().connect(self.id, to);
        Box::pin(async move {
            let cut = cut.ok_or_else(isolated)?;
            Ok(BoxIo::new(Connection::new(Tcp.dial(addr).await?, cut)))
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

/// A connection that breaks when its link is cut.
struct Connection {
    io: BoxIo,
    cut: CancellationToken,
    /// Wakes the reader when the connection breaks.
    broken: BoxFuture<'static, ()>,
}

impl Connection {
    fn new(io: BoxIo, cut: CancellationToken) -> Connection {
        Connection { io, broken: cut.clone().cancelled_owned().boxed(), cut }
    }

    fn intact(&mut self) -> io::Result<Pin<&mut BoxIo>> {
        if self.cut.is_cancelled() { Err(isolated()) } else { Ok(Pin::new(&mut self.io)) }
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
