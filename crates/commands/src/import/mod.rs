//! `import --from-etcd`: copies a running etcd cluster, then follows its changes until interrupted.
//!
//! 1. *Copy.* All keys are read at one revision, page by page. Each page is written together with a
//!    checkpoint ([`position`]), so a later run resumes exactly there.
//! 2. *Follow.* A watch starting at the next revision delivers every change. Each revision is written as one
//!    transaction, or as several if it is large. The last transaction of a revision advances the position.
//!
//! Each key keeps its create revision, mod revision and version, so locks keep their holders. Quorate's own
//! revision continues far above etcd's (`Maintenance.Import`).
//!
//! Leases keep their ids. While the import runs, it renews those that etcd still has ([`leases`]).
//! They may expire between runs, so a resumed import starts by copying the leased keys again.

mod leases;
mod locks;
mod position;
mod source;

use std::{process::ExitCode, time::Duration};

use bytes::Bytes;
use futures::TryStreamExt;
use quorate_client::{Client, pb::v1::ImportRequest};
use quorate_types::{Error, KeyValue};
use tokio::time::sleep;

use self::{
    leases::Leases,
    locks::Locks,
    position::Position,
    source::{Change, Page, Source},
};
use super::{Context, Failure, args::ImportArgs, note, progress::Progress, signals::Signals};

/// The interval between progress lines when standard error is not a terminal.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// The delay before retrying after an etcd error.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The maximum number of operations per transaction, excluding the position update. By default, members
/// accept up to 128.
const OPS_MAX: usize = 100;

/// The maximum size of the keys and values in a transaction. A single pair can exceed it.
const TXN_BYTES_MAX: usize = 512 << 10;

pub(super) async fn run(context: &mut Context<'_>, args: ImportArgs) -> Result<ExitCode, Failure> {
    let mut signals = Signals::new()?;
    let source = Source::connect(&args.from_etcd)?;
    let cluster = source.cluster_id().await?;
    let leases = Leases::new(&source, &context.client);
    let position = Position::load(&context.client, cluster).await?;
    let mut import = Import {
        locks: Locks::new(&source, &context.client, position.revision == 0),
        position,
        leases: &leases,
        target: &context.client,
        source: &source,
        progress: Progress::new(PROGRESS_INTERVAL),
        written: 0,
    };
    let importing = async {
        import.copy().await?;
        import.follow().await
    };
    let ended = tokio::select! {
        ended = importing => ended,
        failure = leases.renew() => Err(failure),
        never = leases.follow() => match never {},
        _ = signals.next() => Ok(()),
    };
    import.progress.clear();
    let (revision, key) = (import.position.revision, position::key(cluster));
    note(format!("stopped at etcd revision {revision}; run the command again to continue from there"));
    note(format!("once all clients use Quorate, delete the import position: quorate del {key}"));
    ended.map(|()| ExitCode::SUCCESS)
}

struct Import<'a> {
    source: &'a Source,
    target: &'a Client,
    position: Position,
    leases: &'a Leases<'a>,
    locks: Locks<'a>,
    progress: Progress,
    /// The number of changes written in this run.
    written: u64,
}

