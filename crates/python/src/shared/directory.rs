//! What a worker knows about the data directory, and whether that allows it to run the member.

use std::{fs, io, os::unix::fs::MetadataExt, path::Path, sync::OnceLock, time::SystemTime};

use quorate::{ClusterId, Config, Error, NodeId, StartCause};
use quorate_node::{IDENTITY, PeerAccess};
use quorate_platform::foreign_owner;
use rustix::process::geteuid;
use serde::Deserialize;

use super::lock::Lock;
use crate::{error::CallError, member};

/// The member's own lock file, whose contents the member ignores.
const NOTE_FILE: &str = "LOCK";
const NOTE: &str = "The shared member has addresses.\n";

/// Why a worker may not run the member. Unless the store was replaced, it can still use the member as a guest.
#[derive(Clone, Copy, PartialEq)]
pub enum Obstacle {
    /// The path no longer leads to the store that this worker has used.
    Replaced,
    /// The data belongs to this other user.
    Owner(u32),
    /// This worker has no addresses, and the member has peers.
    Peers,
    /// This worker has no addresses, and the last one that ran the member had some.
    Addresses,
}

/// The fields of the identity file that a worker needs.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Identity {
    cluster_id: ClusterId,
    founders: Vec<NodeId>,
    memory: Memory,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Memory {
    /// The configured addresses at which the cluster has had a member.
    settled: Vec<String>,
}

/// Tells a directory from a copy at the same path.
#[derive(Clone, PartialEq)]
struct Inode {
    device: u64,
    number: u64,
    /// The number of a deleted directory is used again.
    created: Option<SystemTime>,
}

/// A worker's view of the data directory. It has no mutex, because a forked child reads it.
pub struct Directory {
    pub config: Config,
    /// The store that this worker uses, once its start has succeeded.
    store: OnceLock<(Inode, ClusterId)>,
    foreign_owner: OnceLock<u32>,
}

impl Directory {
    /// Creates the directory if it is missing. Of the users who do not own the data, it admits only root.
    pub fn open(config: Config) -> Result<Directory, CallError> {
        let directory = Directory { config, store: OnceLock::new(), foreign_owner: OnceLock::new() };
        fs::create_dir_all(directory.path()).map_err(|error| directory.blame("create", &error))?;

        if !geteuid().is_root()
            && let Some(owner) = directory.foreign_owner()
        {
            return Err(directory.explain(Obstacle::Owner(owner)));
        }
        Ok(directory)
    }

    /// A forked child keeps to its parent's store, but may have become another user.
    pub fn for_child(&self) -> Directory {
        Directory { config: self.config.clone(), store: self.store.clone(), foreign_owner: OnceLock::new() }
    }

    pub fn path(&self) -> &Path {
        &self.config.data_dir
    }

    /// Ties this worker to the store that the directory holds now.
    pub fn pin(&self) -> io::Result<()> {
        let store = (self.inode()?, self.identity()?.cluster_id);
        self.store.get_or_init(|| store);
        Ok(())
    }

    pub fn is_pinned(&self) -> bool {
        self.store.get().is_some()
    }

    /// Fails if the pinned store is gone. An error such as a lack of descriptors does not show that.
    pub fn check_store(&self) -> Result<(), CallError> {
        let Some((inode, cluster_id)) = self.store.get() else { return Ok(()) };
        let is_missing = |error: io::Error| error.kind() == io::ErrorKind::NotFound;

        let is_other_directory = self.inode().map_or_else(is_missing, |found| found != *inode);
        let is_other_data = match self.identity() {
            Ok(identity) => identity.cluster_id != *cluster_id,
            // A replica that was removed has no identity while its worker lets it join again.
            Err(error) => is_missing(error) && Lock::is_free(self.path()).unwrap_or(false),
        };
        if is_other_directory || is_other_data { Err(self.explain(Obstacle::Replaced)) } else { Ok(()) }
    }

    pub fn obstacle(&self) -> Option<Obstacle> {
        if self.check_store().is_err() {
            return Some(Obstacle::Replaced);
        }
        if let Some(owner) = self.foreign_owner() {
            return Some(Obstacle::Owner(owner));
        }
        if self.has_addresses() {
            return None;
        }

        // The member's own start reports an identity that cannot be read.
        let identity = self.identity().unwrap_or_default();
        if identity.founders.len() > 1 || identity.memory.settled.len() > 1 {
            return Some(Obstacle::Peers);
        }
        self.has_note().then_some(Obstacle::Addresses)
    }

    /// Whether this worker's settings open any port.
    pub fn has_addresses(&self) -> bool {
        PeerAccess::of_embedded(&self.config) == PeerAccess::Open || member::serves(&self.config)
    }

    /// Tells the other workers whether the member has addresses. A full disk must not keep the member from running.
    pub fn note_addresses(&self, has_addresses: bool) {
        if self.has_note() == has_addresses {
            return;
        }
        if let Err(error) = fs::write(self.path().join(NOTE_FILE), if has_addresses { NOTE } else { "" }) {
            tracing::warn!(%error, "cannot tell the other workers whether the member has addresses");
        }
    }

    pub fn is_empty(&self) -> bool {
        fs::read_dir(self.path()).is_ok_and(|mut entries| entries.next().is_none())
    }

    pub fn explain(&self, obstacle: Obstacle) -> CallError {
        let path = self.path().display();
        let (cause, why) = match obstacle {
            Obstacle::Owner(owner) => (
                StartCause::DataDir,
                format!(
                    "the data in {path} belongs to user {owner}, and only that user may run its member: start it with \
                     `sudo -u '#{owner}'`, or give the directory to user {} with `chown -R`",
                    geteuid().as_raw()
                ),
            ),
            Obstacle::Replaced => (
                StartCause::DataDir,
                format!("the data in {path} was deleted, moved or replaced: restart all workers"),
            ),
            Obstacle::Peers | Obstacle::Addresses => (
                StartCause::Settings,
                format!(
                    "no worker runs the member in {path}, and this process has no addresses for it: start the \
                     server, or pass the server's settings"
                ),
            ),
        };
        CallError::Start(cause, Error::Invalid(why))
    }

    pub fn blame(&self, action: &str, error: &io::Error) -> CallError {
        let why = format!("cannot {action} data directory {}: {error}", self.path().display());
        CallError::Start(StartCause::DataDir, Error::Invalid(why))
    }

    /// Remembers another owner, because confirming one writes to the directory.
    fn foreign_owner(&self) -> Option<u32> {
        let owner = self.foreign_owner.get().copied().or_else(|| foreign_owner(self.path(), IDENTITY))?;
        Some(*self.foreign_owner.get_or_init(|| owner))
    }

    /// Whether the last worker that ran the member had addresses.
    pub fn has_note(&self) -> bool {
        fs::metadata(self.path().join(NOTE_FILE)).is_ok_and(|file| file.len() > 0)
    }

    fn inode(&self) -> io::Result<Inode> {
        let found = fs::metadata(self.path())?;
        Ok(Inode { device: found.dev(), number: found.ino(), created: found.created().ok() })
    }

    fn identity(&self) -> io::Result<Identity> {
        toml::from_str(&fs::read_to_string(self.path().join(IDENTITY))?).map_err(io::Error::other)
    }
}
