//! The Unix socket on which a shared member serves its workers. Only the member's own user can use it.

use std::{
    fs::{self, File, Permissions},
    io,
    os::{fd::AsRawFd, unix::fs::PermissionsExt},
    path::{Path, PathBuf},
    time::Duration,
};

use futures::{
    FutureExt, Stream,
    future::{BoxFuture, ready},
    stream,
};
use quorate::node::WORKERS_SOCKET;
use quorate_client::env::{BoxIo, Listener, Net};
use quorate_platform::descriptor_path;
use rustix::process::geteuid;
use tokio::{
    net::{UnixListener, UnixStream},
    time::{Instant, sleep},
};

/// The name under which a worker's client knows the socket, and which its errors show.
pub const ENDPOINT: &str = "shared-member:1";

/// The longest path that the address of a Unix socket can hold on all systems.
const PATH_BYTES_MAX: usize = 103;

/// During a takeover, a worker tries to connect this often, and for this long. The client's own pauses are much longer.
const DIAL_INTERVAL: Duration = Duration::from_millis(10);
const DIAL_TIME_MAX: Duration = Duration::from_millis(800);

#[derive(Clone)]
pub struct Socket {
    data_dir: PathBuf,
}

impl Socket {
    pub fn new(data_dir: &Path) -> Socket {
        Socket { data_dir: data_dir.to_owned() }
    }

    /// Returns a path of the socket that fits into an address. It may lead through the returned open directory.
    fn short_path(&self) -> io::Result<(PathBuf, Option<File>)> {
        let path = self.data_dir.join(WORKERS_SOCKET);
        if path.as_os_str().len() <= PATH_BYTES_MAX {
            return Ok((path, None));
        }
        let directory = File::open(&self.data_dir)?;
        Ok((descriptor_path(directory.as_raw_fd()).join(WORKERS_SOCKET), Some(directory)))
    }

    /// Opens the socket, and returns the connections of this user's processes. The caller must run the member.
    pub fn open(&self) -> io::Result<impl Stream<Item = io::Result<BoxIo>> + use<>> {
        self.remove();
        let (path, _directory) = self.short_path()?;
        let listener = UnixListener::bind(&path)?;
        fs::set_permissions(&path, Permissions::from_mode(0o600))?;
        Ok(stream::unfold(listener, |listener| async { Some((accept_own_user(&listener).await, listener)) }))
    }

    /// Removes the socket's file. One that stays behind does no harm.
    pub fn remove(&self) {
        let _ = fs::remove_file(self.data_dir.join(WORKERS_SOCKET));
    }

    async fn connect(self) -> io::Result<BoxIo> {
        let deadline = Instant::now() + DIAL_TIME_MAX;
        loop {
            let attempt = async {
                let (path, _directory) = self.short_path()?;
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
                        format!("{}: {error}", self.data_dir.display()),
                    ));
                }
                Err(_) if Instant::now() < deadline => sleep(DIAL_INTERVAL).await,
                Err(_) => return Err(io::Error::other("no worker runs the member yet")),
            }
        }
    }
}

/// The file's mode is not enough, because the directory may be shared with a group, and the mode is set after the bind.
async fn accept_own_user(listener: &UnixListener) -> io::Result<BoxIo> {
    loop {
        let (stream, _) = listener.accept().await?;
        if stream.peer_cred().is_ok_and(|peer| peer.uid() == geteuid().as_raw()) {
            return Ok(BoxIo::new(stream));
        }
    }
}

impl Net for Socket {
    /// Refuses the other members' client addresses. A worker has no credentials for them.
    fn dial(&self, address: String) -> BoxFuture<'static, io::Result<BoxIo>> {
        match address == ENDPOINT {
            true => self.clone().connect().boxed(),
            false => ready(Err(io::Error::other("a worker calls only its own member"))).boxed(),
        }
    }

    fn listen(&self, _: String) -> BoxFuture<'static, io::Result<Listener>> {
        ready(Err(io::ErrorKind::Unsupported.into())).boxed()
    }
}
