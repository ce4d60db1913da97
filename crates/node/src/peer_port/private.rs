//! Keeps the peer port of an embedded member without addresses closed while the member is alone, because loopback is open
//! to every user of the machine (docs/adr/0038-private-member.md).
//!
//! A new member of the same user can still join. It finds the port closed, and asks through a Unix socket that is named
//! after the address.

use std::{
    io,
    os::unix::net::{self, SocketAddr},
    sync::{Arc, Once},
    time::Duration,
};

use futures::{
    StreamExt,
    future::{BoxFuture, ready},
    stream,
};
use quorate_common::env::{BoxIo, Env, Incoming, Listener, Net, is_simulated};
use quorate_config::Config;
use quorate_telemetry::{debug, warn};
use rustix::process::geteuid;
use tokio::{
    net::{UnixListener, UnixStream},
    time::sleep,
};

use super::OpenPort;
use crate::listeners::{ANY_PORT, has_default_addresses, peer_listener};

/// The pause after a failure to accept.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Who can call a member that is alone in its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerAccess {
    /// Every process that reaches the peer port.
    Open,
    /// Only processes of the same user, and root.
    Private,
}

impl PeerAccess {
    /// Returns the access to a member that a program embeds. It is private unless the program has prepared for peers.
    pub fn of_embedded(config: &Config) -> PeerAccess {
        // This is how the Python package describes a member without addresses.
        let is_unreachable = config.listen_peer == ANY_PORT
            && config.members.len() == 1
            && config.advertised().peer == Config::standalone("").advertised().peer;

        if (has_default_addresses(config) || is_unreachable) && config.peer_tls().is_none() {
            PeerAccess::Private
        } else {
            PeerAccess::Open
        }
    }
}

/// Returns the connections of this user.
pub fn incoming(config: &Config) -> Incoming {
    let own_user = listen_for_own_user(&peer_listener(config));
    own_user.unwrap_or_else(|error| {
        debug!(%error, "no member can join this one before it is added");
        stream::pending().boxed()
    })
}

/// Returns the port of a private member, which is still closed.
pub fn closed_port(config: &Config) -> OpenPort {
    let address = peer_listener(config).parse().expect("a private member listens on an IP address");
    OpenPort { address, closer: None }
}

fn socket_of(address: &str) -> io::Result<SocketAddr> {
    quorate_platform::abstract_socket(format!("quorate-peer-{address}").as_bytes())
}

fn listen_for_own_user(address: &str) -> io::Result<Incoming> {
    if address == ANY_PORT {
        return Err(io::ErrorKind::AddrNotAvailable.into());
    }
    let listener = net::UnixListener::bind_addr(&socket_of(address)?)?;
    listener.set_nonblocking(true)?;

    let accepted = stream::unfold(UnixListener::from_std(listener)?, |listener| async move {
        loop {
            match listener.accept().await {
                Ok((stream, _)) => return Some((stream, listener)),
                Err(_) => sleep(RETRY_INTERVAL).await,
            }
        }
    });

    let warning = Once::new();
    let admitted = accepted.filter(move |stream| {
        let user = stream.peer_cred().ok().map(|caller| caller.uid());
        let is_admitted = user.is_some_and(|user| user == 0 || user == geteuid().as_raw());
        if !is_admitted {
            warning.call_once(|| {
                warn!(user, "refused a member of another user: set advertise_peer to admit it")
            });
        }
        ready(is_admitted)
    });
    Ok(admitted.map(|stream| Ok(BoxIo::new(stream))).boxed())
}

/// Returns the network for a request to join, which also reaches a private member.
pub fn net_for_joining(config: &Config, env: &Env) -> Arc<dyn Net> {
    // The socket must not be a way around TLS.
    if config.peer_tls().is_some() || is_simulated() { env.net() } else { Arc::new(WithSockets(env.net())) }
}

/// A network that tries the socket of an address whose port is closed.
struct WithSockets(Arc<dyn Net>);

impl Net for WithSockets {
    fn resolve(&self, addr: String) -> BoxFuture<'static, io::Result<Vec<String>>> {
        self.0.resolve(addr)
    }

    fn dial(&self, addr: String) -> BoxFuture<'static, io::Result<BoxIo>> {
        let dialling = self.0.dial(addr.clone());
        Box::pin(async move {
            // Any user can take the name of a socket, so it must not stand in for another machine.
            let is_local = addr.parse::<std::net::SocketAddr>().is_ok_and(|addr| addr.ip().is_loopback());
            match dialling.await {
                Err(closed) if is_local && closed.kind() == io::ErrorKind::ConnectionRefused => {
                    let Ok(socket) = socket_of(&addr) else { return Err(closed) };
                    UnixStream::connect_addr(&socket.into()).await.map(BoxIo::new).or(Err(closed))
                }
                dialled => dialled,
            }
        })
    }

    fn listen(&self, addr: String) -> BoxFuture<'static, io::Result<Listener>> {
        self.0.listen(addr)
    }

    fn keepalive(&self) -> Duration {
        self.0.keepalive()
    }
}
