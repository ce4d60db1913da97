//! Runs openraft's own storage tests on every log store, with a minimal state machine.

use std::{io, sync::Arc};

use futures::{Stream, TryStreamExt};
use openraft::{
    OptionalSend, StorageError,
    entry::RaftEntry,
    storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine},
    testing::log::{StoreBuilder, Suite},
};
use quorate_raft::{
    log_store::LogStore,
    types::{EntryPayload, RaftLogId, Response, Snapshot, SnapshotMeta, StoredMembership, TypeConfig},
};
use quorate_store::log::{self, Disk, Kind, Owner};
use tempfile::TempDir;
use tokio::sync::Mutex;

/// The applied position and membership, which is all that the suite checks.
#[derive(Clone, Debug, Default)]
struct Applied {
    last: Option<RaftLogId>,
    membership: StoredMembership,
}

/// A state machine without data.
#[derive(Clone, Default)]
pub struct Machine {
    applied: Arc<Mutex<Applied>>,
    snapshot: Arc<Mutex<Option<SnapshotMeta>>>,
}

impl RaftSnapshotBuilder<TypeConfig> for Machine {
    type SnapshotData = ();

    async fn build_snapshot(&mut self) -> io::Result<Snapshot<()>> {
        let Applied { last, membership } = self.applied.lock().await.clone();
        let meta = SnapshotMeta { last_log_id: last, last_membership: membership };
        *self.snapshot.lock().await = Some(meta.clone());
        Ok(Snapshot::<()> { meta, snapshot: () })
    }
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotData = ();
    type SnapshotBuilder = Machine;

    async fn applied_state(&mut self) -> io::Result<(Option<RaftLogId>, StoredMembership)> {
        let Applied { last, membership } = self.applied.lock().await.clone();
        Ok((last, membership))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let mut applied = self.applied.lock().await;
            applied.last = Some(entry.log_id());
            if let EntryPayload::Membership(membership) = entry.payload {
                applied.membership = StoredMembership::new(applied.last, membership);
            }
            if let Some(responder) = responder {
                responder.send(Response::Internal);
            }
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<Machine> {
        Some(self.clone())
    }

    async fn get_snapshot_builder(&mut self) -> Machine {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, _snapshot: ()) -> io::Result<()> {
        let applied = Applied { last: meta.last_log_id, membership: meta.last_membership.clone() };
        *self.applied.lock().await = applied;
        *self.snapshot.lock().await = Some(meta.clone());
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot<()>>> {
        Ok(self.snapshot.lock().await.clone().map(|meta| Snapshot::<()> { meta, snapshot: () }))
    }
}

/// Creates a new store for each test of the suite.
struct Builder {
    kind: Kind,
    cache_bytes: usize,
}

impl StoreBuilder<TypeConfig, LogStore, Machine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, LogStore, Machine), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().unwrap();
        let log = match self.kind {
            Kind::Memory => Disk::default().open_threaded().unwrap(),
            kind => log::open(kind, dir.path(), Owner { cluster_id: 1, node_id: 1 }).unwrap(),
        };
        Ok((dir, LogStore::new(log, self.cache_bytes), Machine::default()))
    }
}

/// Runs the suite twice, reading entries once from the cache and once from the log. The runs are
/// concurrent because the suite spends much of its time sleeping.
fn run(kind: Kind) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let suite = |cache_bytes| Suite::test_all(Builder { kind, cache_bytes });
    let (cached, uncached) = runtime.block_on(async { tokio::join!(suite(1 << 20), suite(0)) });
    cached.unwrap();
    uncached.unwrap();
}

#[test_tag::tag(slow)]
#[test]
fn wal_passes() {
    run(Kind::Wal);
}

#[test_tag::tag(slow)]
#[test]
fn sled_passes() {
    run(Kind::Sled);
}

#[test_tag::tag(slow)]
#[test]
fn memory_passes() {
    run(Kind::Memory);
}