impl Import<'_> {
    /// Copies the keys that exist at one revision, or resumes an interrupted copy.
    async fn copy(&mut self) -> Result<(), Failure> {
        match self.position.revision {
            0 => self.position.revision = self.source.revision().await?,
            _ => self.restore_leased_keys().await?,
        }
        while !self.position.is_copied {
            let Page { pairs, more } =
                self.source.page(self.position.revision, &self.position.copied_until).await?;
            self.copy_page(pairs).await?;
            self.position.is_copied = !more;
        }
        self.write(self.position.revision, Vec::new(), "copied").await
    }

    /// Copies the leased keys again. The watch delivers any later changes to them.
    async fn restore_leased_keys(&mut self) -> Result<(), Failure> {
        for lease in self.source.leases().await? {
            let mut pairs = self.source.leased_pairs(lease, self.position.revision).await?;
            pairs.retain(|pair| self.position.has_copied(&pair.key));
            self.copy_page(pairs).await?;
        }
        Ok(())
    }

    async fn copy_page(&mut self, pairs: Vec<KeyValue>) -> Result<(), Failure> {
        let (revision, mut pairs) = (self.position.revision, pairs.into_iter().peekable());
        while pairs.peek().is_some() {
            let (mut changes, mut bytes) = (Vec::new(), 0);
            while let Some(pair) = pairs.next_if(|pair| {
                changes.is_empty() || (changes.len() < OPS_MAX && bytes + pair.value.len() <= TXN_BYTES_MAX)
            }) {
                bytes += pair.key.len() + pair.value.len();
                if !self.position.has_copied(&pair.key) {
                    self.position.copied_until = pair.key.to_vec();
                }
                changes.push(Change::Put(pair));
            }
            self.write(revision, changes, &format!("copying revision {revision}")).await?;
        }
        Ok(())
    }

    /// Follows the changes after the copied revision. Retries after etcd errors.
    async fn follow(&mut self) -> Result<(), Failure> {
        loop {
            let failure = match self.source.changes(self.position.revision + 1).await {
                Ok(mut revisions) => loop {
                    match revisions.try_next().await {
                        Ok(Some((revision, changes))) => self.apply(revision, changes).await?,
                        Ok(None) => break Error::NotReady("etcd closed the watch".to_owned()),
                        Err(error @ Error::Compacted { .. }) => return Err(error.into()),
                        Err(error) => break error,
                    }
                },
                Err(error) => error,
            };
            note(format!("{failure}; trying again"));
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Writes the changes of one revision. Only the last transaction advances the position.
    async fn apply(&mut self, revision: u64, mut changes: Vec<Change>) -> Result<(), Failure> {
        let line = format!("following etcd at revision {revision}");
        while let Some(at) = split_point(&changes) {
            let rest = changes.split_off(at);
            self.write(revision, changes, &line).await?;
            changes = rest;
        }
        self.position.revision = revision;
        self.write(revision, changes, &line).await
    }

    /// Writes changes up to etcd's `source_revision`, together with the position.
    async fn write(&mut self, source_revision: u64, changes: Vec<Change>, line: &str) -> Result<(), Failure> {
        self.written += changes.len() as u64;
        let position = plain_pair(position::key(self.position.cluster).into(), self.position.encode());
        let mut import = ImportRequest { source_revision, ..ImportRequest::default() };
        for change in changes {
            match change {
                Change::Delete(key) => import.deletions.push(key),
                Change::Put(pair) => {
                    self.locks.admit(&pair, source_revision).await?;
                    self.leases.copy(pair.lease).await?;
                    import.pairs.push(pair.into());
                }
            }
        }
        import.pairs.push(position.into());
        let deleted = import.deletions.clone();
        self.target.import(import).await?;
        deleted.iter().for_each(|key| self.locks.forget(key));
        self.progress.print(&format!("{line}: {} changes written", self.written), false);
        Ok(())
    }
}

/// Returns a pair that is imported like an ordinary put.
fn plain_pair(key: Bytes, value: Bytes) -> KeyValue {
    KeyValue { key, value, create_revision: 0, mod_revision: 0, version: 0, lease: 0 }
}

/// Returns the index at which `changes` must be split to fit into a transaction, or `None` if they all fit. A
/// transaction always takes at least one change.
fn split_point(changes: &[Change]) -> Option<usize> {
    let mut bytes = 0;
    changes.iter().enumerate().position(|(index, change)| {
        bytes += match change {
            Change::Put(pair) => pair.key.len() + pair.value.len(),
            Change::Delete(key) => key.len(),
        };
        index == OPS_MAX || (index > 0 && bytes > TXN_BYTES_MAX)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revision_is_split_by_operations_and_by_bytes() {
        let split = |count: usize, bytes: usize| {
            let put = |_| Change::Put(plain_pair(Bytes::new(), vec![0_u8; bytes].into()));
            split_point(&(0..count).map(put).collect::<Vec<_>>())
        };
        assert_eq!((split(OPS_MAX, 1), split(OPS_MAX + 1, 1)), (None, Some(OPS_MAX)));
        assert_eq!(split(3, TXN_BYTES_MAX / 2), Some(2));
        assert_eq!((split(1, TXN_BYTES_MAX + 1), split(2, TXN_BYTES_MAX + 1)), (None, Some(1)));
    }
}
