//! Runs a member with its client listener, from start to graceful shutdown.
//!
//! On shutdown the health service reports `NOT_SERVING`, the listener stops accepting, and open
//! connections receive GOAWAY. The node hands over leadership and drains its requests. The remaining
//! connections are closed once they fall quiet, and at the latest after `shutdown_timeout`.
//!
//! Signals and exit codes are handled by the command line.

mod clients;
mod handle;
mod listen;
mod probes;
mod resources;
mod room;

use std::{future::Future, io, net::SocketAddr, pin::pin, sync::Arc};

use quorate_api::ProbePages;
use quorate_config::Config;
use quorate_node::{PeerAccess, StartError, StartLink, explain_tls};
use quorate_transport::Acceptor;
use quorate_types::{Error, StartCause};
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

use self::{
    clients::new_port,
    handle::{shut_down, wait_for_end},
    listen::{BoundPort, Listener},
    probes::ProbePort,
};
pub use self::{
    clients::{serve_clients, serve_trusted},
    handle::Server,
    resources::raise_descriptor_limit,
};
use crate::node::Node;

/// Why a member did not start, or why it stopped.
///
/// ```no_run
/// # async fn example(config: quorate::Config) -> Result<(), quorate::ServerError> {
/// use quorate::ServerError;
///
/// match quorate::serve(config, std::future::pending()).await {
///     Err(ServerError::Removed(why)) => println!("do not restart this member: {why}"),
///     result => result?,
/// }
/// # Ok(()) }
/// ```
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ServerError {
    /// The configuration is invalid. The error names the field.
    #[error("{0}")]
    Config(Error),
    /// Cannot listen on the address for clients or for probes: it is invalid, in use, or belongs to another
    /// machine.
    #[error("cannot listen for {} on {address} ({field}): {why}", listen::callers(field))]
    Listen {
        /// The configuration field that sets the address.
        field: String,
        /// The address.
        address: String,
        /// The operating system error.
        #[source]
        why: io::Error,
    },
    /// The member could not recover its data, bootstrap or join its cluster, or listen for peers.
    #[error("cannot start: {0}")]
    Start(Error),
    /// The client listener failed.
    #[error("cannot serve clients: {0}")]
    Serve(String),
    /// The member failed and was stopped. Acknowledged writes are in its data directory.
    #[error("the member failed: {0}")]
    Failed(String),
    /// The member was removed from its cluster, and cannot be started again.
    #[error("{0}")]
    Removed(String),
    /// The shutdown did not complete. The member recovers at its next start.
    #[error("the shutdown was not clean: {0}")]
    Shutdown(Error),
}

/// Lets a function that returns [`Error`] use `?` on [`Node::serve`]. A port that cannot be opened becomes [`Error::Start`], as
/// the port for peers does in [`Node::start`].
impl From<ServerError> for Error {
    fn from(failed: ServerError) -> Error {
        let message = failed.to_string();
        match failed {
            ServerError::Config(error) | ServerError::Start(error) | ServerError::Shutdown(error) => error,
            ServerError::Listen { why, .. } => StartCause::Address.because(message).with_origin(why).into(),
            ServerError::Serve(_) => Error::Stopped(message),
            ServerError::Failed(why) | ServerError::Removed(why) => Error::Stopped(why),
        }
    }
}

/// Runs a member until `shutdown` resolves or the member fails. A program that also wants to use the member
/// itself calls [`Node::start`] and [`Node::serve`] instead.
///
/// The client port is bound before the member starts, but refuses connections until the member has recovered.
/// A client whose connection is refused tries another member immediately, and knows that its request was not
/// sent. The port for probes ([`Config::listen_probes`]) answers from the beginning.
///
/// ```no_run
/// # async fn example() -> Result<(), quorate::ServerError> {
/// use quorate::Config;
///
/// let shutdown = async { tokio::signal::ctrl_c().await.expect("cannot listen for Ctrl-C") };
/// quorate::serve(Config::standalone("data"), shutdown).await?;
/// # Ok(()) }
/// ```
///
/// # Errors
/// Fails if the member does not start, fails while running, or does not shut down cleanly.
pub fn run(
    config: Config,
    shutdown: impl Future<Output = ()>,
) -> impl Future<Output = Result<(), ServerError>> {
    // The program may change its working directory before it polls the future.
    run_observed(config.with_absolute_paths(), shutdown, StartLink::default(), |_| ())
}

/// Like [`run`], but calls `on_start` once the member has started or failed to start.
pub async fn run_observed(
    config: Config,
    shutdown: impl Future<Output = ()>,
    link: StartLink,
    on_start: impl FnOnce(Result<&Node, &StartError>),
) -> Result<(), ServerError> {
    config.validate().map_err(ServerError::Config)?;
    let probes = ProbePort::open(&config)?;
    let pages = probes.as_ref().map(|probes| probes.pages.clone()).unwrap_or_default();
    let ended = run_member(config, pages, shutdown, link, on_start).await;
    if let Some(probes) = probes {
        probes.close().await;
    }
    ended
}

