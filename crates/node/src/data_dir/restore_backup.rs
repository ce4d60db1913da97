//! Founds a new cluster from a backup, offline.
//!
//! Only the member that founds the cluster, the one with the lowest id, gets the data. Its data
//! directory then looks as if it had chosen a cluster id and stopped before its peers answered, so
//! `identity/founding` continues as for any new cluster: all other members must be reachable, and none may have
//! started Raft. They start empty, and receive the data as a snapshot. `docs/adr/0016-restore.md`
//! explains why.

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU64,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use quorate_backup::{BackupReader, Location, unpack};
use quorate_common::env::random;
use quorate_config::Config;
use quorate_identity::{Ancestry, Memory};
use quorate_raft::{
    codec::{decode_membership, encode_membership},
    format::LOG_FORMAT,
    snapshots::SnapshotStore,
    types::{Membership, Peer},
};
use quorate_store::{
    log::Owner,
    state::{
        StateMachine,
        snapshot::{
            Restored, SnapshotHeader,
            backup::{self, BackupSummary, VerifiedBackup},
        },
    },
};
use quorate_types::{ClusterId, Error, LogId, Revision};
use serde::Serialize;

use super::{
    error::{BoxError, DataError},
    identity::{DataDir, Identity},
    restore_error::RestoreError,
    settings::founding_members,
    stores::{Disks, Stores},
};
use crate::peer_port::protection;

/// The minimum gap between the backup's newest revision or log index and the new cluster's first one. It
/// keeps the old and new numbers from overlapping even if the clock is wrong.
pub const RESTORE_REVISION_GAP: u64 = 1_000_000_000;

/// The point in a backup's history to restore.
#[derive(Clone, Copy, Debug)]
pub enum RestorePoint {
    Newest,
    Revision(Revision),
}

/// The initial state of a restored cluster. The field names are part of the CLI output.
#[derive(Clone, Debug, Serialize)]
pub struct RestoredCluster {
    #[serde(flatten)]
    pub begins_with: BackupSummary,
    /// The revision of the old cluster whose state was restored.
    pub restored_revision: Revision,
    /// A time by which that revision had been written. A caller that has selected the revision by time fills it in.
    pub restored_time_ms: Option<u64>,
    /// The number of expired or revoked leases that were granted again because keys at the restored
    /// revision belong to them.
    pub leases_granted_again: u64,
    /// The keys on the leases that were granted again and whose time to live is unknown, escaped like `deleted_keys`.
    pub keys_with_unknown_ttl: Vec<String>,
    /// The number of holders and waiters that were taken out of the queues of locks and elections.
    pub lock_entries_deleted: u64,
    /// The keys of the deleted lock entries, with bytes that are not printable ASCII escaped.
    pub deleted_keys: Vec<String>,
}

/// A restore whose settings and backup have been checked, and that has written nothing yet. The caller can look at the
/// backup before it chooses a [`RestorePoint`], even if the source can be read only once.
pub struct PreparedRestore {
    config: Config,
    file: BackupReader,
    backup: VerifiedBackup,
}

impl PreparedRestore {
    /// Checks the settings, and verifies the whole backup at `source`. This call blocks.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the backup or the configuration cannot be used. [`Error::NotReady`] if the machine or the
    /// object store fails.
    pub fn new(config: &Config, source: &Location) -> Result<PreparedRestore, Error> {
        Ok(PreparedRestore::check(config, source)?)
    }

    pub fn backup(&self) -> &VerifiedBackup {
        &self.backup
    }

    /// Restores the backup into the empty data directory. With a `bump`, the revisions begin that far above the
    /// backup's, whatever the time is. This call blocks.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the backup lacks the revision, or the data directory cannot be used. [`Error::NotReady`] if
    /// the machine or the object store fails.
    pub fn run(self, point: RestorePoint, bump: Option<NonZeroU64>) -> Result<RestoredCluster, Error> {
        Ok(self.run_after(BTreeSet::new(), point, bump)?)
    }

    pub(super) fn check(config: &Config, source: &Location) -> Result<PreparedRestore, RestoreError> {
        let config = founder_config(config)?;

        let mut file = BackupReader::open(source)?.rewindable(&config.data_dir)?;
        let backup = inspect(&mut file, source)?;
        protection::check_new_member(&config, backup.requires_login).map_err(RestoreError::PeerPortOpen)?;

        file.rewind()?;
        Ok(PreparedRestore { config, file, backup })
    }

