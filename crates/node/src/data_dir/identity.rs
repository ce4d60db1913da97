//! The data directory and its identity file, which records the cluster, the member and the storage formats.
//!
//! A process locks the directory while using it, so another member cannot open it. A voter that has lost its
//! directory must not come back under its old id, because it has forgotten votes and entries that the other
//! members rely on.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io,
    num::ParseIntError,
    ops,
    path::{Path, PathBuf},
    sync::Arc,
};

use quorate_common::env::Env;
use quorate_config::Config;
use quorate_identity::Memory;
use quorate_store::{
    atomic_file::{self, ignore_not_found},
    log,
};
use quorate_types::{ClusterId, Error, LogId, NodeId};
use serde::{Deserialize, Serialize};

use super::{
    contents::{DATA, IDENTITY, JOIN_KEY, RECOVERED, RESTORING, has_identity, refuse_foreign, remove_dir},
    error::DataError,
    lock::DirLock,
    permissions,
    settings::is_founder,
    stores::{FreeSpace, Stores},
};
use crate::{
    lifecycle::Failure,
    start_error::{StartCause, StartError},
};

/// The newest format of the data directory that this version reads. All formats have the same layout. A higher number
/// keeps out the versions that would overlook something.
const FORMAT: u32 = DIVERGED_FORMAT;
/// The format of a data directory whose state has differed from that of a majority.
const DIVERGED_FORMAT: u32 = 3;
/// The format of a data directory whose log format is above 2.
const UPGRADED_FORMAT: u32 = 2;
/// The format of a data directory until its cluster has reached [`FENCED_FORMAT`](quorate_raft::format::FENCED_FORMAT).
const FIRST_FORMAT: u32 = 1;
/// Why a member has stopped, and refuses to start.
pub const DIVERGED: &str = "its data differs from that of a majority: keep its data directory, which may hold the only copy of some writes, \
     and replace this member (docs/runbook.md#diverged-member)";

/// The contents of `identity.toml`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    format: u32,
    pub cluster_id: ClusterId,
    pub node_id: NodeId,
    pub log_store: log::Kind,
    /// Whether Raft has started here. From then on, an empty log means that the log was lost.
    pub initialized: bool,
    /// The longest time for which this member may have promised a leader not to vote for another candidate,
    /// in milliseconds. It is stored because an earlier run may have used longer timeouts.
    #[serde(default)]
    pub promise_ms: u64,
    /// An entry that this member has acknowledged and then lost. The member does not start until
    /// its log has the entry again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_entry: Option<LogId>,
    /// Whether the member was removed from its cluster. It never starts again.
    #[serde(default, skip_serializing_if = "ops::Not::not")]
    pub removed: bool,
    /// Whether the member's state has differed from that of a majority. It never starts again.
    #[serde(default, skip_serializing_if = "ops::Not::not")]
    diverged: bool,
    /// The log index of the last snapshot that this member has received, until all voters have confirmed its state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copied_at: Option<u64>,
    /// Whether this member founded its cluster alone and without data. It may have lost the data of another
    /// cluster.
    #[serde(default, skip_serializing_if = "ops::Not::not")]
    pub founded_alone: bool,
    /// Whether this member has yet to receive its cluster's data for the first time.
    #[serde(default, skip_serializing_if = "ops::Not::not")]
    pub awaits_data: bool,
    /// The ids of the founding members. Empty if they are not known.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub founders: BTreeSet<NodeId>,
    /// The addresses from the settings `members` and `join` that are known to have belonged to this cluster.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub addresses: BTreeSet<String>,
    /// The id and the `index_bytes_max` of the smallest voter, if that one has less than this member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub smallest_voter: Option<(NodeId, u64)>,
    /// Releases before 0.1.4 neither write this nor keep it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<Memory>,
}

/// The one field that `identity.toml` has in every format.
#[derive(Deserialize)]
struct Version {
    format: u32,
}

impl Identity {
    /// Creates the identity of a member that has not started Raft yet.
    pub fn new(config: &Config, cluster_id: ClusterId) -> Identity {
        let listed = config.members.values().map(|addr| &addr.peer);
        Identity {
            format: FIRST_FORMAT,
            cluster_id,
            node_id: config.id,
            log_store: config.log_store,
            initialized: false,
            promise_ms: config.promise().as_millis() as u64,
            lost_entry: None,
            removed: false,
            diverged: false,
            copied_at: None,
            founded_alone: false,
            awaits_data: !is_founder(config),
            founders: config.members.keys().copied().filter(|_| config.join.is_empty()).collect(),
            addresses: listed.chain(&config.join).cloned().collect(),
            smallest_voter: None,
            memory: None,
        }
    }