async fn run_member(
    config: Config,
    pages: ProbePages,
    shutdown: impl Future<Output = ()>,
    link: StartLink,
    on_start: impl FnOnce(Result<&Node, &StartError>),
) -> Result<(), ServerError> {
    let tls = acceptor(&config)?;
    let mut shutdown = pin!(shutdown);
    let bound = listen::bind(&config.clone().with_plain_addresses()).await?;
    // A server is meant to be reached, also at the default addresses.
    let starting = Node::start_cancellable(PeerAccess::Open, config.with_absolute_paths(), link);
    let started = tokio::select! {
        started = starting => started,
        () = &mut shutdown => return Ok(()),
    };
    on_start(started.as_ref());
    let node = started.map_err(|failed| ServerError::Start(failed.into()))?;

    let port = new_port(&node, tls);
    pages.report_on(&node.inner, port.clone());
    let served = match bound.map(BoundPort::listen).transpose() {
        Ok(Some(listener)) => {
            let server = Server::start(node.clone(), listener, port, None);
            let _announcing = announce(&node, Some(server.local_addr()));
            return server.run_until(shutdown).await;
        }
        Ok(None) => {
            let _announcing = announce(&node, None);
            wait_for_end(&node, shutdown).await
        }
        Err(error) => Err(error),
    };
    served.and(shut_down(&node).await)
}

impl Node {
    /// Starts to serve clients on the configured client address, with the configured TLS files. The port has
    /// everything that `quorate serve` offers: Quorate's API, etcd's API, the probes and `/metrics`. It also opens
    /// [`Config::listen_probes`], if that is set.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// let node = quorate::Node::start(quorate::Config::standalone("data")).await?;
    /// let server = node.serve().await?;
    /// node.put("greeting", "hello").await?; // `quorate get greeting` now prints it.
    /// server.shutdown().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`ServerError::Config`] if there is no client address, or a TLS file cannot be used.
    /// [`ServerError::Listen`] if the address cannot be bound. The member keeps running.
    pub async fn serve(&self) -> Result<Server, ServerError> {
        let tls = acceptor(self.config())?;
        let port = listen::bind(self.config()).await?.ok_or_else(|| {
            let why = "the member has no client address: set advertise_client, or call serve_on";
            ServerError::Config(Error::Invalid(why.into()))
        })?;
        self.start_server(port.listen()?, tls)
    }

    /// Like [`serve`](Self::serve), on a listener of the program. Clients learn each member's address from the
    /// cluster, so [`Config::advertise_client`] should lead to this listener.
    ///
    /// ```
    /// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let dir = tempfile::tempdir()?;
    /// # let config = quorate::Config { listen_peer: "127.0.0.1:0".into(), ..quorate::Config::standalone(dir.path()) };
    /// use quorate::{Client, Config, Node};
    ///
    /// let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    /// let address = listener.local_addr()?.to_string();
    /// let node = Node::start(Config { advertise_client: address.clone(), ..config }).await?;
    /// let server = node.serve_on(listener)?;
    /// node.ready().await?;
    /// node.put("greeting", "hello").await?;
    /// assert!(Client::connect([address])?.get("greeting").await?.kv.is_some());
    /// server.shutdown().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`ServerError::Config`] if a TLS file cannot be used. [`ServerError::Listen`] if the address for probes
    /// cannot be bound.
    ///
    /// # Panics
    /// Panics outside of a tokio runtime.
    pub fn serve_on(&self, listener: TcpListener) -> Result<Server, ServerError> {
        let tls = acceptor(self.config())?;
        let listener = Listener::new(listener).map_err(|error| ServerError::Serve(error.to_string()))?;
        self.start_server(listener, tls)
    }

    fn start_server(&self, listener: Listener, tls: Option<Arc<Acceptor>>) -> Result<Server, ServerError> {
        let (port, probes) = (new_port(self, tls), ProbePort::open(self.config())?);
        if let Some(probes) = &probes {
            probes.pages.report_on(&self.inner, port.clone());
        }

        self.inner.expect_clients();
        Ok(Server::start(self.clone(), listener, port, probes))
    }
}

/// Loads the TLS files of the client port, if there are any.
fn acceptor(config: &Config) -> Result<Option<Arc<Acceptor>>, ServerError> {
    let tls = config.client_tls().map(|files| Acceptor::for_clients(files).map(Arc::new)).transpose();
    tls.map_err(|why| {
        ServerError::Config(Error::Invalid(explain_tls(
            format!("TLS for clients: {why}"),
            config.client_tls(),
        )))
    })
}

/// Logs "started" immediately, and "ready" once the member is ready.
fn announce(node: &Node, clients: Option<SocketAddr>) -> AbortOnDropHandle<()> {
    let (member, mut ready) = (node.config().id, node.readiness());
    let node = node.inner.clone();
    let peers = move || node.bound_peer_address().map_or("closed".to_owned(), |address| address.to_string());
    tracing::info!(member, clients = clients.map(tracing::field::display), peers = peers(), "started");

    AbortOnDropHandle::new(tokio::spawn(async move {
        if ready.wait_for(|ready| *ready).await.is_ok() {
            tracing::info!(member, clients = clients.map(tracing::field::display), peers = peers(), "ready");
        }
    }))
}
