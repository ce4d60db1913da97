//! Tells systemd when the member is ready, and why it is not, with the protocol of sd_notify(3).
//!
//! The crate `sd-notify` is not used, because it cannot reach an abstract socket, and its send can block.

use std::{
    env,
    ffi::OsStr,
    future::pending,
    io,
    os::unix::net::{SocketAddr, UnixDatagram},
    time::Duration,
};

use quorate_node::Node;
use tokio::{
    sync::{oneshot, watch},
    time::{sleep, timeout},
};

/// The delay before a message is sent again if systemd's queue was full.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// How often the status line is brought up to date.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);

/// A longer status line is cut, because systemd ignores a message of more than 4 KiB.
const STATUS_BYTES_MAX: usize = 2048;

/// Reports the `activity` of the start until `started` delivers the member, and then the member's state.
pub async fn report(activity: watch::Receiver<String>, started: oneshot::Receiver<Node>) -> ! {
    if let Some(socket) = env::var_os("NOTIFY_SOCKET").filter(|socket| !socket.is_empty())
        && let Err(error) = report_to(&socket, activity, started).await
    {
        tracing::warn!(socket = %socket.display(), %error, "cannot tell systemd when the member is ready");
    }
    pending().await
}

async fn report_to(
    socket: &OsStr,
    activity: watch::Receiver<String>,
    mut started: oneshot::Receiver<Node>,
) -> io::Result<()> {
    let address = match socket.as_encoded_bytes() {
        [b'@', name @ ..] => quorate_platform::abstract_socket(name)?,
        _ => SocketAddr::from_pathname(socket)?,
    };
    let mut line = StatusLine { address, shown: String::new() };

    line.show("waiting for its peers, or recovering its data").await?;
    let node = loop {
        match timeout(STATUS_INTERVAL, &mut started).await {
            Ok(Ok(node)) => break node,
            Ok(Err(_)) => return Ok(()),
            Err(_) => {
                let activity = activity.borrow().clone();
                line.show(&activity).await?;
            }
        }
    };

    let mut readiness = node.readiness();
    while !*readiness.borrow_and_update() {
        line.show(&state_of(&node)).await?;
        let _ = timeout(STATUS_INTERVAL, readiness.changed()).await;
    }
    line.send_after("READY=1\n", &state_of(&node)).await?;

    loop {
        let _ = timeout(STATUS_INTERVAL, readiness.changed()).await;
        line.show(&state_of(&node)).await?;
    }
}

fn state_of(node: &Node) -> String {
    node.why_unready().unwrap_or_else(|| "running".to_owned())
}

/// The line that `systemctl status` shows.
struct StatusLine {
    address: SocketAddr,
    shown: String,
}

impl StatusLine {
    /// Sends the text if it says something new.
    async fn show(&mut self, text: &str) -> io::Result<()> {
        if text.is_empty() || text == self.shown {
            return Ok(());
        }
        self.send_after("", text).await
    }

    /// Sends the text in one message with other `assignments`.
    async fn send_after(&mut self, assignments: &str, text: &str) -> io::Result<()> {
        text.clone_into(&mut self.shown);

        // The text can quote a peer, and a line break would begin another assignment.
        let (kept, cut) = text.split_at(text.floor_char_boundary(STATUS_BYTES_MAX));
        let kept = kept.replace(char::is_control, " ");
        let ellipsis = if cut.is_empty() { "" } else { "…" };
        send(&self.address, &format!("{assignments}STATUS={kept}{ellipsis}\n")).await
    }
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