    /// Like [`PreparedRestore::run`], for the backup of a cluster that has had these predecessors itself.
    pub(super) fn run_after(
        self,
        mut predecessors: BTreeSet<ClusterId>,
        point: RestorePoint,
        bump: Option<NonZeroU64>,
    ) -> Result<RestoredCluster, RestoreError> {
        let PreparedRestore { config, file, backup } = self;
        let revision = select(&backup.summary, point)?;

        // Lock the directory, and clear away an interrupted restore. Any other member data is refused.
        let dir = DataDir::open(&config, Arc::new(Disks))?;
        dir.undo_restore().map_err(|error| dir.cannot("empty", dir.path(), error))?;
        if dir.stored_identity()?.is_some() {
            return Err(RestoreError::NotEmpty { dir: dir.path().into() });
        }

        // Write the data, and remove it again if that fails.
        predecessors.insert(backup.summary.cluster_id);
        let written = write(&config, file, revision, bump, predecessors, &dir).map_err(|why| {
            let why = DataError::store("cannot restore", why).explain(dir.path());
            match dir.abandon_restore() {
                Ok(()) => RestoreError::DataDir(why),
                Err(cleanup) => {
                    RestoreError::Incomplete { source: Box::new(why), dir: dir.path().into(), cleanup }
                }
            }
        })?;

        Ok(RestoredCluster {
            begins_with: written.summary(backup.summary.bytes),
            restored_revision: revision,
            restored_time_ms: None,
            leases_granted_again: written.restored.leases_granted_again,
            keys_with_unknown_ttl: escaped(&written.restored.keys_with_unknown_ttl),
            lock_entries_deleted: written.restored.lock_entries_deleted,
            deleted_keys: escaped(&written.restored.deleted_keys),
        })
    }
}

/// Restores the backup at `source` into the empty data directory of `config`. This call blocks.
///
/// # Errors
/// See [`PreparedRestore`]. Nothing is written unless the whole backup is intact.
pub fn restore(config: &Config, source: &Location, point: RestorePoint) -> Result<RestoredCluster, Error> {
    PreparedRestore::new(config, source)?.run(point, None)
}

/// Returns the settings with which this member founds the restored cluster. Fails if it is not the one to found it.
fn founder_config(config: &Config) -> Result<Config, RestoreError> {
    if !config.join.is_empty() {
        return Err(RestoreError::HasJoin);
    }

    let mut config = super::settings::admit(config.clone()).map_err(RestoreError::Settings)?;
    if !config.peers.is_empty() {
        // This replica becomes the only member, and the others join it.
        config.members = [(1, config.advertised())].into();
        config.id = 1;
    }

    if let Some(founder) = config.members.keys().next().filter(|founder| **founder != config.id) {
        return Err(RestoreError::NotFounder { id: config.id, founder: *founder });
    }
    Ok(config)
}

fn escaped(keys: &[Bytes]) -> Vec<String> {
    keys.iter().map(|key| key.escape_ascii().to_string()).collect()
}

/// Verifies a backup and returns a summary of its contents. This call blocks.
///
/// # Errors
/// [`Error::Invalid`] if the backup is damaged or missing. [`Error::NotReady`] if the machine or the object store fails.
pub fn inspect_backup(source: &Location) -> Result<VerifiedBackup, Error> {
    let mut file = BackupReader::open(source).map_err(RestoreError::Unreadable)?;
    Ok(inspect(&mut file, source)?)
}

fn inspect(file: &mut BackupReader, location: &Location) -> Result<VerifiedBackup, RestoreError> {
    let damaged = |source: BoxError| RestoreError::Damaged { location: location.to_string(), source };
    let content = unpack(file).map_err(|error| damaged(error.into()))?;
    backup::inspect(content).map_err(|error| damaged(error.into()))
}

/// Returns the revision to restore.
fn select(backup: &BackupSummary, point: RestorePoint) -> Result<Revision, RestoreError> {
    let (first, last) = (backup.compact_revision, backup.revision);
    match point {
        RestorePoint::Newest => Ok(last),
        RestorePoint::Revision(revision) if (first..=last).contains(&revision) => Ok(revision),
        RestorePoint::Revision(revision) => Err(RestoreError::NoSuchRevision { revision, first, last }),
    }
}

