//! Periodic backup files, and the schedule that determines their names.
//!
//! ```text
//! quorate-CLUSTER-TIME-REVISION.backup   a backup
//! quorate-CLUSTER-TIME.reserved          a member has reserved the time slot that began at TIME
//! ```
//! All parts before the revision have a fixed length, so a cluster's file names sort by time.

use std::time::{Duration, UNIX_EPOCH};

use quorate_types::{ClusterId, NodeId, Revision};

use crate::backup::{Location, StorageError};

/// The number of time slots in an interval.
const SLOTS: u64 = 4;

const BACKUP: &str = ".backup";
const RESERVED: &str = ".reserved";

/// A time slot in which one member may attempt a backup. Each backup interval is divided into
/// [`SLOTS`] such slots. Times are relative to the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeSlot {
    pub start: Duration,
    pub length: Duration,
    /// The start of the backup interval that contains this slot.
    interval: Duration,
}

impl TimeSlot {
    /// Returns the first slot that begins after `now`. Members whose clocks agree compute the same slot.
    pub fn after(now: Duration, interval: Duration) -> TimeSlot {
        let length_ms = (interval.as_millis() as u64 / SLOTS).max(1);
        let number = now.as_millis() as u64 / length_ms + 1;
        let begin = |number: u64| Duration::from_millis(number * length_ms);
        TimeSlot { start: begin(number), length: begin(1), interval: begin(number - number % SLOTS) }
    }
}

/// One cluster's backup files in a directory.
pub struct Files {
    pub directory: Location,
    pub cluster_id: ClusterId,
}

impl Files {
    fn name(&self, time: Duration) -> String {
        let time = humantime::format_rfc3339_seconds(UNIX_EPOCH + time).to_string().replace(':', "");
        format!("{}{time}", self.prefix())
    }

    fn prefix(&self) -> String {
        format!("quorate-{:016x}-", self.cluster_id)
    }

    /// Returns the names of this cluster's files that end in `suffix`, oldest first.
    async fn names(&self, suffix: &str) -> Result<Vec<String>, StorageError> {
        let mut names = self.directory.names().await?;
        names.retain(|name| name.starts_with(&self.prefix()) && name.ends_with(suffix));
        names.sort();
        Ok(names)
    }

    /// Returns the file for a backup with this time and revision.
    pub fn backup(&self, now: Duration, revision: Revision) -> Location {
        self.directory.file(&format!("{}-{revision}{BACKUP}", self.name(now)))
    }

    /// Returns whether the interval that contains `slot` already has a backup.
    pub async fn has_backup(&self, slot: &TimeSlot) -> Result<bool, StorageError> {
        // The upper bound excludes backups with future timestamps, made by a member whose clock is far ahead.
        let (start, end) = (self.name(slot.interval), self.name(slot.start + slot.length * SLOTS as u32));
        Ok(self.names(BACKUP).await?.iter().any(|name| (&start..&end).contains(&name)))
    }

    /// Reserves a slot for `member`. Returns false if another member has reserved it.
    pub async fn reserve(&self, slot: &TimeSlot, member: NodeId) -> Result<bool, StorageError> {
        let file = self.directory.file(&format!("{}{RESERVED}", self.name(slot.start)));
        file.create(format!("member {member}\n")).await
    }

    /// Deletes all but the newest `keep` backups, the reservations up to `slot`, and any partial backups
    /// left behind by killed members.
    pub async fn delete_old(&self, slot: &TimeSlot, keep: usize) -> Result<(), StorageError> {
        let mut old = self.names(BACKUP).await?;
        old.truncate(old.len().saturating_sub(keep));
        let end = format!("{}{RESERVED}", self.name(slot.start));
        old.extend(self.names(RESERVED).await?.into_iter().filter(|name| *name <= end));
        for name in old {
            self.directory.file(&name).delete().await?;
        }
        self.directory.delete_unfinished(self.prefix(), slot.length * SLOTS as u32).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    fn files(dir: &tempfile::TempDir, cluster_id: ClusterId) -> Files {
        let directory = Location::parse(dir.path().to_str().unwrap()).unwrap();
        Files { directory, cluster_id }
    }

    #[test]
    fn an_interval_has_four_slots() {
        let at = |minutes: u64| TimeSlot::after(Duration::from_secs(60 * minutes), HOUR);
        let minutes = |slot: TimeSlot| (slot.start.as_secs() / 60, slot.interval.as_secs() / 60);
        assert_eq!(
            [0, 14, 15, 59, 60].map(|now| minutes(at(now))),
            [(15, 0), (15, 0), (30, 0), (60, 60), (75, 60)]
        );
    }

    #[tokio::test]
    async fn only_one_member_gets_a_slot_and_old_backups_are_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let (own, other) = (files(&dir, 1), files(&dir, 2));
        other.backup(HOUR, 7).create("another cluster's backup".into()).await.unwrap();
        for hour in 1..=4 {
            let slot = TimeSlot::after(HOUR * hour - Duration::from_secs(1), HOUR);
            assert!(!own.has_backup(&slot).await.unwrap());
            assert!(own.reserve(&slot, 1).await.unwrap());
            assert!(!own.reserve(&slot, 2).await.unwrap());
            let now = slot.start + Duration::from_secs(5);
            own.backup(now, hour.into()).create(String::new()).await.unwrap();
            assert!(own.has_backup(&slot).await.unwrap());
            own.delete_old(&slot, 2).await.unwrap();
        }
        let kept = ["1970-01-01T030005Z-3", "1970-01-01T040005Z-4"];
        let kept = kept.map(|name| format!("quorate-0000000000000001-{name}.backup"));
        let mut names = own.directory.names().await.unwrap();
        names.sort();
        assert_eq!(names[..2], kept);
        assert_eq!(names.len(), 3, "the other cluster's backup is kept: {names:?}");
    }
}
