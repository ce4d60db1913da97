//! The released types: each struct can be built from exactly these fields, each enum has exactly these
//! variants, and each type implements at least these traits.

use std::{
    collections::BTreeMap,
    fmt::{Debug, Display},
    hash::Hash,
    io,
    path::PathBuf,
    str::FromStr,
    time::Duration,
};

use quorate::{recipes::LockOptions, *};
use quorate_client::pb::v1;
use serde::{Serialize, de::DeserializeOwned};

/// Builds each struct with a literal.
macro_rules! structs {
    ($($name:ident { $($field:ident: $type:ty),* $(,)? })*) => {
        $(const _: fn($($type),*) -> $name = |$($field),*| $name { $($field),* };)*
    };
}

/// Reads the fields of structs that may get more.
macro_rules! growing_structs {
    ($($name:ident { $($field:ident: $type:ty),* $(,)? })*) => {
        $($(const _: fn($name) -> $type = |value| value.$field;)*)*
    };
}

/// Matches each enum without a wildcard, and builds each variant.
macro_rules! enums {
    ($($name:ident { $($variant:ident $(($($tuple:tt)*))? $({ $($named:tt)* })?),* $(,)? })*) => {$(
        const _: fn($name) = |value| match value { $($name::$variant { .. } => ()),* };
        $(variant!($name $variant $(($($tuple)*))? $({ $($named)* })?);)*
    )*};
}

macro_rules! variant {
    ($name:ident $variant:ident) => { const _: fn() -> $name = || $name::$variant; };
    ($name:ident $variant:ident ($type:ty)) => { const _: fn($type) -> $name = $name::$variant; };
    ($name:ident $variant:ident { $($field:ident: $type:ty),* }) => {
        const _: fn($($type),*) -> $name = |$($field),*| $name::$variant { $($field),* };
    };
}

macro_rules! implement {
    ($([$($bound:tt)*] $($type:ty),*;)*) => {$(
        const _: () = {
            const fn check<T: $($bound)*>() {}
            $(check::<$type>();)*
        };
    )*};
}

type Written = WriteAnswer<()>;

const _: fn(NodeId, ClusterId, Revision, LeaseId) -> [u64; 4] = |a, b, c, d| [a, b, c, d];

structs! {
    Acquire { name: Bytes, session: LeaseId, mode: LockMode, value: Bytes }
    BackupAnswer { header: Header, evidence: Evidence, parts: BackupStream }
    CallOptions {
        timeout: Option<Duration>, request_id: Option<String>, session: Option<SessionSeq>, guards: Vec<Guard>,
    }
    ChangedMembers { header: Option<v1::Header>, id: u64, members: Vec<Member> }
    Compare { keys: KeyRange, operator: Operator, target: CompareTarget }
    Consistency { level: Level, route: Route }
    Delete { keys: KeyRange, prev_kv: bool }
    DeleteResult { deleted: u64, prev_kvs: Vec<KeyValue> }
    ElectionLeader { header: Header, leader: Option<KeyValue> }
    Evidence {
        level_asked: Level, level_served: Level, mechanism: Mechanism, served_by: NodeId, role: MemberRole,
        leader_id: Option<NodeId>, read_index: Option<u64>, staleness_bound: Option<Duration>,
        leader_contact_age: Option<Duration>, waited: Waited,
    }
    GetAnswer { header: Header, kv: Option<KeyValue>, evidence: Evidence }
    Grant { id: LeaseId, ttl: Duration, session: bool }
    Granted { id: LeaseId, ttl: Duration }
    Guard { owner_key: Bytes, fencing_token: Revision }
    Header {
        cluster_id: ClusterId, member_id: NodeId, term: u64, revision: Revision, applied_index: u64,
        request_id: String,
    }
    Held { owner_key: Bytes, fencing_token: Revision, header: Header }
    KeptAlive { header: Header, id: LeaseId, ttl: Duration }
    KeyRange { start: Bytes, end: Option<Bytes> }
    KeyValue {
        key: Bytes, value: Bytes, create_revision: Revision, mod_revision: Revision, version: u64, lease: LeaseId,
    }
    Lag { id: u64, matched_index: Option<u64>, entries: u64 }
    LeaderHint { id: NodeId, client_addr: String }
    LeaseInfo {
        header: Header, id: LeaseId, ttl: Duration, remaining: Duration, session: bool, key_count: u64,
        keys: Vec<Bytes>, more: bool,
    }
    LeaseList { header: Header, leases: Vec<LeaseSummary>, more: bool }
    LeaseSummary { id: LeaseId, ttl: Duration, session: bool, key_count: u64 }
    LockEntry { kv: KeyValue, mode: LockMode, holds: bool }
    LockOptions { name: Bytes, mode: LockMode, ttl: Duration, wait: Option<Duration>, value: Bytes }
    LockState { header: Header, entries: Vec<LockEntry>, more: bool }
    Member {
        id: u64, peer_addr: String, client_addr: String, voter: bool, is_leader: bool, is_replica: bool,
        replaces: u64, is_expected: bool,
    }
    MemberAddr { peer: String, client: String }
    NewMember { peer_addr: String, client_addr: String, is_replica: bool, replaces: NodeId }
    Put { key: Bytes, value: Bytes, lease: LeaseId, prev_kv: bool }
    Range {
        keys: KeyRange, revision: Revision, limit: u64, sort_by: SortBy, descending: bool, keys_only: bool,
        count_only: bool, min_mod_revision: Revision, max_mod_revision: Revision, min_create_revision: Revision,
        max_create_revision: Revision,
    }
    RangeAnswer { header: Header, result: RangeResult, evidence: Evidence }
    RangeResult { kvs: Vec<KeyValue>, count: u64, more: bool }
    Revoked { deleted: u64 }
    Scan { keys: KeyRange, revision: Revision, keys_only: bool }
    ScanAnswer { header: Header, evidence: Evidence, chunks: ScanStream }
    ScheduledBackups { completed: u64, failed: u64, completed_at_ms: Option<u64>, error: Option<String> }
    SessionSeq { id: LeaseId, seq: u64, ack_below: u64 }
    Stage { name: String, count: u64, mean_us: u64, p50_us: u64, p99_us: u64, max_us: u64 }
    StateHash { header: Header, hash: u128, revision: Revision, keys: u64, leases_hash: u128 }
    TlsFiles { ca: PathBuf, cert: PathBuf, key: PathBuf }
    Txn { compares: Vec<Compare>, then_ops: Vec<Op>, else_ops: Vec<Op> }
    TxnResult { succeeded: bool, results: Vec<OpResult> }
    Waited { quorum: Duration, apply: Duration }
    Watch {
        keys: KeyRange, start_revision: Revision, no_put: bool, no_delete: bool, prev_kv: bool,
        progress_interval: Option<Duration>,
    }
    WatchEvent { deleted: bool, kv: KeyValue, prev_kv: Option<KeyValue> }
    WriteEvidence { log_index: u64, log_term: u64, deduplicated: bool }
    Written { header: Header, result: (), write: WriteEvidence }
}

