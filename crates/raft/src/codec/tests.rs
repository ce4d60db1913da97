//! Tests that old logs stay readable, that values round-trip, and that damaged bytes cause an error
//! rather than a panic.

use std::{collections::BTreeSet, fs, path::PathBuf};

use bytes::Bytes;
use proptest::prelude::*;
use prost::Message;
use quorate_store::{
    log::Record,
    state::{
        Command, EtcdOp, EtcdPut, EtcdRange, EtcdTxn, Expire, ExpiredLease, GrantLease, Operation, SetAlarm,
    },
};
use quorate_types::{
    Alarm, Compare, CompareTarget, Delete, Guard, KeyRange, LogId, MESSAGE_PARTS_MAX, Op, Operator, Put,
    Range, SessionSeq, SortBy, Txn,
};

use super::*;
use crate::{
    types::{Entry, EntryPayload, Membership, Peer, Proposal, RaftLogId, Vote},
    wire as pb,
};

fn command(op: Operation) -> Command {
    Command { request_id: "r1".into(), ..op.into() }
}

fn put(key: &'static str, value: &'static str) -> Put {
    Put { key: key.into(), value: value.into(), lease: 7, prev_kv: true }
}

fn nested(depth: usize) -> Txn {
    let inner = if depth > 1 { vec![Op::Txn(nested(depth - 1))] } else { vec![] };
    Txn { then_ops: inner, ..Txn::default() }
}

/// One command of each kind, with every field set.
fn samples() -> Vec<(&'static str, Command)> {
    let range = Range {
        limit: 3,
        sort_by: SortBy::ModRevision,
        descending: true,
        keys_only: true,
        count_only: true,
        min_mod_revision: 4,
        max_mod_revision: 5,
        min_create_revision: 6,
        max_create_revision: 7,
        ..Range::new(KeyRange::all())
    };
    let compare = |operator, target| Compare { keys: KeyRange::key("k"), operator, target };
    let txn = Txn {
        compares: vec![
            compare(Operator::Equal, CompareTarget::Value("v".into())),
            compare(Operator::NotEqual, CompareTarget::Version(1)),
            compare(Operator::Greater, CompareTarget::CreateRevision(2)),
            compare(Operator::Less, CompareTarget::ModRevision(3)),
            compare(Operator::Equal, CompareTarget::Lease(4)),
        ],
        then_ops: vec![Op::Put(put("a", "b")), Op::Range(range), Op::Txn(nested(2))],
        else_ops: vec![Op::Delete(Delete { keys: KeyRange::prefix("p"), prev_kv: false })],
    };
    let grant = GrantLease {
        lease: 300,
        ttl_ms: 5000,
        session: true,
        leases_max: 100_000,
        sessions_max: 20_000,
        generated_id_min: 0,
    };
    let expired = [ExpiredLease { lease: 300, granted_at: 17 }, ExpiredLease { lease: 301, granted_at: 18 }];
    let guarded = Command {
        session: Some(SessionSeq { id: 300, seq: 9, ack_below: 8 }),
        guards: vec![Guard { owner_key: "lock/300".into(), fencing_token: 12 }],
        ..command(Operation::Put(put("key", "value")))
    };
    vec![
        ("put", command(Operation::Put(put("key", "value")))),
        ("delete", command(Operation::Delete(Delete { keys: KeyRange::all(), prev_kv: true }))),
        ("txn", command(Operation::Txn(txn))),
        ("compact", command(Operation::Compact(42))),
        ("marker", command(Operation::Marker)),
        ("grant", command(Operation::Grant(grant))),
        ("revoke", command(Operation::Revoke(300))),
        ("expire", command(Operation::Expire(Expire { leases: expired.to_vec(), term: 4 }))),
        ("etcd_txn", command(Operation::EtcdTxn(etcd_txn()))),
        (
            "set_alarm",
            command(Operation::SetAlarm(SetAlarm { member: 2, alarm: Alarm::Corrupt, raised: true })),
        ),
        ("guarded", guarded),
        ("time", command(Operation::Time { unix_ms: 1_782_000_000_000 })),
    ]
}

