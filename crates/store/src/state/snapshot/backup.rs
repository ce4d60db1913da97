//! Backup files: a head that identifies the cluster, followed by a snapshot.
//!
//! ```text
//! backup  "QUORBKUP" format:u32le=1 cluster:u64le crc32:u32le(all before it) snapshot
//! ```

use std::io::{self, ErrorKind, Read};

use quorate_types::{ClusterId, Revision};
use serde::Serialize;

use super::{KIND_SIGNING_KEY, SnapshotError, SnapshotSummary, read::SnapshotReader, read_header};
use crate::state::{RevisionTimes, SigningKey, format::codec, index::Index};

const MAGIC: &[u8; 8] = b"QUORBKUP";
const FORMAT: u32 = 1;

/// Size of the fields covered by the head's checksum.
const FIELDS_BYTES: usize = 20;

/// Size of the head.
pub const HEAD_BYTES: usize = FIELDS_BYTES + 4;

/// A backup that was verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedBackup {
    pub summary: BackupSummary,
    /// The recorded times of the revisions that can be restored.
    pub times: RevisionTimes,
    /// Whether authentication is on.
    pub requires_login: bool,
}

/// A summary of a backup. Its field names are part of the CLI output.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct BackupSummary {
    pub cluster_id: ClusterId,
    pub revision: Revision,
    /// The oldest revision that can be restored.
    pub compact_revision: Revision,
    /// The oldest time that can be restored, in milliseconds since the Unix epoch. `None` if no time was
    /// recorded.
    pub first_time_ms: Option<u64>,
    /// The newest recorded time.
    pub last_time_ms: Option<u64>,
    /// The number of keys that exist at `revision`.
    pub keys: u64,
    /// The number of leases, sessions included.
    pub leases: u64,
    /// The size of the file.
    pub bytes: u64,
}

/// Encodes the head of a backup. The snapshot follows it.
pub fn head(cluster_id: ClusterId) -> Vec<u8> {
    let mut head = [&MAGIC[..], &FORMAT.to_le_bytes(), &cluster_id.to_le_bytes()].concat();
    head.extend_from_slice(&codec::crc32([&head[..]]).to_le_bytes());
    head
}

/// Reads the beginning of a snapshot, and returns the beginning of its backup. The rest of the snapshot follows.
///
/// The signing key is left out. With it, whoever has the backup could forge tokens for the running cluster.
pub fn begin(cluster_id: ClusterId, snapshot: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut start = [0; super::MAGIC.len() + size_of_val(&super::FORMAT) + 1];
    snapshot.read_exact(&mut start)?;
    let kept = match &start[..] {
        [kept @ .., KIND_SIGNING_KEY] => {
            // The rest of the frame: its length, its checksum and its body.
            snapshot.read_exact(&mut [0; 2 * size_of::<u32>() + SigningKey::BYTES])?;
            kept
        }
        all => all,
    };
    Ok([&head(cluster_id), kept].concat())
}

/// Reads the head of a backup, and returns the id of the cluster. The snapshot follows.
pub fn read_head(source: &mut impl Read) -> Result<ClusterId, SnapshotError> {
    let damaged = |what: &str| SnapshotError::Damaged { offset: 0, what: what.to_owned() };
    let (mut fields, mut checksum) = ([0; FIELDS_BYTES], [0; 4]);
    let read = source.read_exact(&mut fields).and_then(|()| source.read_exact(&mut checksum));
    read.map_err(|error| match error.kind() {
        ErrorKind::UnexpectedEof => damaged("the file is too short to be a backup"),
        _ => error.into(),
    })?;
    let (magic, rest) = fields.split_at(MAGIC.len());
    if magic != MAGIC {
        return Err(damaged("this is not a backup"));
    }
    if codec::crc32([&fields[..]]) != u32::from_le_bytes(checksum) {
        return Err(damaged("the head has an invalid checksum"));
    }
    let (mut format, mut cluster_id) = ([0; 4], [0; 8]);
    format.copy_from_slice(&rest[..4]);
    cluster_id.copy_from_slice(&rest[4..]);
    match u32::from_le_bytes(format) {
        FORMAT => Ok(u64::from_le_bytes(cluster_id)),
        format => Err(SnapshotError::newer(format!("a backup of format {format}"))),
    }
}