growing_structs! {
    Config {
        id: NodeId, data_dir: PathBuf, members: BTreeMap<NodeId, MemberAddr>, join: Vec<String>, learner: bool,
        replace: NodeId, advertise_peer: String, advertise_client: String, listen_peer: String,
        listen_client: String, peer_dial: BTreeMap<NodeId, String>, tls_cert: PathBuf, tls_key: PathBuf,
        tls_client_ca: PathBuf, peer_tls_cert: PathBuf, peer_tls_key: PathBuf, peer_tls_ca: PathBuf,
        log_store: LogStoreKind, heartbeat: Duration, election_timeout_min: Duration,
        election_timeout_max: Duration, clock_drift_max: f64, lease_margin: Duration,
        staleness_interval: Duration, default_timeout: Duration, timeout_max: Duration,
        shutdown_timeout: Duration, snapshot_log_bytes: u64, history_kept: Duration, log_entries_kept: u64,
        entry_cache_bytes: usize, engine_cache_bytes: u64, free_bytes_min: u64, index_bytes_max: u64,
        backup_to: String, backup_every: Duration, backup_keep: usize, limits: Limits,
    }
    Limits {
        key_bytes_max: usize, value_bytes_max: usize, request_bytes_max: usize, txn_ops_max: usize,
        txn_depth_max: usize, range_pairs_max: usize, range_bytes_max: usize, inflight_writes_max: usize,
        inflight_reads_max: usize, client_bytes_max: Option<usize>, guards_max: usize, lease_ttl_min: Duration,
        lease_ttl_max: Duration, leases_max: usize, sessions_max: usize, watches_per_stream_max: usize,
        watches_max: usize, lock_permits_max: u32,
    }
    Status {
        header: Header, role: MemberRole, leader_id: Option<NodeId>, commit_index: u64, first_log_index: u64,
        last_log_index: u64, snapshot_index: u64, compact_revision: Revision, keys: u64, log_bytes: u64,
        state_bytes: u64, free_disk_bytes: u64, log_format: u32, leases: usize, watches: usize,
        watch_bytes: u64, session_bytes: u64, low_space: Option<Error>, ready: bool, uptime: Duration,
        leader_contact_age: Option<Duration>, lag: Vec<Lag>, log_store: LogStoreKind, stages: Vec<Stage>,
        backups: ScheduledBackups,
    }
}

