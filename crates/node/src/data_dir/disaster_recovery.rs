//! Disaster recovery: founds a new cluster from a single member's data, offline.
//!
//! The surviving member may not know whether a quorum has stored the last entries of its log. All of them are
//! applied: some may have been acknowledged, and the others are writes whose outcome is unknown to their
//! clients.

use std::{
    fs::{self, File},
    io::{self, BufWriter, Write},
    num::NonZeroU64,
    path::Path,
    sync::Arc,
};

use quorate_backup::Location;
use quorate_config::{Config, MemberAddr};
use quorate_raft::{codec::decode_membership, log_store::LogStore, rewrite::Rewrite};
use quorate_store::state::snapshot::backup;
use quorate_types::{ClusterId, Error, LogId, NodeId, input::Address};

use super::{
    contents::{AsideReason, DATA, IDENTITY, RECOVERED, RECOVERY, remove_dir},
    crash_recovery::{RecoveredState, recover},
    identity::{DataDir, Identity},
    restore_backup::{PreparedRestore, RestorePoint, RestoredCluster},
    restore_error::RestoreError,
    set_aside::move_entry,
    stores::{Disks, Stores},
};
use crate::start_error::StartError;

/// The file that holds the survivor's state, in [`RECOVERY`].
const BACKUP: &str = "backup";

/// The data of a stopped member.
pub struct Survivor {
    config: Config,
    identity: Identity,
    recovered: RecoveredState,
    dir: DataDir,
}

impl Survivor {
    /// Opens a data directory and runs the same checks as a normal startup. This call blocks.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the directory is in use, damaged, or belongs to no member. [`Error::NotReady`] if the machine
    /// fails.
    pub fn open(data_dir: &Path) -> Result<Survivor, Error> {
        Ok(Survivor::load(data_dir)?)
    }

    fn load(data_dir: &Path) -> Result<Survivor, RestoreError> {
        if data_dir.try_exists().is_ok_and(|exists| !exists) {
            return Err(RestoreError::NoDirectory { dir: data_dir.into() });
        }

        let config = Config { data_dir: data_dir.into(), ..Config::default() };
        let dir = DataDir::open(&config, Arc::new(Disks))?;

        // An earlier recovery may have been interrupted, and may have moved the identity.
        dir.roll_back_replace()?;
        let Some(identity) = dir.stored_identity()? else {
            return Err(RestoreError::NoMemberData { dir: data_dir.into() });
        };

        let config = Config { id: identity.node_id, log_store: identity.log_store, ..config };
        let recovered =
            recover(&Disks, &config, &dir, &identity, &|_| {}).map_err(|error| error.explain(dir.path()))?;
        Ok(Survivor { config, identity, recovered, dir })
    }

    /// Returns the member's id.
    pub fn id(&self) -> NodeId {
        self.identity.node_id
    }

    /// Returns the id of the member's cluster.
    pub fn cluster_id(&self) -> ClusterId {
        self.identity.cluster_id
    }

    /// Returns the last entry of the member's log. Any later entries are lost.
    pub fn last_entry(&self) -> Option<LogId> {
        self.recovered.log.state().last
    }

    /// Founds a new cluster that consists of this member alone, with the same id and addresses. The old data
    /// is set aside, in a subdirectory. Returns the new cluster and the member's addresses. With a `bump`, the
    /// revisions begin that far above the survivor's. This call blocks.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the data is damaged, and [`Error::NotReady`] if the machine fails. The member is left unchanged.
    pub fn found_cluster(self, bump: Option<NonZeroU64>) -> Result<(RestoredCluster, MemberAddr), Error> {
        let Survivor { config, identity, recovered, dir } = self;
        let work = dir.join(RECOVERY);

        // Build the new data beside the old, by way of a backup. Only the last step touches the old data.
        let own = save(recovered, &config, &identity, &work)
            .map_err(|error| RestoreError::DataDir(dir.cannot("copy the data to", &work, error)));
        let founded = own.and_then(|own| {
            let members = [(config.id, own.clone())].into();
            let new = Config { data_dir: dir.join(RECOVERED), members, ..config };
            let backup =
                Location::parse(&work.join(BACKUP).to_string_lossy()).map_err(RestoreError::Settings)?;
            let predecessors = identity.memory().origin.unwrap_or_default().inherited(identity.initialized);
            let prepared = PreparedRestore::check(&new, &backup)?;
            let restored = prepared.run_after(predecessors, RestorePoint::Newest, bump)?;
            dir.replace()?;
            Ok((restored, own))
        });

        // Clean up after a failure too, so that the member is left as it was.
        dir.roll_back_replace().map_err(RestoreError::DataDir)?;
        // Ignore errors: leftover files waste space but are otherwise harmless.
        let _ = remove_dir(&work);
        Ok(founded?)
    }
}