/// Returns the revision of a backup. Reads only its beginning.
pub fn read_revision(mut source: impl Read) -> Result<Revision, SnapshotError> {
    read_head(&mut source)?;
    Ok(read_header(source)?.revision)
}

/// Reads a whole backup and verifies all its checksums. Uses little memory.
pub fn verify(mut source: impl Read) -> Result<SnapshotSummary, SnapshotError> {
    read_head(&mut source)?;
    super::verify(source)
}

/// Like [`verify`], but also counts the keys and leases. Holds all keys in memory, as a member does.
pub fn inspect(mut source: impl Read) -> Result<VerifiedBackup, SnapshotError> {
    let cluster_id = read_head(&mut source)?;
    let (mut reader, mut index) = (SnapshotReader::begin(source)?, Index::default());
    while let Some(records) = reader.next_records()? {
        for record in records {
            index.insert(&record.key, record.meta, None);
        }
    }
    let leases = reader.leases.after(0).count() as u64;
    let times = reader.times.since(reader.header.compact_revision);
    let requires_login = reader.leases.auth.is_enabled();
    let snapshot = reader.summary();
    let summary = BackupSummary {
        cluster_id,
        revision: snapshot.header.revision,
        compact_revision: snapshot.header.compact_revision,
        first_time_ms: times.first().map(|first| first.unix_ms),
        last_time_ms: times.last().map(|last| last.unix_ms),
        keys: index.live(),
        leases,
        bytes: HEAD_BYTES as u64 + snapshot.bytes,
    };
    Ok(VerifiedBackup { summary, times, requires_login })
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use quorate_types::{Delete, KeyRange, LogId, Put, SessionSeq, ttl_lease};

    use super::*;
    use crate::{
        state::{
            Command, GrantLease, Operation, ReadError, StateMachine,
            snapshot::{ENDED_LEASE_TTL_MS, Restored, SnapshotHeader},
        },
        storage::MemoryEngine,
    };

    fn apply(machine: &mut StateMachine, command: impl Into<Command>) {
        let mut batch = machine.begin();
        let at = LogId { term: 1, index: machine.applied().map_or(0, |at| at.index + 1) };
        batch.apply(at, &command.into()).unwrap();
        machine.commit(batch).unwrap();
    }

    fn put(machine: &mut StateMachine, key: &'static str, lease: u64) {
        apply(machine, Operation::Put(Put { key: key.into(), value: "v".into(), lease, prev_kv: false }));
    }

    fn lease(lease: u64, session: bool) -> Operation {
        let (leases_max, sessions_max) = (9, 9);
        let grant =
            GrantLease { lease, ttl_ms: 9000, session, leases_max, sessions_max, generated_id_min: 0 };
        Operation::Grant(grant)
    }

    /// A state at revision 5 with the keys `a` and `b`, a deleted key, and a lease. A time is recorded for
    /// revision 4.
    fn filled() -> StateMachine {
        let mut machine = StateMachine::open(Arc::new(MemoryEngine::default())).unwrap();
        apply(&mut machine, lease(7, false));
        put(&mut machine, "a", 0);
        put(&mut machine, "b", 7);
        put(&mut machine, "c", 0);
        apply(&mut machine, Operation::Time { unix_ms: 9000 });
        let delete = Delete { keys: KeyRange::key("c"), prev_kv: false };
        apply(&mut machine, Operation::Delete(delete));
        machine
    }

    fn backup_of(machine: &StateMachine) -> Vec<u8> {
        let mut backup = head(42);
        machine.pin().write(&mut backup).unwrap();
        backup
    }

    /// Restores a backup as of `revision`. The new state begins at revision 1000.
    fn restore(backup: &[u8], revision: Revision) -> Restored {
        let mut source = backup;
        assert_eq!(read_head(&mut source).unwrap(), 42);
        let at = LogId { term: 0, index: 900 };
        let begin =
            |header| SnapshotHeader { applied: Some(at), revision: 1000, compact_revision: 1000, ..header };
        StateMachine::restore(Arc::new(MemoryEngine::default()), source, revision, begin).unwrap()
    }

    #[test]
    fn inspect_summarizes_a_backup() {
        let backup = backup_of(&filled());
        let expected = BackupSummary {
            cluster_id: 42,
            revision: 5,
            compact_revision: 1,
            first_time_ms: Some(9000),
            last_time_ms: Some(9000),
            keys: 2,
            leases: 1,
            bytes: backup.len() as u64,
        };
        let VerifiedBackup { summary, times, .. } = inspect(&backup[..]).unwrap();
        assert_eq!(summary, expected);
        assert_eq!(times.at(10_000).unwrap().revision, 4);
    }

    #[test]
    fn damage_at_any_byte_is_detected() {
        let backup = backup_of(&filled());
        for at in 0..backup.len() {
            assert!(inspect(&backup[..at]).is_err(), "truncated to {at} bytes");
            for bit in 0..8 {
                let mut damaged = backup.clone();
                damaged[at] ^= 1 << bit;
                assert!(inspect(&damaged[..]).is_err(), "bit {bit} of byte {at} was flipped");
            }
        }
        assert!(inspect(&[&backup[..], b"x"].concat()[..]).is_err(), "a byte was added");
    }

    #[test]
    fn every_revision_can_be_restored_with_the_same_data() {
        let old = filled();
        let backup = backup_of(&old);
        for revision in 1..=5 {
            let restored = restore(&backup, revision).machine.reader();
            assert_eq!(
                restored.hash(0).unwrap().hash,
                old.reader().hash(revision).unwrap().hash,
                "{revision}"
            );
            assert!(matches!(restored.hash(5), Err(ReadError::Compacted { compacted: 1000, .. })));
            assert_eq!(restored.times(), RevisionTimes::default());
        }
        let mut newest = restore(&backup, 5).machine;
        assert_eq!(newest.reader().leases(0, 9).0, old.reader().leases(0, 9).0);
        put(&mut newest, "d", 0);
        assert_eq!(newest.reader().view().revision, 1001);
    }

    /// Without its lease, a lock that was held at the restored revision would never be released.
    #[test]
    fn a_lease_revoked_after_the_restored_revision_is_granted_again() {
        let mut old = filled();
        apply(&mut old, lease(8, false));
        apply(&mut old, Operation::Revoke(7));
        let restored = restore(&backup_of(&old), 4);
        assert_eq!(restored.leases_granted_again, 1);
        assert_eq!(restored.keys_with_unknown_ttl, ["b"]);
        let reader = restored.machine.reader();
        assert_eq!(reader.lease(7).unwrap().ttl_ms, ENDED_LEASE_TTL_MS);
        assert_eq!(reader.keys_of_lease(7, b"").keys, ["b"]);
        assert!(reader.lease(8).is_some(), "a lease that was granted later is kept");
    }

    #[test]
    fn every_key_on_the_ended_lease_of_a_put_gets_its_time_to_live_back() {
        let (mut old, id) = (filled(), ttl_lease::id_for(b"own", Duration::from_secs(9), 1));
        apply(&mut old, lease(id, false));
        put(&mut old, "guest", id);
        put(&mut old, "own", id);
        apply(&mut old, Operation::Revoke(id));
        for revision in [6, 7] {
            let restored = restore(&backup_of(&old), revision);
            assert_eq!(restored.machine.reader().lease(id).unwrap().ttl_ms, 9000);
            assert_eq!((restored.leases_granted_again, restored.keys_with_unknown_ttl.len()), (1, 0));
        }
    }

    /// If the response were kept, a retry would report success for a write that the restored state does not
    /// contain.
    #[test]
    fn the_response_to_a_later_write_is_dropped() {
        let mut old = filled();
        apply(&mut old, lease(9, true));
        let request = |seq| Some(SessionSeq { id: 9, seq, ack_below: 0 });
        let write = |key: &'static str| Operation::Put(Put { key: key.into(), ..Put::default() });
        for (seq, key) in [(1, "early"), (2, "late")] {
            apply(&mut old, Command { session: request(seq), ..write(key).into() });
        }
        let mut restored = restore(&backup_of(&old), 6).machine;
        let mut repeat = |seq| {
            let mut batch = restored.begin();
            let at = LogId { term: 1, index: 900 + seq };
            let command = Command { session: request(seq), ..write("repeated").into() };
            let applied = batch.apply(at, &command).unwrap();
            restored.commit(batch).unwrap();
            applied.deduplicated
        };
        assert!(repeat(1) && !repeat(2));
    }
}
