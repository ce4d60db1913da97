//! A copy of a member's machine, which runs on a host of its own. The ledger does not count its disk, so a quorum that
//! relies on the copy is a violation.

use std::{
    fs,
    path::Path,
    sync::{Arc, OnceLock},
};

use quorate::{Config, Node};

use super::{Member, PEER_PORT};
use crate::world::disk::{SimDisk, SimStores};

/// The name of the copy's host.
pub const COPY: &str = "copy";

pub struct MemberCopy {
    original: Arc<Member>,
    disk: Arc<SimDisk>,
    config: Config,
    refusal: OnceLock<String>,
}

impl MemberCopy {
    /// Copies the data that the member has on its disk now, and its settings.
    pub fn of(original: &Arc<Member>) -> MemberCopy {
        let config = Config { data_dir: original.dir.with_extension(COPY), ..original.config() };
        copy_files(&original.dir, &config.data_dir);
        let disk = Arc::new(original.disk.copy(original.id));
        MemberCopy { original: original.clone(), disk, config, refusal: OnceLock::new() }
    }

    /// Makes the copy advertise the address of its own host, and not that of the original.
    pub fn with_own_address(mut self) -> MemberCopy {
        self.config.advertise_peer = format!("{COPY}:{PEER_PORT}");
        self
    }

    /// Why the copy has stopped, or has refused to start.
    pub fn refusal(&self) -> Option<&str> {
        self.refusal.get().map(String::as_str)
    }

    /// Runs the copy until it stops.
    pub async fn run(self: Arc<Self>) -> turmoil::Result {
        tokio::spawn(self.disk.clone().run());
        let stores = Arc::new(SimStores { disk: self.disk.clone(), watch: |log| log });
        let refusal = match Node::start_on(stores, self.original.env(), self.config.clone()).await {
            Ok(node) => node.failed().await,
            Err(error) => error.to_string(),
        };
        self.refusal.get_or_init(|| refusal);
        Ok(())
    }
}

pub fn copy_files(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a directory for the copy");
    for entry in fs::read_dir(from).expect("the member's directory").flatten() {
        let target = to.join(entry.file_name());
        match entry.path().is_dir() {
            true => copy_files(&entry.path(), &target),
            false => drop(fs::copy(entry.path(), target).expect("a copy of a file")),
        }
    }
}
