//! Periodic backups to [`Config::backup_to`](quorate_config::Config::backup_to).
//!
//! The members coordinate only through the backup directory. Each backup interval is divided into four time
//! slots. At the start of a slot, the members check one at a time whether the interval already has a backup:
//! learners first, then followers, and the leader last. The first member that finds none creates a file that
//! reserves the slot, and makes the backup. If it fails or stops, another member takes over in the next slot,
//! within a quarter of the interval.
//!
//! Two members may make a backup at the same time, for example if a backup outlasts its slot. This is
//! harmless, because each writes its own file. If the members do not share the directory, each makes its own
//! backups.

use std::{panic::AssertUnwindSafe, path::PathBuf, sync::Arc, time::Duration};

use bytes::BytesMut;
use futures::{FutureExt, StreamExt, TryStreamExt, future::ready, stream};
use quorate_backup::{Location, SaveError, Sink, StorageError, save};
use quorate_client::BackupStream;
use quorate_common::env::blocking;
use quorate_store::state::snapshot::backup;
use quorate_telemetry::{info, warn};
use quorate_types::{CallOptions, Consistency, Error, Revision, error::panic_text};
use tokio::time::sleep;

use super::{files::Files, names::BackupId, slot::TimeSlot};
use crate::{Inner, Node, data_dir::sandbox};

/// The maximum stagger between consecutive members within a slot.
const STEP_MAX: Duration = Duration::from_secs(30);

/// The results of this member's periodic backups since it started.
///
/// ```
/// # use quorate_node as quorate;
/// use quorate::ScheduledBackups;
///
/// fn are_failing(backups: &ScheduledBackups) -> bool {
///     backups.error.is_some()
/// }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScheduledBackups {
    /// The number of backups that were saved.
    pub completed: u64,
    /// The number of attempts that failed.
    pub failed: u64,
    /// When the last backup was completed, in milliseconds since the Unix epoch.
    pub completed_at_ms: Option<u64>,
    /// Why the last attempt failed. `None` if any member has made a backup since.
    pub error: Option<String>,
}

/// The result of an attempt that did not fail.
enum Attempt {
    /// The interval already has a backup.
    NotDue,
    /// Another member has reserved the slot.
    Reserved,
    /// This member has made a backup.
    Made,
}