fn etcd_txn() -> EtcdTxn {
    let put = EtcdOp::Put(EtcdPut { put: put("a", ""), keep_value: true, keep_lease: true });
    let range = Range { revision: 9, limit: 1, sort_by: SortBy::Value, ..Range::new(KeyRange::all()) };
    let delete = EtcdOp::Delete(Delete { keys: KeyRange::key("d"), prev_kv: true });
    let nested = EtcdTxn { then_ops: vec![delete], ..EtcdTxn::default() };
    let target = CompareTarget::Version(1);
    EtcdTxn {
        compares: vec![Compare { keys: KeyRange::key("k"), operator: Operator::Less, target }],
        then_ops: vec![put, EtcdOp::Range(EtcdRange { range, sorts_page: true })],
        else_ops: vec![EtcdOp::Txn(nested)],
    }
}

fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn from_hex(text: &str) -> Bytes {
    let digits: Vec<u8> = text.trim().bytes().map(|c| (c as char).to_digit(16).unwrap() as u8).collect();
    digits.chunks(2).map(|pair| pair[0] << 4 | pair[1]).collect()
}

/// Every later version must read today's logs. If this test fails, the code has broken the format:
/// fix the code, and do not change the files. Add a file for each new command.
#[test]
fn golden_commands_can_still_be_decoded() {
    let dir = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden/log");
    for (name, expected) in samples() {
        let file = dir.join(format!("{name}.hex"));
        let golden = fs::read_to_string(&file).unwrap_or_else(|_| {
            panic!(
                "{file:?} is missing; it should contain: {}",
                to_hex(&encode_command(expected.clone()).unwrap()[1..])
            )
        });
        assert_eq!(decode_command(from_hex(&golden)).unwrap(), expected, "{name}");
        assert_eq!(
            to_hex(&encode_command(expected.clone()).unwrap()[1..]),
            golden.trim(),
            "{name}: the encoding has changed"
        );
        let payload = [&[COMMAND], &from_hex(&golden)[..]].concat().into();
        let entry = from_record(Record { at: LogId { term: 3, index: 9 }, payload }).unwrap();
        assert!(matches!(entry.payload, EntryPayload::Normal(stored) if **stored.command() == expected));
    }
}

/// Earlier versions stored commands inside an `Entry` message.
#[test]
fn commands_inside_an_entry_message_can_be_read() {
    let entry = &entries()[1];
    let payload = pb::Entry::from(entry).encode_to_vec().into();
    assert_eq!(from_record(Record { at: log_id(entry.log_id), payload }).unwrap(), *entry);
}

#[test]
fn a_record_without_an_entry_is_an_error() {
    let error = |payload: &'static [u8]| {
        from_record(Record { at: LogId::default(), payload: payload.into() }).unwrap_err()
    };
    assert_eq!(error(&[]), CodecError::Missing("Entry.id"));
    assert_eq!(error(&[COMMAND]), CodecError::Newer("command"));
    assert!(matches!(error(&[COMMAND, 0xff]), CodecError::Malformed { what: "Command", .. }));
}

#[test]
fn an_unknown_command_is_attributed_to_a_newer_version() {
    // request_id "r1", followed by a message in field 99, which no version defines.
    let bytes = Bytes::from_static(&[0x0a, 2, b'r', b'1', 0x9a, 0x06, 0]);
    let error = decode_command(bytes).unwrap_err();
    assert_eq!(error, CodecError::Newer("command"));
    assert_eq!(error.to_string(), "unknown command: written by a newer version; upgrade this member first");
}

#[test]
fn an_unknown_payload_is_not_mistaken_for_a_blank_entry() {
    let entry = pb::Entry { id: Some(pb::LogId { term: 1, index: 2 }), ..pb::Entry::default() };
    assert_eq!(entry_from_pb(entry).unwrap_err(), CodecError::Newer("entry"));
}