impl DataDir {
    /// Sets the member's data aside, and puts the recovered data in its place. The identity comes last, so a member cannot
    /// start with incomplete data.
    fn replace(&self) -> Result<(), StartError> {
        self.set_aside(AsideReason::Recovery)?;

        let new = self.join(RECOVERED);
        let moved = DATA.iter().chain(&[IDENTITY]).try_for_each(|name| move_entry(name, &new, self.path()));
        moved.map_err(|error| self.cannot("replace the data in", self.path(), error))
    }

    /// Undoes [`DataDir::replace`] if it was interrupted.
    pub(super) fn roll_back_replace(&self) -> Result<(), StartError> {
        self.resume_setting_aside()?;
        if !self.is_recovering() {
            return Ok(());
        }
        move_back(self.path()).map_err(|error| self.cannot("move the old data back into", self.path(), error))
    }
}

/// Returns the data that the last recovery has set aside to `dir`, and the recovered data to where it was built.
fn move_back(dir: &Path) -> io::Result<()> {
    let Some(former) = AsideReason::Recovery.names_in(dir)?.pop() else { return Ok(()) };
    let former = dir.join(former);
    for name in DATA.iter().chain(&[IDENTITY]).filter(|name| former.join(name).exists()) {
        move_entry(name, dir, &dir.join(RECOVERED))?;
        move_entry(name, &former, dir)?;
    }

    // The subdirectory stays if an operator has put something else into it.
    let _ = fs::remove_dir(former);
    Ok(())
}

/// Applies the whole log to a copy of the state and writes the result as a backup. Returns the member's
/// addresses.
///
/// Entries that might be uncommitted are never applied to the member's own state: if the recovery fails, the
/// member may return to its old cluster.
fn save(
    recovered: RecoveredState,
    config: &Config,
    identity: &Identity,
    work: &Path,
) -> io::Result<MemberAddr> {
    remove_dir(work)?;
    fs::create_dir(work)?;

    let copies = Disks.generations(config, &work.join("state"));
    let log = LogStore::new(recovered.log, 0);
    let fresh = copies.create_fresh().map_err(io::Error::other)?;
    let copy = Rewrite::copy(&recovered.machine.pin(), fresh, log.clone(), &|| Ok(()))?;
    let machine = copy.adopt(log.last(), &*copies)?;
    log.close()?;

    let mut file = BufWriter::new(File::create(work.join(BACKUP))?);
    file.write_all(&backup::head(identity.cluster_id))?;
    machine.pin().write(&mut file).map_err(io::Error::other)?;
    file.into_inner()?.sync_all()?;

    let (_, encoded) =
        machine.membership().ok_or_else(|| io::Error::other("it contains no cluster membership"))?;
    let (membership, _) = decode_membership(encoded).map_err(io::Error::other)?;
    let Some(own) = membership.get_node(&identity.node_id) else {
        // The log of a removed member may end with its removal. It can start at any address.
        return Ok(Config::standalone("").advertised());
    };

    // Earlier releases stored addresses as they were typed. The member announces its own when it starts.
    let client = Address::parse(&own.client_addr).map(|address| address.to_string()).unwrap_or_default();
    Ok(MemberAddr { peer: Address::tidy(&own.peer_addr), client })
}