    pub fn memory(&self) -> Memory {
        self.memory.clone().unwrap_or_else(|| Memory::new(None, self.addresses.clone()))
    }

    /// Makes older versions refuse the data directory.
    pub fn fence(&mut self) {
        self.format = self.format.max(UPGRADED_FORMAT);
    }

    /// Makes every version refuse to serve from the data directory.
    pub fn mark_diverged(&mut self) {
        (self.diverged, self.format) = (true, self.format.max(DIVERGED_FORMAT));
    }

    fn check(&self, config: &Config, path: &Path) -> Result<(), StartError> {
        let refuse = |why: String| {
            Err(DataError::Unfit(format!("data directory {}: {why}", path.display())).explain(path))
        };
        if self.removed {
            return Err(Error::Removed(self.node_id).into());
        }
        if self.diverged {
            return refuse(DIVERGED.to_owned());
        }
        // A member that joined a cluster has no configured id.
        if self.node_id != config.id && config.id != 0 {
            return refuse(format!("it belongs to member {}, not to member {}", self.node_id, config.id));
        }
        if self.log_store != config.log_store {
            return refuse(format!("its log store is {}, not {}", self.log_store, config.log_store));
        }
        Ok(())
    }
}

/// A data directory. It is locked for this process until this value is dropped.
pub struct DataDir {
    path: PathBuf,
    stores: Arc<dyn Stores>,
    lock: DirLock,
}

impl DataDir {
    /// Creates the directory if it does not exist, locks it, and makes it private to its owner. If a crash has
    /// left its data half set aside, this completes the move.
    pub fn open(config: &Config, stores: Arc<dyn Stores>) -> Result<DataDir, StartError> {
        let path = config.data_dir.clone();
        super::settings::warn_about_unspecified_address(config);

        fs::create_dir_all(&path)
            .map_err(|error| DataError::file("create data directory", &path, error).explain(&path))?;
        refuse_foreign(&path).map_err(|error| error.explain(&path))?;
        let lock = DirLock::take(&path)?;
        permissions::make_private(&path);

        let dir = DataDir { path, stores, lock };
        dir.resume_setting_aside()?;
        Ok(dir)
    }

    pub fn lock(&self) -> &DirLock {
        &self.lock
    }

