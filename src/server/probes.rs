//! The port for probes and metrics. It has no TLS, because the kubelet presents no certificate.

use std::net::SocketAddr;

use quorate_api::ProbePages;
use quorate_config::Config;
use quorate_transport::{Connections, Limits};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{ServerError, listen};

/// The maximum number of connections. They use the descriptors that the member reserves for itself, so clients
/// cannot crowd out a probe.
const CONNECTIONS_MAX: usize = 64;

/// The memory for requests and unsent pages. Beyond it, only `/livez` is answered.
const BYTES_MAX: usize = 16 << 20;

/// The maximum number of concurrent requests on an HTTP/2 connection.
const CALLS_PER_CONNECTION_MAX: u32 = 8;

/// An open port for probes. Dropping it closes the port soon.
pub(super) struct ProbePort {
    pub address: SocketAddr,
    pub pages: ProbePages,
    serving: AbortOnDropHandle<()>,
}

impl ProbePort {
    /// Starts to serve on `listen_probes`. Returns `None` if that is not set.
    pub fn open(config: &Config) -> Result<Option<ProbePort>, ServerError> {
        let Some(listener) = listen::open_for_probes(config)? else { return Ok(None) };
        let limits = Limits {
            connections_max: CONNECTIONS_MAX,
            bytes_name: "the memory for probes",
            bytes_max: BYTES_MAX,
        };
        let settings = super::clients::plain_settings(CALLS_PER_CONNECTION_MAX);
        let (address, pages, never) = (listener.address, ProbePages::default(), CancellationToken::new());
        let serving =
            quorate_transport::serve(Connections::new(&limits), settings, pages.clone(), listener, never);
        tracing::info!(%address, "serving probes and metrics");
        Ok(Some(ProbePort { address, pages, serving: AbortOnDropHandle::new(tokio::spawn(serving)) }))
    }

    /// Closes the port and its connections, and waits until the address is free.
    pub async fn close(self) {
        self.serving.abort();
        // The error says that the task was aborted.
        let _ = self.serving.await;
    }
}
