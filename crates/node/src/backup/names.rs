//! The names of the files that periodic backups create. A file with any other name is never deleted.
//!
//! ```text
//! quorate-CLUSTER-TIME-REVISION.backup   a backup
//! quorate-CLUSTER-TIME.reserved          a member has reserved the time slot that began at TIME
//! ```

use std::time::{Duration, UNIX_EPOCH};

use quorate_backup::unfinished_target;
use quorate_types::{ClusterId, Revision};

const BACKUP: &str = ".backup";
const RESERVED: &str = ".reserved";

/// Identifies a backup. Backups are ordered by their contents, oldest first: a revision never goes back,
/// whereas a clock can.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BackupId {
    pub revision: Revision,
    /// The time on the clock of the member that made the backup, in seconds since the Unix epoch.
    pub date: u64,
}

/// What a file's name says about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entry {
    Backup(BackupId),
    /// The reservation of the slot that begins at this date.
    Reservation(u64),
    /// A backup that is being written, or whose member was killed.
    Unfinished,
}

/// The names of one cluster's files.
pub struct Names {
    /// How each of the names begins.
    pub prefix: String,
}

impl Names {
    pub fn of(cluster_id: ClusterId) -> Names {
        Names { prefix: format!("quorate-{cluster_id:016x}-") }
    }

    pub fn backup(&self, id: BackupId) -> String {
        format!("{}{}-{}{BACKUP}", self.prefix, format_date(id.date), id.revision)
    }

    pub fn reservation(&self, slot_start: Duration) -> String {
        format!("{}{}{RESERVED}", self.prefix, format_date(slot_start.as_secs()))
    }

    /// Returns `None` unless a member of this cluster could have chosen exactly this name.
    pub fn parse(&self, name: &str) -> Option<Entry> {
        if let Some(target) = unfinished_target(name).or_else(|| numbered_target(name)) {
            return self.parse(target).map(|_| Entry::Unfinished);
        }
        let rest = name.strip_prefix(&self.prefix)?;
        if let Some(date) = rest.strip_suffix(RESERVED) {
            return parse_date(date).map(Entry::Reservation);
        }
        let (date, revision) = rest.strip_suffix(BACKUP)?.rsplit_once('-')?;
        let id = BackupId { revision: revision.parse().ok()?, date: parse_date(date)? };
        (self.backup(id) == name).then_some(Entry::Backup(id))
    }
}

/// Earlier releases wrote to `NAME#NUMBER` first. Returns the `NAME` of such a file.
fn numbered_target(name: &str) -> Option<&str> {
    name.rsplit_once('#').filter(|(_, number)| number.parse::<u32>().is_ok()).map(|(target, _)| target)
}

/// Formats a time as `2026-05-31T140500Z`. Some file systems do not allow colons.
fn format_date(unix_seconds: u64) -> String {
    let time = UNIX_EPOCH + Duration::from_secs(unix_seconds);
    humantime::format_rfc3339_seconds(time).to_string().replace(':', "")
}

fn parse_date(text: &str) -> Option<u64> {
    let with_colons = format!("{}:{}:{}", text.get(..13)?, text.get(13..15)?, text.get(15..)?);
    let date = humantime::parse_rfc3339(&with_colons).ok()?.duration_since(UNIX_EPOCH).ok()?.as_secs();
    (format_date(date) == text).then_some(date)
}