#[derive(Debug, thiserror::Error)]
enum BackupError {
    #[error(transparent)]
    Save(#[from] SaveError),
    #[error(transparent)]
    Store(#[from] StorageError),
    #[error("panicked: {0}")]
    Panicked(String),
}

impl From<Error> for BackupError {
    fn from(error: Error) -> BackupError {
        BackupError::Save(error.into())
    }
}

/// Makes periodic backups, taking turns with the other members. A failed backup does not affect the member.
///
/// Returns once the member stops, after removing an incomplete backup. An object store would keep the parts
/// of an upload that is merely dropped.
pub async fn run(node: Arc<Inner>, directory: Location) {
    let node = Node::trusted(node);
    let mut files = Files::new(directory, node.inner.base.cluster_id);
    let stop = node.inner.base.lifecycle.stopping();
    while let Some(slot) = stop.run_until_cancelled(node.next_turn()).await {
        let attempt = AssertUnwindSafe(node.back_up_if_due(&mut files, &slot)).catch_unwind().await;
        let result = attempt.unwrap_or_else(|panic| Err(BackupError::Panicked(panic_text(&*panic).into())));
        let result = match result {
            Ok(attempt) => Ok(attempt),
            Err(error) => Err(node.explain_failed_backup(error).await),
        };
        if !stop.is_cancelled() {
            node.record(result);
        }
    }
}

impl Node {
    /// Waits for this member's turn in the next slot, and returns that slot.
    async fn next_turn(&self) -> TimeSlot {
        let now = self.inner.base.env.clock().since_1970();
        let slot = TimeSlot::after(now, self.inner.base.config.backup_every);
        sleep(slot.start.saturating_sub(now) + self.delay(slot.length)).await;
        slot
    }

    /// Returns how long this member waits after the start of a slot. If its last attempt failed, it waits
    /// until all other members have had a chance to start.
    fn delay(&self, slot: Duration) -> Duration {
        let mut members = self.members();
        members.sort_by_key(|member| (member.is_leader, member.voter, member.id));
        let count = members.len().max(1) as u32;
        let position = members.iter().position(|member| member.id == self.inner.base.config.id);
        let position = position.unwrap_or(members.len()) as u32;
        let has_failed = self.inner.backups.scheduled.lock().error.is_some();
        let step = STEP_MAX.min(slot / (2 * count + 1));
        step * if has_failed { position + count } else { position }
    }

    /// Makes a backup, unless the interval has one or another member has reserved the slot.
    async fn back_up_if_due(&self, files: &mut Files, slot: &TimeSlot) -> Result<Attempt, BackupError> {
        if self.unless_stopped(files.has_backup(slot)).await?? {
            return Ok(Attempt::NotDue);
        }
        if !self.unless_stopped(files.reserve(slot, self.inner.base.config.id)).await? {
            return Ok(Attempt::Reserved);
        }
        let saved = self.back_up(files).await?;
        // While the members' data differs, an older backup may be the only right one.
        let is_in_doubt = self.diverged_members() > 0 || self.conflict().is_some();
        let keep = if is_in_doubt { usize::MAX } else { self.inner.base.config.backup_keep };
        self.unless_stopped(files.add(saved, slot, keep)).await?;
        Ok(Attempt::Made)
    }

    async fn back_up(&self, files: &Files) -> Result<BackupId, BackupError> {
        let starting = self.start_backup(Consistency::default(), CallOptions::default(), None);
        let (revision, parts) = read_revision(self.unless_stopped(starting).await??.parts).await?;
        let id = BackupId { revision, date: self.inner.base.env.clock().since_1970().as_secs() };
        let file = files.backup(id);
        let sink = self.unless_stopped(Sink::create(&file)).await??;
        let stop = self.inner.base.lifecycle.stopping().cancelled_owned().map(|()| "the shutdown".to_owned());
        save(parts, sink, backup::verify, stop).await?;
        info!(%file, revision, "saved a backup");
        Ok(id)
    }

    async fn unless_stopped<T>(&self, work: impl Future<Output = T>) -> Result<T, Error> {
        self.inner.base.lifecycle.stopping().run_until_cancelled(work).await.ok_or(Error::ShuttingDown)
    }

    async fn explain_failed_backup(&self, error: BackupError) -> String {
        let to = &self.inner.base.config.backup_to;
        let dir = PathBuf::from(to.strip_prefix("file://").unwrap_or(to));
        match self.unless_stopped(blocking(move || sandbox::advice(&dir))).await {
            Ok(Ok(Some(advice))) => format!("{error}: {advice}"),
            _ => error.to_string(),
        }
    }

    fn record(&self, result: Result<Attempt, String>) {
        let mut scheduled = self.inner.backups.scheduled.lock();
        match result {
            Ok(Attempt::Reserved) => {}
            Ok(Attempt::NotDue) => scheduled.error = None,
            Ok(Attempt::Made) => {
                scheduled.error = None;
                scheduled.completed += 1;
                scheduled.completed_at_ms = Some(self.inner.base.env.clock().since_1970().as_millis() as u64);
            }
            Err(error) => {
                warn!(%error, "a periodic backup failed and will be retried");
                scheduled.failed += 1;
                scheduled.error = Some(error);
            }
        }
    }
}

/// Reads the revision at the beginning of a backup. Returns it with the whole stream.
async fn read_revision(mut parts: BackupStream) -> Result<(Revision, BackupStream), Error> {
    let mut beginning = BytesMut::new();
    // The first non-empty part contains the head of the file and the snapshot's header.
    while beginning.len() <= backup::HEAD_BYTES {
        let part = parts.try_next().await?.ok_or_else(|| Error::Protocol("the backup is empty".into()))?;
        beginning.extend_from_slice(&part);
    }
    let revision = backup::read_revision(&beginning[..]);
    let revision = revision.map_err(|error| Error::Protocol(error.to_string()))?;
    Ok((revision, stream::once(ready(Ok(beginning.freeze()))).chain(parts).boxed()))
}