enums! {
    Alarm { NoSpace, Corrupt }
    CompareTarget { Value(Bytes), Version(u64), CreateRevision(Revision), ModRevision(Revision), Lease(LeaseId) }
    Error {
        Invalid(String),
        TooLarge { what: String, limit: u64, actual: u64 },
        Compacted { requested: Revision, compacted: Revision },
        FutureRevision { requested: Revision, current: Revision },
        LeaseNotFound(u64),
        LeaseExists(u64),
        KeyNotFound(Bytes),
        Alarm(Alarm),
        SessionExpired(u64),
        SessionSeq { seq: u64, acknowledged_below: u64 },
        LockLost { owner_key: Bytes, token: Revision, current_token: Revision },
        NotLeader { leader: Option<LeaderHint> },
        WrongRoute { asked: String, member: NodeId, role: String, leader: Option<LeaderHint> },
        NoLeader,
        NoQuorum,
        NotReady(String),
        ShuttingDown,
        LeaseExpired,
        TooStale { have: Option<Duration>, want: Duration },
        WaitTimeout { have: Revision, want: Revision },
        Deadline { waiting_for: String, maybe_committed: bool },
        UnknownOutcome(String),
        Overloaded { what: String, limit: u64, retry_after: Duration },
        NoSpace { member: NodeId, unit: String, free: u64, needed: u64 },
        Stopped(String),
        Connection { endpoint: String, why: String, maybe_committed: bool },
        Protocol(String),
        WrongCluster(String),
        MemberNotFound(NodeId),
        ChangeRefused(String),
        Removed(NodeId),
    }
    Level {
        Linearizable, Log, Lease, LeaseOrIndex, LeaderLocal, Bounded { max_age: Duration },
        Session { min_revision: Revision }, Eventual,
    }
    LockMode { Exclusive, Shared, Permits(u32) }
    LockProgress { Queued { owner_key: Bytes, position: u64 }, Granted(Held) }
    LogStoreKind { Wal, Sled, Memory }
    Mechanism { ReadIndex, LogEntry, LeaderLease, Local, StalenessBound }
    MemberChange {
        Add(NewMember), Promote(NodeId), Demote(NodeId), Remove(NodeId),
        Update { id: NodeId, peer_addr: String, client_addr: String }, Lead(NodeId), Upgrade,
    }
    MemberRole { Leader, Follower, Candidate, Learner, Stopped }
    Op { Put(Put), Delete(Delete), Range(Range), Txn(Txn) }
    Operator { Equal, NotEqual, Greater, Less }
    OpResult { Put(Option<KeyValue>), Delete(DeleteResult), Range(RangeResult), Txn(TxnResult) }
    Route { Any, Nearest, Leader, Follower, Member(NodeId) }
    ServerError {
        Config(Error), Listen { field: String, address: String, why: io::Error }, Start(Error), Serve(String),
        Failed(String), Removed(String), Shutdown(Error),
    }
    SortBy { Key, Version, CreateRevision, ModRevision, Value }
    WatchUpdate { Created(Header), Events { header: Header, events: Vec<WatchEvent> }, Progress(Header) }
}

implement! {
    [Copy + Debug + Eq + Send + Sync]
        Alarm, Consistency, Grant, Granted, Lag, LeaseSummary, Level, LockMode, LogStoreKind, Mechanism,
        MemberRole, Operator, Revoked, Route, SessionSeq, SortBy, Waited, WriteEvidence;
    [Clone + Debug + Eq + Send + Sync]
        Acquire, Compare, CompareTarget, Delete, DeleteResult, ElectionLeader, Error, Evidence, GetAnswer, Guard,
        Header, Held, KeptAlive, KeyRange, KeyValue, LeaderHint, LeaseInfo, LeaseList, Limits, LockEntry,
        LockOptions, LockProgress, LockState, Member, MemberAddr, MemberChange, NewMember, Op, OpResult, Put,
        Range, RangeAnswer, RangeResult, ScheduledBackups, Stage, StateHash, Status, TlsFiles, Txn, TxnResult,
        Watch, WatchEvent, WatchUpdate, Written;
    [Clone + Debug + Send + Sync] CallOptions, ChangedMembers, Client, Config, Scan;
    [Clone + Send + Sync] Node;
    [PartialEq] ChangedMembers, Config;
    [Default]
        CallOptions, Config, Consistency, DeleteResult, Header, LeaderHint, Level, Limits, LockMode, MemberAddr,
        NewMember, Put, RangeResult, Revoked, Route, ScheduledBackups, SortBy, TlsFiles, Txn, TxnResult, Waited,
        WriteEvidence;
    [Display] Alarm, Level, LockMode, LogStoreKind, Route;
    [FromStr] Level, Route;
    [Hash] Alarm, Guard, KeyRange;
    [Ord] Alarm, MemberAddr;
    [Serialize + DeserializeOwned] Config, Limits, LogStoreKind, MemberAddr;
    [std::error::Error + Send + Sync] Error, ServerError;
}