#[test]
fn an_unknown_operator_is_an_error() {
    let compare = pb::Compare {
        keys: Some(pb::KeyRange::default()),
        operator: 4,
        target: Some(pb::compare::Target::Version(1)),
    };
    let error = Compare::try_from(compare).unwrap_err();
    assert_eq!(error, CodecError::UnknownValue { what: "Compare.operator", value: 4 });
}

#[test]
fn transactions_that_are_nested_too_deeply_are_refused() {
    let deepest = command(Operation::Txn(nested(TXN_DEPTH_MAX)));
    assert_eq!(decode_command(encode_command(deepest.clone()).unwrap().slice(1..)).unwrap(), deepest);
    let deeper = command(Operation::Txn(nested(TXN_DEPTH_MAX + 1)));
    assert_eq!(encode_command(deeper).unwrap_err(), CodecError::TooDeep { actual: TXN_DEPTH_MAX + 1 });
}

#[test]
fn a_transaction_with_too_many_parts_is_replayed_and_replicated_but_not_proposed() {
    let then_ops = vec![Op::Put(put("k", "v")); MESSAGE_PARTS_MAX + 1];
    let huge = command(Operation::Txn(Txn { then_ops, ..Txn::default() }));
    let payload = encode_command(huge.clone()).unwrap();
    assert!(matches!(Proposal::new(huge.clone()), Err(CodecError::Malformed { .. })));
    assert!(matches!(Proposal::forwarded(&payload[1..]), Err(CodecError::Malformed { .. })));

    let replayed = from_record(Record { at: LogId::default(), payload }).unwrap();
    let replicated = entry_from_pb(pb::Entry::from(&replayed)).unwrap();
    assert!(matches!(replicated.payload, EntryPayload::Normal(proposal) if **proposal.command() == huge));
}

#[test]
fn a_thousand_nested_messages_are_an_error() {
    let mut bytes = Vec::new();
    for _ in 0..1000 {
        let inner = std::mem::take(&mut bytes);
        let txn = pb::Txn { then_ops: vec![], ..pb::Txn::default() }.encode_to_vec();
        assert!(txn.is_empty());
        // Op { txn { then_ops: [inner] } } encoded by hand, because prost would recurse.
        let then_ops = [vec![0x12], varint(inner.len()), inner].concat();
        bytes = [vec![0x22], varint(then_ops.len()), then_ops].concat();
    }
    let txn = [vec![0x12], varint(bytes.len()), bytes].concat();
    let command = [vec![0x62], varint(txn.len()), txn].concat();
    assert!(matches!(decode_command(command.into()), Err(CodecError::Malformed { .. })));
}

fn varint(mut value: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    while value >= 0x80 {
        bytes.push(value as u8 | 0x80);
        value >>= 7;
    }
    bytes.push(value as u8);
    bytes
}

fn membership() -> Membership {
    let peer =
        |n: u64| Peer { peer_addr: format!("p{n}:1"), client_addr: format!("c{n}:1"), ..Peer::default() };
    let nodes = (1..=4).map(|id| (id, peer(id))).collect::<std::collections::BTreeMap<_, _>>();
    Membership::new(vec![BTreeSet::from([1, 2]), BTreeSet::from([2, 3])], nodes).unwrap()
}

fn entries() -> Vec<Entry> {
    let entry = |index, payload| Entry { log_id: RaftLogId::new_term_index(3, index), payload };
    let proposal = Proposal::new(samples().remove(0).1).unwrap();
    vec![
        entry(7, EntryPayload::Blank),
        entry(8, EntryPayload::Normal(proposal)),
        entry(9, EntryPayload::Membership(membership())),
        entry(10, EntryPayload::Membership(Membership::default())),
    ]
}

#[test]
fn entries_round_trip_through_the_log() {
    for entry in entries() {
        assert_eq!(from_record(to_record(&entry)).unwrap(), entry);
    }
}

