//! The files and ports of a member, which a forked child must not hold.
//!
//! A child inherits every descriptor. If its parent then crashes, the child would keep the data directory locked and the
//! ports in use, and the member could not start again.

use std::{
    io,
    net::TcpStream,
    os::{fd::BorrowedFd, unix::net::UnixStream},
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering::SeqCst},
};

use quorate::{Config, node::WORKERS_SOCKET};
use quorate_client::input::Address;
use quorate_platform::{descriptors::let_go_after_fork, path_of_open_file};

/// What a member opens in its data directory. Other files there may be the program's.
const OWN_FILES: [&str; 4] = ["LOCK", "log", "state", "snapshots"];

/// It has no mutex, because a fork could leave one locked.
pub struct Footprint {
    pub config: Config,
    ports: Vec<u16>,
    is_in_use: AtomicBool,
}

impl Footprint {
    /// `config` must have absolute paths.
    pub fn new(config: &Config) -> Footprint {
        let advertised = config.advertised();
        let listeners = [
            if config.listen_peer.is_empty() { &advertised.peer } else { &config.listen_peer },
            if config.listen_client.is_empty() { &advertised.client } else { &config.listen_client },
            &config.listen_probes,
        ];
        let port_of = |address: &String| Some(Address::parse_listener(address).ok()?.port());
        let ports = listeners.into_iter().filter_map(port_of).filter(|port| *port != 0).collect();
        Footprint { config: config.clone(), ports, is_in_use: true.into() }
    }

    /// Notes that the member has stopped. The program may use its ports from now on.
    pub fn clear(&self) {
        self.is_in_use.store(false, SeqCst);
    }

    /// In a forked child, lets go of the member's descriptors.
    pub fn let_go(&self) -> io::Result<()> {
        let (true, Ok(data_dir)) = (self.is_in_use.swap(false, SeqCst), self.config.data_dir.canonicalize())
        else {
            return Ok(());
        };
        let_go_after_fork(|open| {
            is_own_file(open, &data_dir) || self.is_own_socket(open) || is_workers_socket(open)
        })
    }

    /// Whether this is a listener of the member, or a connection that it has accepted.
    fn is_own_socket(&self, open: BorrowedFd<'_>) -> bool {
        let address = open.try_clone_to_owned().and_then(|copy| TcpStream::from(copy).local_addr());
        address.is_ok_and(|address| self.ports.contains(&address.port()))
    }
}

/// The directory itself counts, because the workers that share a member lock it.
fn is_own_file(open: BorrowedFd<'_>, data_dir: &Path) -> bool {
    let is_own =
        |path: PathBuf| path == data_dir || OWN_FILES.iter().any(|own| path.starts_with(data_dir.join(own)));
    path_of_open_file(open).is_ok_and(is_own)
}

fn is_workers_socket(open: BorrowedFd<'_>) -> bool {
    let address = open.try_clone_to_owned().and_then(|copy| UnixStream::from(copy).local_addr());
    address.is_ok_and(|address| address.as_pathname().is_some_and(|path| path.ends_with(WORKERS_SOCKET)))
}
