//! Adapts turmoil's network to the `Net` interface that the node and the client use.

use std::{future::Future, io, pin::Pin, time::Duration};

use futures::stream;
use quorate_client::env::{BoxIo, Listener, Net};

/// The simulated network. Addresses use the host names of members and clients. A member listens on
/// all addresses of its host.
pub struct SimNet;

type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

impl Net for SimNet {
    fn dial(&self, addr: String) -> BoxFuture<io::Result<BoxIo>> {
        Box::pin(async move { turmoil::net::TcpStream::connect(addr).await.map(BoxIo::new) })
    }

    fn listen(&self, addr: String) -> BoxFuture<io::Result<Listener>> {
        Box::pin(async move {
            let port = addr.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
            let port = port.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, addr))?;
            let listener = turmoil::net::TcpListener::bind(("0.0.0.0", port)).await?;
            let addr = listener.local_addr()?;
            let incoming = stream::unfold(listener, |listener| async move {
                let accepted = listener.accept().await.map(|(stream, _)| BoxIo::new(stream));
                Some((accepted, listener))
            });
            Ok(Listener { addr, incoming: Box::pin(incoming) })
        })
    }

    /// turmoil does not retransmit. A connection with a lost segment hangs until a keep-alive
    /// detects it.
    fn keepalive(&self) -> Duration {
        Duration::from_millis(300)
    }
}