#[test]
fn a_misplaced_entry_is_detected() {
    let record = to_record(&entries()[0]);
    let error = from_record(Record { at: LogId { term: 3, index: 9 }, ..record }).unwrap_err();
    assert_eq!(error.to_string(), "the entry at 3.9 has log id 3.7");
}

#[test]
fn contradictory_memberships_are_errors() {
    let good = pb::Membership::from(&membership());
    let mut twice = good.clone();
    twice.nodes.push(twice.nodes[0].clone());
    let mut unknown = good.clone();
    unknown.configs[0].ids.push(99);
    let mut empty = good.clone();
    empty.configs[1].ids.clear();
    let mut repeated = good.clone();
    repeated.configs[0].ids.push(1);
    for bad in [twice, unknown, empty, repeated] {
        assert!(matches!(membership_from_pb(bad), Err(CodecError::Membership(_))));
    }
    assert_eq!(membership_from_pb(good).unwrap(), membership());
}

#[test]
fn votes_and_log_ids_round_trip() {
    for vote in [Vote::new(3, 7), Vote::new_committed(3, 7)] {
        assert_eq!(Vote::from(pb::Vote::from(vote)), vote);
        assert_eq!(raft_vote(log_vote(vote)), vote);
    }
    let id = RaftLogId::new_term_index(3, 9);
    assert_eq!(RaftLogId::from(pb::LogId::from(id)), id);
    assert_eq!(raft_log_id(log_id(id)), id);
}

fn bytes() -> impl Strategy<Value = Bytes> {
    prop::collection::vec(any::<u8>(), 0..20).prop_map(Bytes::from)
}

fn keys() -> impl Strategy<Value = KeyRange> {
    (bytes(), prop::option::of(bytes())).prop_map(|(start, end)| KeyRange { start, end })
}

fn any_put() -> impl Strategy<Value = Put> {
    (bytes(), bytes(), any::<u64>(), any::<bool>()).prop_map(|(key, value, lease, prev_kv)| Put {
        key,
        value,
        lease,
        prev_kv,
    })
}

fn any_delete() -> impl Strategy<Value = Delete> {
    (keys(), any::<bool>()).prop_map(|(keys, prev_kv)| Delete { keys, prev_kv })
}

fn any_compare() -> impl Strategy<Value = Compare> {
    let target = prop_oneof![
        bytes().prop_map(CompareTarget::Value),
        any::<u64>().prop_map(CompareTarget::Version),
        any::<u64>().prop_map(CompareTarget::CreateRevision),
        any::<u64>().prop_map(CompareTarget::ModRevision),
        any::<u64>().prop_map(CompareTarget::Lease),
    ];
    let operator =
        prop::sample::select(vec![Operator::Equal, Operator::NotEqual, Operator::Greater, Operator::Less]);
    (keys(), operator, target).prop_map(|(keys, operator, target)| Compare { keys, operator, target })
}

fn any_range() -> impl Strategy<Value = Range> {
    let sort = vec![SortBy::Key, SortBy::Version, SortBy::CreateRevision, SortBy::ModRevision, SortBy::Value];
    (keys(), any::<[u64; 5]>(), any::<[bool; 3]>(), prop::sample::select(sort)).prop_map(
        |(keys, numbers, [descending, keys_only, count_only], sort_by)| Range {
            limit: numbers[0],
            sort_by,
            descending,
            keys_only,
            count_only,
            min_mod_revision: numbers[1],
            max_mod_revision: numbers[2],
            min_create_revision: numbers[3],
            max_create_revision: numbers[4],
            ..Range::new(keys)
        },
    )
}

