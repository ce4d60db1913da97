//! Binds ports. The client port is bound before the member starts, and opened once the member has recovered.

use std::{
    io,
    net::{SocketAddr, ToSocketAddrs},
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use futures::{Stream, StreamExt};
use quorate_common::env::{BACKLOG, bind_any};
use quorate_config::{Config, explain_listening};
use quorate_platform::ListenGuard;
use quorate_types::input::Address;
use tokio::net::{TcpListener, TcpSocket, TcpStream, lookup_host};
use tonic::transport::server::TcpIncoming;

use super::ServerError;

/// The kernel probes a connection that has been idle for this long. HTTP/1.1 has no pings, so a NAT would otherwise
/// forget a quiet watch, and the watch of a dead host would stay open.
const TCP_KEEPALIVE: Duration = Duration::from_secs(30);

const PROBES_FIELD: &str = "listen_probes";

/// A bound port that still refuses connections.
#[derive(Debug)]
pub(super) struct BoundPort {
    socket: TcpSocket,
    address: ListenAddress,
}

/// A listen address and the configuration field that sets it, for error messages.
#[derive(Debug)]
struct ListenAddress {
    field: String,
    address: String,
}

impl ListenAddress {
    fn error(&self, why: io::Error) -> ServerError {
        let setting = if self.field.starts_with("listen_") { &self.field } else { "listen_client" };
        let why = explain_listening(why, setting);
        ServerError::Listen { field: self.field.clone(), address: self.address.clone(), why }
    }
}

/// Binds the client port. Returns `None` if the configuration has no client address.
///
/// # Errors
/// Returns `Listen`, which names the address and the field.
pub(super) async fn bind(config: &Config) -> Result<Option<BoundPort>, ServerError> {
    let Some(address) = listen_address(config) else { return Ok(None) };
    let socket = lookup_host(&address.address).await.and_then(bind_any).map_err(|why| address.error(why))?;
    Ok(Some(BoundPort { socket, address }))
}

/// Opens the port for probes. Returns `None` if there is none. Blocks if its host is a name.
///
/// # Errors
/// Returns `Listen`, which names the address and the field.
pub(super) fn open_for_probes(config: &Config) -> Result<Option<Listener>, ServerError> {
    // A valid configuration has either an address here, or nothing.
    let Ok(parsed) = Address::parse_listener(&config.listen_probes) else { return Ok(None) };
    let address = ListenAddress { field: PROBES_FIELD.to_owned(), address: parsed.to_string() };
    let socket = address.address.to_socket_addrs().and_then(bind_any).map_err(|why| address.error(why))?;
    BoundPort { socket, address }.listen().map(Some)
}

/// Returns who connects to the address in a configuration field.
pub(super) fn callers(field: &str) -> &'static str {
    if field == PROBES_FIELD { "probes" } else { "clients" }
}

fn listen_address(config: &Config) -> Option<ListenAddress> {
    let (field, address) = if config.listen_client.is_empty() {
        let founds = config.advertise_client.is_empty();
        let field = if founds { format!("members.{}.client", config.id) } else { "advertise_client".into() };
        (field, config.advertised().client)
    } else {
        ("listen_client".into(), config.listen_client.clone())
    };
    (!address.is_empty()).then_some(ListenAddress { field, address })
}

impl BoundPort {
    /// Starts listening.
    pub fn listen(self) -> Result<Listener, ServerError> {
        self.socket.listen(BACKLOG).and_then(Listener::guarded).map_err(|why| self.address.error(why))
    }
}

/// An open port.
pub(super) struct Listener {
    /// The bound address. It includes the actual port if port 0 was configured.
    pub address: SocketAddr,
    incoming: TcpIncoming,
    /// `None` for a listener of the program, which may share it with other processes on purpose.
    _guard: Option<ListenGuard>,
}

impl Listener {
    pub fn new(listener: TcpListener) -> io::Result<Listener> {
        let address = listener.local_addr()?;
        let incoming =
            TcpIncoming::from(listener).with_nodelay(Some(true)).with_keepalive(Some(TCP_KEEPALIVE));
        Ok(Listener { address, incoming, _guard: None })
    }

    fn guarded(listener: TcpListener) -> io::Result<Listener> {
        let guard = ListenGuard::new(&listener)?;
        Ok(Listener { _guard: Some(guard), ..Listener::new(listener)? })
    }
}

impl Stream for Listener {
    type Item = io::Result<TcpStream>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.incoming.poll_next_unpin(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(listen_client: String) -> Config {
        Config { listen_client, ..Config::default() }
    }

    #[tokio::test]
    async fn an_accepted_connection_has_tcp_keep_alive() {
        let mut listener =
            Listener::new(TcpListener::bind("127.0.0.1:0").await.expect("a port")).expect("open");
        let _client = TcpStream::connect(listener.address).await.expect("a connection");
        let accepted = listener.next().await.expect("a connection").expect("no error");

        assert_eq!(socket2::SockRef::from(&accepted).keepalive().ok(), Some(true));
    }

    #[tokio::test]
    async fn the_error_names_an_occupied_port_and_its_field() {
        let occupied = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = occupied.local_addr().expect("its address").to_string();
        let error = bind(&config(address.clone())).await.expect_err("the port is in use").to_string();
        let start = format!("cannot listen for clients on {address} (listen_client): ");
        assert!(error.starts_with(&start) && error.contains("in use"), "{error}");
    }

    #[tokio::test]
    async fn an_invalid_address_is_an_error_and_an_empty_one_disables_the_listener() {
        let error = bind(&config("nonsense".into())).await.expect_err("no address").to_string();
        assert!(error.contains("nonsense (listen_client)"), "{error}");
        assert!(bind(&Config::default()).await.expect("no address is fine").is_none());
    }

    #[tokio::test]
    async fn a_bound_port_refuses_connections_until_it_is_opened() {
        let bound = bind(&config("127.0.0.1:0".into())).await.expect("a port").expect("a socket");
        let address = bound.socket.local_addr().expect("its address");
        let refused = TcpStream::connect(address).await.expect_err("not open yet");
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
        let opened = bound.listen().expect("opened");
        assert_eq!(opened.address, address);
        TcpStream::connect(address).await.expect("open now");
    }
}
