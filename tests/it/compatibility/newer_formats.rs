//! Data of a format that this build does not know is refused as that. It is never handled as damage.

use std::{fs, path::Path};

use quorate_raft::{
    codec::{COMMAND, decode_membership, encode_membership},
    types::{Membership, Peer},
};
use quorate_store::{
    log::{self, Owner, Record},
    state::StateMachine,
    storage::{Batch, DiskGenerations, Generations, Key},
};
use quorate_types::LogId;

use super::{
    members::Members,
    release::{CLUSTER, Release, WAL, files},
};
use crate::support::cli::{self, Done};

const NEWER: u8 = 99;

fn assert_refused_as_newer(done: &Done) {
    assert!(done.code != Some(0) && done.stderr.contains("written by a newer version"), "{done:?}");
    assert!(!done.stderr.contains("damaged") && !done.stderr.contains("lost entries"), "{done:?}");
}

/// Changes a recorded data directory, and checks that `serve` and `recover` refuse it and keep it.
fn assert_refused(change: impl FnOnce(&Path)) {
    let members = Members::of(&Release::second(), CLUSTER);
    let (id, dir) = (members.find(true), members.data_dir(members.find(true)));
    change(&dir);
    let kept = || (members.snapshot(id), fs::read(dir.join("state/CURRENT")).unwrap());
    let before = kept();
    assert_refused_as_newer(&cli::finish(members.command("serve", id)));
    assert_refused_as_newer(&members.recover(id));
    assert_eq!(kept(), before, "the snapshot or the state was replaced");
    assert!(!fs::read_to_string(dir.join("identity.toml")).unwrap().contains("lost_entry"));
}

fn edit(file: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(file).unwrap();
    change(&mut bytes);
    fs::write(file, bytes).unwrap();
}

/// Stores a value with a valid checksum in the state.
fn put_sealed(dir: &Path, key: Key, version: u8, body: &[u8]) {
    let checksum = crc32fast::hash(&[&[version], body].concat()).to_le_bytes();
    let mut batch = Batch::default();
    batch.put(key.encode(), [&[version][..], &checksum, body].concat());
    let engine = DiskGenerations::new(dir.join("state"), 1 << 20).open_current().unwrap();
    engine.write(&batch).and_then(|()| engine.flush()).unwrap();
}

#[test_tag::tag(slow)]
#[test]
fn a_newer_identity_is_refused_whatever_its_other_fields_are() {
    assert_refused(|dir| fs::write(dir.join("identity.toml"), "format = 99\nmember = 'one'\n").unwrap());
}

#[test_tag::tag(slow)]
#[test]
fn a_newer_segment_is_refused() {
    assert_refused(|dir| {
        edit(&files(&dir.join("log/wal"), "log")[0], |bytes| {
            let length = u32::from_be_bytes(bytes[16..20].try_into().unwrap()) as usize;
            bytes[32] = NEWER;
            let body = crc32fast::hash(&bytes[28..28 + length]);
            bytes[20..24].copy_from_slice(&body.to_be_bytes());
            let header = crc32fast::hash(&bytes[..24]);
            bytes[24..28].copy_from_slice(&header.to_be_bytes());
        });
    });
}

#[test_tag::tag(slow)]
#[test]
fn an_unknown_command_is_refused() {
    assert_refused(|dir| {
        let survivor = quorate::node::Survivor::open(dir).unwrap();
        let owner = Owner { cluster_id: survivor.cluster_id(), node_id: survivor.id() };
        let last = survivor.last_entry().unwrap();
        drop(survivor);
        let log = log::open(log::Kind::Wal, &dir.join("log"), owner).unwrap();
        // An empty message in field 999.
        let payload = vec![COMMAND, 0xba, 0x3e, 0].into();
        let record = Record { at: LogId { index: last.index + 1, ..last }, payload };
        log.append(vec![record], Box::new(drop)).and_then(|()| log.close()).unwrap();
    });
}

#[test_tag::tag(slow)]
#[test]
fn newer_records_of_the_state_are_refused() {
    let block = Key::Block { main: u64::MAX, sub: 0 };
    for key in [Key::Head, Key::Membership, Key::Compaction, Key::Times, Key::FIRST_LEASES, block] {
        assert_refused(|dir| put_sealed(dir, key, NEWER, b"anything"));
    }
}

#[test_tag::tag(slow)]
#[test]
fn an_unknown_operation_on_a_lease_is_refused() {
    assert_refused(|dir| put_sealed(dir, Key::FIRST_LEASES, 1, &[0, 0, 0, 0, NEWER, 7]));
}

#[test_tag::tag(slow)]
#[test]
fn a_cluster_that_was_upgraded_to_newer_rules_is_refused() {
    assert_refused(|dir| {
        let engine = DiskGenerations::new(dir.join("state"), 1 << 20).open_current().unwrap();
        let (at, encoded) = StateMachine::open(engine).unwrap().membership().unwrap();
        let (old, highest_id) = decode_membership(encoded).unwrap();
        let upgraded = old.nodes().map(|(id, peer)| (*id, Peer { format: NEWER.into(), ..peer.clone() }));
        let upgraded: std::collections::BTreeMap<_, _> = upgraded.collect();
        let encoded = encode_membership(
            &Membership::new(old.get_joint_config().clone(), upgraded).unwrap(),
            highest_id,
        );
        // The log id and the length are small enough to take one byte each.
        let head = [1, at.term as u8, at.index as u8, encoded.len() as u8];
        put_sealed(dir, Key::Membership, 1, &[&head, &encoded[..]].concat());
    });
}

#[test_tag::tag(slow)]
#[test]
fn a_newer_snapshot_is_refused() {
    assert_refused(|dir| edit(&files(&dir.join("snapshots"), "snapshot")[0], |bytes| bytes[8] = NEWER));
}

#[test_tag::tag(slow)]
#[test]
fn a_newer_backup_is_refused() {
    let newer_head: fn(&mut Vec<u8>) = |bytes| {
        bytes[8] = NEWER;
        let checksum = crc32fast::hash(&bytes[..20]);
        bytes[20..24].copy_from_slice(&checksum.to_le_bytes());
    };
    let newer_snapshot: fn(&mut Vec<u8>) = |bytes| bytes[24 + 8] = NEWER;
    for change in [newer_head, newer_snapshot] {
        let members = Members::new(cli::binary(), WAL, tempfile::tempdir().unwrap());
        let backup = members.root().join("backup");
        fs::copy(Release::second().backup(), &backup).unwrap();
        edit(&backup, change);
        assert_refused_as_newer(&cli::run(&["backup", "inspect", backup.to_str().unwrap()]));
        let mut restore = members.command("restore", 1);
        restore.arg(&backup);
        assert_refused_as_newer(&cli::finish(restore));
    }
}