fn any_txn() -> impl Strategy<Value = Txn> {
    let leaf = prop_oneof![
        any_put().prop_map(Op::Put),
        any_delete().prop_map(Op::Delete),
        any_range().prop_map(Op::Range)
    ];
    let op = leaf.prop_recursive(3, 12, 3, |op| {
        let ops = prop::collection::vec(op, 0..3);
        (prop::collection::vec(any_compare(), 0..3), ops.clone(), ops)
            .prop_map(|(compares, then_ops, else_ops)| Op::Txn(Txn { compares, then_ops, else_ops }))
    });
    let ops = prop::collection::vec(op, 0..3);
    (prop::collection::vec(any_compare(), 0..3), ops.clone(), ops)
        .prop_map(|(compares, then_ops, else_ops)| Txn { compares, then_ops, else_ops })
}

fn any_command() -> impl Strategy<Value = Command> {
    let op = prop_oneof![
        any_put().prop_map(Operation::Put),
        any_delete().prop_map(Operation::Delete),
        any_txn().prop_map(Operation::Txn),
        any::<u64>().prop_map(Operation::Compact),
        Just(Operation::Marker),
        any::<([u64; 5], bool)>().prop_map(|(numbers, session)| {
            let [lease, ttl_ms, leases_max, sessions_max, generated_id_min] = numbers;
            Operation::Grant(GrantLease {
                lease,
                ttl_ms,
                session,
                leases_max,
                sessions_max,
                generated_id_min,
            })
        }),
        any::<u64>().prop_map(Operation::Revoke),
        any::<u64>().prop_map(|unix_ms| Operation::Time { unix_ms }),
        (prop::collection::vec(any::<(u64, u64)>(), 0..4), any::<u64>()).prop_map(|(leases, term)| {
            let expired = |(lease, granted_at)| ExpiredLease { lease, granted_at };
            Operation::Expire(Expire { leases: leases.into_iter().map(expired).collect(), term })
        }),
    ];
    let session = prop::option::of(any::<[u64; 3]>().prop_map(|[id, seq, ack_below]| SessionSeq {
        id,
        seq,
        ack_below,
    }));
    let guard =
        (bytes(), any::<u64>()).prop_map(|(owner_key, fencing_token)| Guard { owner_key, fencing_token });
    ("[a-z0-9]{0,8}", session, prop::collection::vec(guard, 0..3), op)
        .prop_map(|(request_id, session, guards, op)| Command { request_id, session, guards, ..op.into() })
}

proptest! {
    #[test]
    fn commands_round_trip(command in any_command()) {
        let proposal = Proposal::new(command.clone()).unwrap();
        prop_assert_eq!(&**proposal.command(), &command);
        prop_assert_eq!(Proposal::decode(&proposal.encoded()).unwrap(), proposal);
    }

    #[test]
    fn garbage_never_panics(garbage in prop::collection::vec(any::<u8>(), 0..200)) {
        let garbage = Bytes::from(garbage);
        let _ = check_parts(&garbage);
        let _ = decode_command(garbage.clone());
        let _ = from_record(Record { at: LogId::default(), payload: garbage });
    }

    #[test]
    fn damaged_commands_never_panic(
        command in any_command(),
        at in any::<prop::sample::Index>(),
        bit in 0..8u8,
    ) {
        let mut bytes = encode_command(command).unwrap()[1..].to_vec();
        if !bytes.is_empty() {
            let at = at.index(bytes.len());
            bytes[at] ^= 1u8 << bit;
        }
        let _ = check_parts(&bytes);
        let _ = decode_command(bytes.into());
    }
}

/// A member that adopted a vote with the largest possible term would overflow when computing the next term.
#[test]
fn answers_with_an_impossible_term_are_refused() {
    use pb::append_reply::Result as Reply;
    let greater = |term| pb::AppendReply {
        takes_notices: false,
        health: None,
        result: Some(Reply::HigherVote(pb::Vote { term, node_id: 1, committed: false })),
        promise_ms: 0,
        low_space: None,
    };
    append_reply(greater(TERM_MAX), None, None).expect("control: a possible term").unwrap_err();
    assert_eq!(append_reply(greater(u64::MAX), None, None).unwrap_err(), CodecError::TermTooLarge(u64::MAX));
}