/// A data directory that is ready for the first member.
struct Written {
    cluster_id: ClusterId,
    at: LogId,
    restored: Restored,
}

impl Written {
    /// Describes the state with which the new cluster begins. `bytes` is the size of the backup.
    fn summary(&self, bytes: u64) -> BackupSummary {
        let state = self.restored.machine.reader();
        BackupSummary {
            cluster_id: self.cluster_id,
            revision: self.at.index,
            compact_revision: self.at.index,
            first_time_ms: None,
            last_time_ms: None,
            keys: state.view().keys,
            leases: state.leases(0, usize::MAX).0.len() as u64,
            bytes,
        }
    }
}

/// Writes the state, a snapshot of it, a log that begins after the snapshot, and finally the identity. A
/// member does not start without an identity, so it cannot use an incomplete directory.
fn write(
    config: &Config,
    file: BackupReader,
    revision: Revision,
    bump: Option<NonZeroU64>,
    predecessors: BTreeSet<ClusterId>,
    dir: &DataDir,
) -> Result<Written, BoxError> {
    let nodes: BTreeMap<_, _> = founding_members(config)
        .into_iter()
        .map(|(id, peer)| (id, Peer { format: LOG_FORMAT, ..peer }))
        .collect();
    let highest_id = nodes.keys().next_back().copied().unwrap_or(0);
    let members = Membership::new(vec![nodes.keys().copied().collect()], nodes)?;

    // Mark the directory before the first write, so that the remains of a crash can be recognized.
    dir.begin_restore()?;

    // Load the state. Its new log position depends on the backup's header, so a closure computes it.
    let mut source = unpack(file)?;
    backup::read_head(&mut source)?;
    let engine = Disks.generations(config, &dir.join("state")).open_current()?;
    let mut at = LogId::default();
    let mut old_members = BTreeSet::new();
    let restored = StateMachine::restore(engine, source, revision, |old| {
        at = first_position(&old, bump);
        old_members = peer_addresses(&old);
        let membership = Some((at, encode_membership(&members, highest_id)));
        SnapshotHeader { applied: Some(at), membership, revision: at.index, compact_revision: at.index }
    })?;

    // The other members get the data from this snapshot, because the log has none of it.
    SnapshotStore::open(dir.join("snapshots"))?.write(&restored.machine.pin(), at)?;

    let mut identity = Identity::new(config, random().max(1));
    let ancestry = Ancestry::restored(predecessors, old_members);
    identity.memory = Some(Memory::new(Some(ancestry), identity.addresses.clone()));

    // The log names its owner, so it needs the new cluster's id.
    let owner = Owner { cluster_id: identity.cluster_id, node_id: identity.node_id };
    let log = Disks.log(config, &dir.join("log"), owner)?;
    log.purge(at)?;
    log.close()?;

    dir.save_identity(&identity)?;
    Ok(Written { cluster_id: identity.cluster_id, at, restored })
}

/// Returns the peer addresses of a backup's members, or none if it does not name them.
fn peer_addresses(backup: &SnapshotHeader) -> BTreeSet<String> {
    let decoded = backup.membership.clone().and_then(|(_, encoded)| decode_membership(encoded).ok());
    let Some((membership, _)) = decoded else { return BTreeSet::new() };
    membership.nodes().map(|(_, peer)| peer.peer_addr.clone()).collect()
}

/// Returns the first log position of a cluster restored from `old`. Its index is also the first revision.
///
/// The index is the current Unix time in microseconds. No cluster writes as fast as one entry per
/// microsecond, so neither the old cluster nor an earlier restore of the same backup can have reached it.
/// Revisions, fencing tokens and generated lease ids are therefore never reused, and a client that remembers
/// an old revision gets `Compacted`. With a `bump`, the operator vouches for that instead.
///
/// Where [`RESTORE_REVISION_GAP`] leads beyond the clock, two restores of one backup get the same index (`docs/adr/0016-restore.md`).
fn first_position(old: &SnapshotHeader, bump: Option<NonZeroU64>) -> LogId {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_micros() as u64);
    let newest = old.revision.max(old.applied.map_or(0, |at| at.index));
    let index = match bump {
        Some(bump) => newest.saturating_add(bump.get()),
        None => now.max(newest.saturating_add(RESTORE_REVISION_GAP)),
    };

    // Every new cluster starts in term 0.
    LogId { term: 0, index }
}
