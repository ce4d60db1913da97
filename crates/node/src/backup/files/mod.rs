//! One cluster's files in the directory for periodic backups: whether a backup is due, and which are kept.
//!
//! The date in a name may be wrong, because a clock was ahead or has been set back. Such a date neither
//! keeps a backup from being made nor causes a newer one to be deleted.

use std::{collections::BTreeSet, time::Duration};

use quorate_backup::{Location, StorageError};
use quorate_telemetry::{debug, warn};
use quorate_types::{ClusterId, NodeId};

use super::{
    names::{BackupId, Entry, Names},
    slot::TimeSlot,
};

/// One cluster's backup files in a directory, as one member has seen them.
pub struct Files {
    directory: Location,
    names: Names,
    /// The start of the interval in which this member last looked at the directory.
    interval: Duration,
    /// The backups that this member knew of in `interval`.
    known: BTreeSet<BackupId>,
    /// The backups that this member knew of before `interval`. They do not belong to it, whatever their dates.
    earlier: BTreeSet<BackupId>,
}

impl Files {
    pub fn new(directory: Location, cluster_id: ClusterId) -> Files {
        let (known, earlier) = Default::default();
        Files { directory, names: Names::of(cluster_id), interval: Duration::ZERO, known, earlier }
    }

    /// Returns the file for a backup.
    pub fn backup(&self, id: BackupId) -> Location {
        self.directory.file(&self.names.backup(id))
    }

    /// Returns whether the interval that contains `slot` already has a backup. If this member may not list
    /// the directory, it goes by its own backups.
    pub async fn has_backup(&mut self, slot: &TimeSlot) -> Result<bool, StorageError> {
        if self.interval != slot.interval {
            (self.interval, self.earlier) = (slot.interval, self.known.clone());
        }
        match self.list().await {
            Ok(entries) => self.known = backups(&entries),
            Err(error) if error.is_denied() => debug!(%error, "cannot see the backups of other members"),
            Err(error) => return Err(error),
        }
        Ok(self.known.difference(&self.earlier).any(|id| slot.dates().contains(&id.date)))
    }

    /// Reserves a slot for `member`. Returns false if another member has reserved it.
    ///
    /// A reservation only avoids duplicate work, so a member that cannot make one goes on without it.
    pub async fn reserve(&self, slot: &TimeSlot, member: NodeId) -> bool {
        let reserved = self.reservation(slot).create(format!("member {member}\n")).await;
        let is_own = reserved.inspect_err(|error| debug!(%error, "cannot reserve a slot")).unwrap_or(true);
        if !is_own {
            self.delete_later_reservations(slot).await;
        }
        is_own
    }

    fn reservation(&self, slot: &TimeSlot) -> Location {
        self.directory.file(&self.names.reservation(slot.start))
    }

    /// Frees the slots that were reserved before a clock was set back.
    async fn delete_later_reservations(&self, slot: &TimeSlot) {
        for (file, entry) in self.list().await.unwrap_or_default() {
            if matches!(entry, Entry::Reservation(date) if date > slot.start.as_secs()) {
                file.delete().await.unwrap_or_else(|error| warn_not_deleted(&error));
            }
        }
    }

    /// Records a new backup, and deletes the files that are no longer needed: all older backups but
    /// `keep - 1`, the reservations, and what killed members have left behind.
    ///
    /// Backups that are newer than `saved` are left alone, and not counted. Two members that finish at the
    /// same time would otherwise delete each other's backups.
    pub async fn add(&mut self, saved: BackupId, slot: &TimeSlot, keep: usize) {
        self.known = BTreeSet::from([saved]);
        // This works even in a directory that cannot be listed. Elsewhere a failure is reported below.
        let _ = self.reservation(slot).delete().await;
        let entries = match self.list().await {
            Ok(entries) => entries,
            Err(error) => return warn_not_deleted(&error),
        };
        self.known.extend(backups(&entries));
        let oldest_kept = self.known.range(..=saved).rev().take(keep).min().copied().unwrap_or(saved);
        for (file, entry) in entries {
            let deleted = match entry {
                Entry::Backup(id) if id >= oldest_kept => continue,
                Entry::Backup(_) | Entry::Reservation(_) => file.delete().await,
                Entry::Unfinished => file.delete_if_abandoned(slot.interval_length()).await,
            };
            deleted.unwrap_or_else(|error| warn_not_deleted(&error));
        }
    }

    /// Returns this cluster's files.
    async fn list(&self) -> Result<Vec<(Location, Entry)>, StorageError> {
        let names = self.directory.names(&self.names.prefix).await?;
        let parse = |name: &String| self.names.parse(name).map(|entry| (self.directory.file(name), entry));
        Ok(names.iter().filter_map(parse).collect())
    }
}

fn backups(entries: &[(Location, Entry)]) -> BTreeSet<BackupId> {
    entries
        .iter()
        .filter_map(|(_, entry)| if let Entry::Backup(id) = entry { Some(*id) } else { None })
        .collect()
}

fn warn_not_deleted(error: &StorageError) {
    warn!(%error, "cannot delete old backups: the next backup will try again");
}

#[cfg(test)]
mod tests;
