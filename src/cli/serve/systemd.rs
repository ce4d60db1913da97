//! Tells systemd when the member is ready, with the protocol of sd_notify(3).
//!
//! The crate `sd-notify` is not used, because it cannot reach an abstract socket, and its send can block.

use std::{
    convert::Infallible,
    env,
    ffi::OsStr,
    future::pending,
    io,
    os::unix::net::{SocketAddr, UnixDatagram},
    time::Duration,
};

use tokio::{
    sync::{oneshot, watch},
    time::sleep,
};

/// The delay before a message is sent again if systemd's queue was full.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Reports the steps of the start. `started` delivers the member's readiness once it has recovered its data.
pub async fn report(started: oneshot::Receiver<watch::Receiver<bool>>) -> Infallible {
    if let Some(socket) = env::var_os("NOTIFY_SOCKET").filter(|socket| !socket.is_empty())
        && let Err(error) = report_to(&socket, started).await
    {
        tracing::warn!(socket = %socket.display(), %error, "cannot tell systemd when the member is ready");
    }
    pending().await
}

async fn report_to(socket: &OsStr, started: oneshot::Receiver<watch::Receiver<bool>>) -> io::Result<()> {
    let address = match socket.as_encoded_bytes() {
        [b'@', name @ ..] => quorate_platform::abstract_socket(name)?,
        _ => SocketAddr::from_pathname(socket)?,
    };
    send(&address, "STATUS=waiting for its peers, or recovering its data\n").await?;
    let Ok(mut readiness) = started.await else { return Ok(()) };
    send(&address, "STATUS=waiting for a quorum, or catching up\n").await?;
    if readiness.wait_for(|ready| *ready).await.is_ok() {
        send(&address, "READY=1\nSTATUS=running\n").await?;
    }
    Ok(())
}

async fn send(address: &SocketAddr, message: &str) -> io::Result<()> {
    let socket = UnixDatagram::unbound()?;
    socket.set_nonblocking(true)?;
    loop {
        match socket.send_to_addr(message.as_bytes(), address) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => sleep(RETRY_PAUSE).await,
            sent => return sent.map(drop),
        }
    }
}
