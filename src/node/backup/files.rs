//! Periodic backup files, and the schedule that determines their names.
//!
//! ```text
//! quorate-CLUSTER-TIME-REVISION.backup   a backup
//! quorate-CLUSTER-TIME.reserved          a member has reserved the turn that began at TIME
//! ```
//! All parts before the revision have a fixed length, so a cluster's file names sort by time.

use std::time::{Duration, UNIX_EPOCH};

use quorate_types::{ClusterId, NodeId, Revision};

use crate::backup::{Location, StorageError};

/// The number of turns in an interval.
const TURNS: u64 = 4;

const BACKUP: &str = ".backup";
const RESERVED: &str = ".reserved";

/// A time slot in which one member may attempt a backup. Each backup interval is divided into [`TURNS`] such
/// slots. Times are relative to the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Turn {
    pub start: Duration,
    pub length: Duration,
    /// The start of the backup interval that contains this turn.
    interval: Duration,
}

impl Turn {
    /// Returns the first turn that begins after `now`. Members whose clocks agree compute the same turn.
    pub fn after(now: Duration, interval: Duration) -> Turn {
        let length_ms = (interval.as_millis() as u64 / TURNS).max(1);
        let number = now.as_millis() as u64 / length_ms + 1;
        let begin = |number: u64| Duration::from_millis(number * length_ms);
        Turn { start: begin(number), length: begin(1), interval: begin(number - number % TURNS) }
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

    /// Returns whether the interval that contains `turn` already has a backup.
    pub async fn has_backup(&self, turn: &Turn) -> Result<bool, StorageError> {
        // The upper bound excludes backups with future timestamps, made by a member whose clock is far ahead.
        let (start, end) = (self.name(turn.interval), self.name(turn.start + turn.length * TURNS as u32));
        Ok(self.names(BACKUP).await?.iter().any(|name| (&start..&end).contains(&name)))
    }

    /// Reserves a turn for `member`. Returns false if another member has reserved it.
    pub async fn reserve(&self, turn: &Turn, member: NodeId) -> Result<bool, StorageError> {
        let file = self.directory.file(&format!("{}{RESERVED}", self.name(turn.start)));
        file.create(format!("member {member}\n")).await
    }

    /// Deletes all but the newest `keep` backups, the reservations up to `turn`, and any partial backups
    /// left behind by killed members.
    pub async fn delete_old(&self, turn: &Turn, keep: usize) -> Result<(), StorageError> {
        let mut old = self.names(BACKUP).await?;
        old.truncate(old.len().saturating_sub(keep));
        let end = format!("{}{RESERVED}", self.name(turn.start));
        old.extend(self.names(RESERVED).await?.into_iter().filter(|name| *name <= end));
        for name in old {
            self.directory.file(&name).delete().await?;
        }
        self.directory.delete_unfinished(self.prefix(), turn.length * TURNS as u32).await;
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
    fn an_interval_has_four_turns() {
        let at = |minutes: u64| Turn::after(Duration::from_secs(60 * minutes), HOUR);
        let minutes = |turn: Turn| (turn.start.as_secs() / 60, turn.interval.as_secs() / 60);
        assert_eq!(
            [0, 14, 15, 59, 60].map(|now| minutes(at(now))),
            [(15, 0), (15, 0), (30, 0), (60, 60), (75, 60)]
        );
    }

    #[tokio::test]
    async fn only_one_member_gets_a_turn_and_old_backups_are_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let (own, other) = (files(&dir, 1), files(&dir, 2));
        other.backup(HOUR, 7).create("another cluster's backup".into()).await.unwrap();
        for hour in 1..=4 {
            let turn = Turn::after(HOUR * hour - Duration::from_secs(1), HOUR);
            assert!(!own.has_backup(&turn).await.unwrap());
            assert!(own.reserve(&turn, 1).await.unwrap());
            assert!(!own.reserve(&turn, 2).await.unwrap());
            let now = turn.start + Duration::from_secs(5);
            own.backup(now, hour.into()).create(String::new()).await.unwrap();
            assert!(own.has_backup(&turn).await.unwrap());
            own.delete_old(&turn, 2).await.unwrap();
        }
        let kept = ["1970-01-01T030005Z-3", "1970-01-01T040005Z-4"];
        let kept = kept.map(|name| format!("quorate-0000000000000001-{name}.backup"));
        let mut names = own.directory.names().await.unwrap();
        names.sort();
        assert_eq!(names[..2], kept);
        assert_eq!(names.len(), 3, "the other cluster's backup is kept: {names:?}");
    }
}