    pub fn join(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the identity. Returns `None` if no member has used the directory, and an error if it
    /// belongs to another member.
    pub fn identity(&self, config: &Config) -> Result<Option<Identity>, StartError> {
        let identity = self.stored_identity()?;
        identity.as_ref().map_or(Ok(()), |own| own.check(config, &self.path))?;
        Ok(identity)
    }

    /// Returns the kind of log to open. The default stands for either durable kind, so a restart need not repeat the setting.
    /// Any other mismatch, or an unreadable identity, is left to [`DataDir::identity`].
    pub fn log_store(&self, configured: log::Kind) -> log::Kind {
        let recorded = self.stored_identity().ok().flatten().map(|own| own.log_store);
        if configured == log::Kind::Wal && recorded == Some(log::Kind::Sled) {
            quorate_telemetry::info!("log_store is sled, because the data directory was created with it");
            return log::Kind::Sled;
        }
        configured
    }

    /// Reads the identity without checking which member it belongs to.
    pub fn stored_identity(&self) -> Result<Option<Identity>, StartError> {
        let path = self.join(IDENTITY);
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.refuse_data()?;
                return Ok(None);
            }
            Err(error) => return Err(self.cannot("read", &path, error)),
        };
        let damaged = |error: toml::de::Error| {
            StartCause::Other.because(format!("{} is damaged: {}", path.display(), error.message()))
        };
        // A newer version may have changed every other field.
        let Version { format } = toml::from_str(&text).map_err(damaged)?;
        if format > FORMAT {
            return Err(StartCause::Other.because(format!(
                "{} has format {format}, which was written by a newer version of Quorate: run that version \
                 (docs/upgrade.md)",
                path.display()
            )));
        }
        Ok(Some(toml::from_str(&text).map_err(damaged)?))
    }

    /// Whether a disaster recovery started replacing the data but did not finish.
    pub(super) fn is_recovering(&self) -> bool {
        has_identity(&self.join(RECOVERED)) && !has_identity(&self.path)
    }

    fn remove_data(&self) -> io::Result<()> {
        DATA.iter().try_for_each(|name| remove_dir(&self.join(name)))
    }

    /// Gives a member that has never run Raft an identity. Whatever it has stored under another one is removed.
    pub fn enrol(&self, identity: &Identity) -> Result<(), StartError> {
        let ids = |own: &Identity| (own.cluster_id, own.node_id);
        if self.stored_identity()?.is_some_and(|former| ids(&former) == ids(identity)) {
            return Ok(());
        }
        self.forget_enrolment()?;
        self.save_identity(identity)
    }

    /// Empties the directory of a member that has never run Raft. The identity goes last, because data without one
    /// counts as damage.
    pub fn forget_enrolment(&self) -> Result<(), StartError> {
        self.remove_data()
            .and_then(|()| ignore_not_found(fs::remove_file(self.join(IDENTITY))))
            .map_err(|error| self.cannot("remove old data from", &self.path, error))
    }

    /// Removes what an interrupted restore has left.
    pub fn undo_restore(&self) -> io::Result<()> {
        if self.is_restoring() { self.abandon_restore() } else { Ok(()) }
    }

    /// Marks the data that is written from now on as incomplete, until the identity is saved.
    pub fn begin_restore(&self) -> io::Result<()> {
        File::create(self.join(RESTORING))?;
        File::open(&self.path)?.sync_all()
    }

    /// Removes the data and the mark of a restore that has failed.
    pub fn abandon_restore(&self) -> io::Result<()> {
        ignore_not_found(fs::remove_file(self.join(IDENTITY)))?;
        self.remove_data()?;
        ignore_not_found(fs::remove_file(self.join(RESTORING)))
    }

    fn is_restoring(&self) -> bool {
        self.join(RESTORING).exists() && !has_identity(&self.path)
    }

    /// Fails if the directory has data but no identity file, which means that the file was lost.
    fn refuse_data(&self) -> Result<(), StartError> {
        if self.is_restoring() {
            return Err(StartCause::Other.because(format!(
                "the restore into data directory {} was interrupted: run `quorate restore` again, or \
                 `quorate set-aside`",
                self.path.display()
            )));
        }
        if self.is_recovering() {
            return Err(StartCause::Other.because(format!(
                "the recovery of data directory {} was interrupted: run `quorate recover` again",
                self.path.display()
            )));
        }
        match DATA.iter().find(|name| self.join(name).exists()) {
            None => Ok(()),
            Some(name) => Err(StartCause::Other.because(format!(
                "data directory {} contains {name}/ but no {IDENTITY}: restore the file, or replace this member. A \
                 replica with `peers` needs only `quorate set-aside` (docs/runbook.md, \"Wiped voter\")",
                self.path.display()
            ))),
        }
    }

    /// Whether this member has asked to join a cluster, and has not started Raft since.
    pub fn is_joining(&self) -> bool {
        self.join(JOIN_KEY).exists()
    }

    /// Returns the key that identifies this member while it joins. The first call creates it.
    pub fn join_key(&self, env: &Env) -> Result<u64, StartError> {
        let path = self.join(JOIN_KEY);
        let fail = |error| self.cannot("use", &path, error);
        match fs::read_to_string(&path) {
            Ok(text) => {
                return text.trim().parse().map_err(|error: ParseIntError| fail(io::Error::other(error)));
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(fail(error)),
        }
        let key = env.random().max(1);
        atomic_file::write(&path, key.to_string().as_bytes()).map_err(fail)?;
        Ok(key)
    }

    /// Writes the identity durably.
    pub fn save_identity(&self, identity: &Identity) -> Result<(), StartError> {
        let path = self.join(IDENTITY);
        let text = toml::to_string(identity)
            .map_err(|e| StartCause::Other.because(format!("cannot encode {IDENTITY}: {e}")))?;
        atomic_file::write(&path, text.as_bytes()).map_err(|error| self.cannot("write", &path, error))?;
        // A mark that is left behind has no effect beside an identity, and goes with the next change.
        let _ = fs::remove_file(self.join(RESTORING));
        if identity.initialized {
            // If the key were kept, a member that loses its data would get its old id again.
            let _ = fs::remove_file(self.join(JOIN_KEY));
        }
        Ok(())
    }

    /// Explains a failed operation on `path`, which is in this directory.
    pub fn cannot(&self, action: &'static str, path: &Path, error: io::Error) -> StartError {
        DataError::file(action, path, error).explain(&self.path)
    }

    /// Explains a failure of Raft or of a background task.
    pub fn explain_report(&self, failure: Failure) -> StartError {
        DataError::Reported(failure).explain(&self.path)
    }

    /// Returns the free space on the directory's disk.
    pub fn free_space(&self) -> io::Result<FreeSpace> {
        self.stores.free_space(&self.path)
    }
}
