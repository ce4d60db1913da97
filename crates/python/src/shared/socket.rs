//! The Unix socket on which a shared member serves its workers. Only the member's own user and root can use it.

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::PermissionsExt,
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use futures::{
    FutureExt, Stream,
    future::{BoxFuture, ready},
    stream,
};
use quorate::node::WORKERS_SOCKET;
use quorate_common::env::{BoxIo, Listener, Net};
use quorate_platform::Shortcut;
use rustix::process::geteuid;
use tokio::{
    net::{UnixListener, UnixStream},
    time::{Instant, sleep},
};

use super::directory::Directory;

/// The name under which a worker's client knows the socket, and which its errors show.
pub const ENDPOINT: &str = "shared-member:1";

/// The longest path that the address of a Unix socket can hold on all systems.
const PATH_BYTES_MAX: usize = 103;

/// During a takeover, a worker tries to connect this often, and for this long. The client's own pauses are much longer.
const DIAL_INTERVAL: Duration = Duration::from_millis(10);
const DIAL_TIME_MAX: Duration = Duration::from_millis(800);

#[derive(Clone)]
pub struct Socket {
    directory: Arc<Directory>,
}

impl Socket {
    pub fn new(directory: Arc<Directory>) -> Socket {
        Socket { directory }
    }

    /// Returns a path of the socket that fits into an address. It may lead through the returned shortcut.
    fn short_path(&self) -> io::Result<(PathBuf, Option<Shortcut>)> {
        let path = self.directory.path().join(WORKERS_SOCKET);
        if path.as_os_str().len() <= PATH_BYTES_MAX {
            return Ok((path, None));
        }
        let shortcut = Shortcut::to(self.directory.path())?;
        Ok((shortcut.path().join(WORKERS_SOCKET), Some(shortcut)))
    }

    /// Opens the socket, and returns the connections of this user and root. The caller must run the member.
    pub fn open(&self) -> io::Result<impl Stream<Item = io::Result<BoxIo>> + use<>> {
        self.remove();
        let (path, _shortcut) = self.short_path()?;
        let listener = UnixListener::bind(&path)?;
        fs::set_permissions(&path, Permissions::from_mode(0o600))?;
        Ok(stream::unfold(listener, |listener| async { Some((accept_own_user(&listener).await, listener)) }))
    }

    /// Removes the socket's file, unless the path now leads to another store. One that stays behind does no harm.
    pub fn remove(&self) {
        if self.directory.check_store().is_ok() {
            let _ = fs::remove_file(self.directory.path().join(WORKERS_SOCKET));
        }
    }

    async fn connect(self) -> io::Result<BoxIo> {
        self.directory.check_store().map_err(|replaced| io::Error::other(replaced.to_string()))?;

        let deadline = Instant::now() + DIAL_TIME_MAX;
        loop {
            let attempt = async {
                let (path, _shortcut) = self.short_path()?;
                UnixStream::connect(path).await
            };
            match attempt.await {
                Ok(stream) => return Ok(BoxIo::new(stream)),
                Err(error)
                    if !matches!(
                        error.kind(),
                        io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused
                    ) =>
                {
                    return Err(io::Error::new(
                        error.kind(),
                        format!("{}: {error}", self.directory.path().display()),
                    ));
                }
                Err(_) if Instant::now() < deadline => sleep(DIAL_INTERVAL).await,
                Err(_) => return Err(io::Error::other(self.explain_absence())),
            }
        }
    }

    fn explain_absence(&self) -> String {
        match self.directory.obstacle() {
            Some(obstacle) => self.directory.explain(obstacle).to_string(),
            None => "no worker runs the member yet".to_owned(),
        }
    }
}

/// Accepts the next connection from this user or from root. The socket file's mode is not enough, because the directory
/// may be shared with a group, and the mode is set after the bind.
async fn accept_own_user(listener: &UnixListener) -> io::Result<BoxIo> {
    loop {
        let (stream, _) = listener.accept().await?;
        if stream.peer_cred().is_ok_and(|peer| peer.uid() == 0 || peer.uid() == geteuid().as_raw()) {
            return Ok(BoxIo::new(stream));
        }
    }
}

impl Net for Socket {
    fn dial(&self, _: String) -> BoxFuture<'static, io::Result<BoxIo>> {
        self.clone().connect().boxed()
    }

    fn listen(&self, _: String) -> BoxFuture<'static, io::Result<Listener>> {
        ready(Err(io::ErrorKind::Unsupported.into())).boxed()
    }
}
