//! The replicated table of leases and exactly-once sessions. It has no deadlines: the leader tracks each
//! lease's remaining time, and it proposes a command to expire the lease. The table holds only the progress that
//! leaders have recorded for their successors ([`LeaseTimes`]).
//!
//! A session is a lease that also stores the responses to its requests, by sequence number, until
//! the client acknowledges them. A retry gets the stored response and is not applied again.
//!
//! The table is a persistent data structure: a clone costs one pointer, and later changes do not affect it. A
//! batch therefore modifies a clone, which is discarded on refusal, and a snapshot keeps a clone of its own.
//!
//! The keys attached to a lease are stored in the index, not here.

pub mod journal;
pub mod memory;
pub mod op;
pub mod owners;
pub mod stored;

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use quorate_types::{Alarm, LeaseId, NodeId, SESSION_RESPONSES_MAX, SessionSeq};
use rpds::RedBlackTreeMapSync;

use self::{op::LeaseOp, owners::Holdings};
use super::{
    Applied, Auth, Corruption, Rejection,
    apply::{Abort, claims::Claims},
    command::{GrantLease, SetAlarm},
};

/// The total size of stored responses at which a session stops accepting requests. The last response may
/// exceed the limit.
const SESSION_BYTES_MAX: u64 = 8 << 20;

/// The limit on stored response bytes across all sessions, which every member keeps in memory. Once the limit
/// is reached, a session can store only one small response: see [`Leases::check_response`]. With 20,000
/// sessions, the total stays below 100 MiB. Users get more room: see [`Leases::fits_owners_room`].
const ALL_SESSIONS_BYTES_MAX: u64 = 60 << 20;

/// The total size of stored responses at which large responses are refused, so that they cannot crowd out
/// small ones.
const LARGE_RESPONSES_BYTES_MAX: u64 = 48 << 20;

/// The maximum cost of a response that counts as small.
const SMALL_RESPONSE_BYTES_MAX: u64 = 2 << 10;

/// Under [`Rules::V1`](super::Rules::V1), a session that stores more than `V1_SHARE_BYTES` is refused once
/// all sessions store this much.
const V1_ALL_SESSIONS_BYTES_MAX: u64 = 256 << 20;
const V1_SHARE_BYTES: u64 = 16 << 10;

const ALL_SESSIONS_LIMIT: &str = "bytes of unacknowledged responses of all sessions";

/// Approximate memory that a response takes in addition to its own bytes.
const RESPONSE_OVERHEAD_BYTES: u64 = 128;

/// The maximum number of alarms that can be raised at the same time. Alarms are raised per member, so a real
/// cluster stays far below this limit.
const ALARMS_MAX: u64 = 256;

/// The ids that the state machine generates. They are small enough for JavaScript and other JSON parsers to
/// represent exactly. If a client chooses one of them, the generator skips it.
pub const GENERATED_IDS: Range<LeaseId> = 1 << 52..1 << 53;
/// The lowest id that older versions generated.
const GENERATED_ID_MIN_V1: LeaseId = GENERATED_IDS_V1.start;
/// The ids that are generated for etcd's clients, and that older versions generated for all.
pub const GENERATED_IDS_V1: Range<LeaseId> = 1 << 62..(1 << 62) + (1 << 52);

/// The generator does not skip ahead to a chosen id that is further away than this. At 10,000 log entries per
/// second, it would need 14 years to get there.
const SKIP_DISTANCE_MAX: u64 = 1 << 42;
/// How far the generator skips beyond a chosen id, because more ids tend to follow it.
const SKIP_MARGIN: u64 = 1 << 32;
/// The limit on all skips together, which keeps generated ids in their ranges. Beyond it, the generator only avoids
/// leases that exist.
const SKIPPED_IDS_MAX: u64 = 1 << 50;

/// A lease as the replicated state stores it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseRecord {
    pub lease: LeaseId,
    /// Time to live without a keep-alive. 0 means that the lease expired or was revoked, but had too many
    /// keys to delete at once: see [`LeaseRecord::is_ending`].
    pub ttl_ms: u64,
    pub session: bool,
    /// The index of the log entry that granted the lease; 0 if unknown.
    pub granted_at: u64,
}

impl LeaseRecord {
    /// Whether the lease has expired or been revoked, but still has keys to delete. Such a lease cannot be
    /// used, renewed or revoked, and its id cannot be reused yet.
    pub fn is_ending(&self) -> bool {
        self.ttl_ms == 0
    }

    /// Returns this lease marked as ending. An ending lease stores no responses.
    pub(crate) fn ending(self) -> LeaseRecord {
        LeaseRecord { ttl_ms: 0, session: false, ..self }
    }
}

/// What a new leader needs to continue the countdowns of the leases.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseTimes {
    /// The last recorded reading of the lease clock.
    pub clock_ms: u64,
    pub leases: Vec<LeaseTime>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseTime {
    pub record: LeaseRecord,
    /// The reading of the lease clock since which the lease has not been renewed, if one is recorded.
    pub idle_since_ms: Option<u64>,
    /// Whether the lease was granted by the cluster that this one was restored from. It then only runs out.
    pub is_restored: bool,
}

/// The table of all leases. It also holds the other state that is not a key and has no revision.
#[derive(Clone, Default)]
pub(crate) struct Leases {
    alarms: RedBlackTreeMapSync<(Alarm, NodeId), ()>,
    by_id: RedBlackTreeMapSync<LeaseId, Lease>,
    by_owner: RedBlackTreeMapSync<u64, Holdings>,
    pub sessions: u64,
    pub response_bytes: u64,
    pub claims: Claims,
    pub auth: Arc<Auth>,
    clock_ms: u64,
    /// The log index at which this cluster was restored; 0 if it was not.
    restored_at: u64,
    /// The number of ids that the generator has skipped, to avoid those that clients chose.
    skipped_ids: u64,
}

/// A lease in the table. With its id, it fits into an allocation of 64 bytes.
#[derive(Clone)]
struct Lease {
    ttl_ms: u64,
    granted_at: u64,
    /// [`NOT_IDLE`], unless the log has marked the lease as idle.
    idle_since_ms: u64,
    /// The id of the user who granted the lease, if that is known.
    owner: Option<u64>,
    session: Option<Box<Session>>,
}

const _: () = assert!(size_of::<Lease>() <= 48);

/// No lease clock reaches this reading.
const NOT_IDLE: u64 = u64::MAX;

impl Lease {
    fn idle_since_ms(&self) -> Option<u64> {
        Some(self.idle_since_ms).filter(|since_ms| *since_ms != NOT_IDLE)
    }

    fn record(&self, lease: LeaseId) -> LeaseRecord {
        let Lease { ttl_ms, granted_at, .. } = *self;
        LeaseRecord { lease, ttl_ms, session: self.session.is_some(), granted_at }
    }
}

#[derive(Clone, Default)]
struct Session {
    acknowledged_below: u64,
    responses: RedBlackTreeMapSync<u64, Bytes>,
    bytes: u64,
}

impl Session {
    /// Checks that the session can store another response.
    fn check_capacity(&self) -> Result<(), Rejection> {
        let responses = self.responses.size() as u64;
        check_below("unacknowledged responses of a session", SESSION_RESPONSES_MAX as u64, responses)?;
        check_below("bytes of unacknowledged responses of a session", SESSION_BYTES_MAX, self.bytes)
    }

    /// Discards the responses with sequence numbers below `below`.
    fn acknowledge(&mut self, below: u64) {
        self.acknowledged_below = self.acknowledged_below.max(below);
        while let Some((&seq, response)) = self.responses.first()
            && seq < self.acknowledged_below
        {
            self.bytes -= response_cost(response);
            self.responses.remove_mut(&seq);
        }
    }
}

/// Returns [`Rejection::TooMany`] if `actual` has reached `limit`.
fn check_below(what: &str, limit: u64, actual: u64) -> Result<(), Rejection> {
    if actual < limit { Ok(()) } else { Err(Rejection::TooMany { what: what.to_owned(), limit }) }
}

/// Returns the memory that a response takes, in bytes.
fn response_cost(response: &Bytes) -> u64 {
    response.len() as u64 + RESPONSE_OVERHEAD_BYTES
}

impl Leases {
    pub fn count(&self) -> usize {
        self.by_id.size()
    }

    /// Returns a lease, unless it is ending.
    pub fn get(&self, lease: LeaseId) -> Option<LeaseRecord> {
        self.record(lease).filter(|record| !record.is_ending())
    }

    /// Returns whether a lease can hold keys and locks: it exists, and is neither ending nor restored.
    pub fn is_live(&self, lease: LeaseId) -> bool {
        self.get(lease).is_some_and(|record| !self.is_restored(&record))
    }

    /// Returns whether a lease was granted by the cluster that this one was restored from. It may have ended
    /// there, so it only runs out here: it cannot be renewed, takes no new keys, and its guards fail.
    fn is_restored(&self, record: &LeaseRecord) -> bool {
        record.granted_at < self.restored_at
    }

    pub fn times(&self) -> LeaseTimes {
        let time = |(id, lease): (&LeaseId, &Lease)| {
            let record = lease.record(*id);
            LeaseTime { record, idle_since_ms: lease.idle_since_ms(), is_restored: self.is_restored(&record) }
        };
        LeaseTimes { clock_ms: self.clock_ms, leases: self.by_id.iter().map(time).collect() }
    }

    /// Returns a lease, even if it is ending.
    pub fn record(&self, lease: LeaseId) -> Option<LeaseRecord> {
        self.by_id.get(&lease).map(|found| found.record(lease))
    }

    /// Returns the id of the user who granted a lease.
    pub fn owner(&self, lease: LeaseId) -> Option<u64> {
        self.by_id.get(&lease)?.owner
    }

    /// Iterates over the leases with ids above `after`, ending ones included, in order.
    pub fn after(&self, after: LeaseId) -> impl Iterator<Item = LeaseRecord> {
        self.by_id.range(after.saturating_add(1)..).map(|(id, lease)| lease.record(*id))
    }

    /// Generates an id of at least `min` for the lease granted by the log entry at `index`. Generated ids are
    /// never reused, so a late request from a closed session cannot affect a new session.
    pub fn generate_id(&self, min: LeaseId, index: u64) -> LeaseId {
        let min = if min == 0 { GENERATED_ID_MIN_V1 } else { min };
        let mut id = min.saturating_add(index).saturating_add(self.skipped_ids);
        while self.by_id.contains_key(&id) {
            id = id.saturating_add(1);
        }
        id
    }

    /// Returns the operation that keeps the generator from reaching `chosen`, even after that lease has ended.
    /// Returns `None` if the generator, at log entry `index`, is not heading for it.
    pub fn skip_past(&self, chosen: LeaseId, index: u64) -> Option<LeaseOp> {
        let ids = [GENERATED_IDS, GENERATED_IDS_V1].into_iter().find(|ids| ids.contains(&chosen))?;
        let distance = (chosen - ids.start).checked_sub(index.saturating_add(self.skipped_ids))?;
        let total = self.skipped_ids + distance + SKIP_MARGIN;
        (distance <= SKIP_DISTANCE_MAX && total <= SKIPPED_IDS_MAX).then_some(LeaseOp::SkipIds { total })
    }

    /// The raised alarms, in order.
    pub fn alarms(&self) -> impl Iterator<Item = (Alarm, NodeId)> {
        self.alarms.keys().copied()
    }

    /// Whether this alarm is raised for any member.
    pub fn is_raised(&self, alarm: Alarm) -> bool {
        self.alarms().any(|(raised, _)| raised == alarm)
    }

    /// Checks that raising another alarm would not exceed the limit.
    pub fn check_alarm(&self, set: &SetAlarm) -> Result<(), Rejection> {
        let alarms = if set.raised { self.alarms.size() as u64 } else { 0 };
        check_below("raised alarms", ALARMS_MAX, alarms)
    }

    /// Checks that a lease can be granted.
    pub fn check_grant(&self, grant: &GrantLease) -> Result<(), Rejection> {
        if self.by_id.contains_key(&grant.lease) {
            return Err(Rejection::LeaseExists(grant.lease));
        }
        check_below("limits.leases_max", grant.leases_max, self.by_id.size() as u64)?;
        let sessions = if grant.session { self.sessions } else { 0 };
        check_below("limits.sessions_max", grant.sessions_max, sessions)
    }

    /// Looks up whether a request was applied before, and if so returns the stored response. Otherwise,
    /// checks that the session is within its own limits.
    pub fn look_up(&self, request: &SessionSeq) -> Result<Option<Applied>, Abort> {
        let SessionSeq { id, seq, ack_below } = *request;
        let Some(session) = self.session(id) else {
            return Err(Abort::Refused(Rejection::SessionExpired(id)));
        };
        let acknowledged_below = session.acknowledged_below;
        if seq < acknowledged_below {
            return Err(Abort::Refused(Rejection::SessionSeq { seq, acknowledged_below }));
        }
        if let Some(response) = session.responses.get(&seq) {
            let stored = Applied::decode(response).map_err(|why| Corruption::damaged("stored response", why));
            return Ok(Some(stored?));
        }
        // The request may acknowledge earlier responses, so leave those out when checking the limits.
        let mut acknowledged = session.clone();
        acknowledged.acknowledge(ack_below);
        acknowledged.check_capacity().map_err(Abort::Refused)?;
        Ok(None)
    }

    /// Checks the memory that all sessions share before a request is applied, as [`Rules::V1`](super::Rules::V1)
    /// does.
    pub fn check_request_v1(&self, request: &SessionSeq) -> Result<(), Rejection> {
        let Some(session) = self.session(request.id) else { return Ok(()) };
        let mut acknowledged = session.clone();
        acknowledged.acknowledge(request.ack_below);
        if acknowledged.bytes <= V1_SHARE_BYTES {
            return Ok(());
        }
        let total = self.response_bytes - session.bytes + acknowledged.bytes;
        check_below(ALL_SESSIONS_LIMIT, V1_ALL_SESSIONS_BYTES_MAX, total)
    }

    /// Checks that the response to a new request fits into the memory that all sessions share.
    ///
    /// A small response to a session's oldest unacknowledged request always fits, so every session can make
    /// progress. This exception covers at most one response per session, because the next request becomes the
    /// oldest only after the client has acknowledged that response.
    pub fn check_response(&self, request: &SessionSeq, response: &Bytes) -> Result<(), Rejection> {
        let cost = response_cost(response);
        let is_small = cost <= SMALL_RESPONSE_BYTES_MAX;
        let limit = if is_small { ALL_SESSIONS_BYTES_MAX } else { LARGE_RESPONSES_BYTES_MAX };
        if self.response_bytes + cost < limit {
            return Ok(());
        }
        // A request that has closed its own session stores nothing.
        let Some(session) = self.session(request.id) else {
            return Ok(());
        };
        let mut acknowledged = session.clone();
        acknowledged.acknowledge(request.ack_below.min(request.seq));
        if is_small && request.seq == acknowledged.acknowledged_below.max(1) {
            return Ok(());
        }
        let total = self.response_bytes - session.bytes + acknowledged.bytes + cost;
        check_below(ALL_SESSIONS_LIMIT, limit, total)
    }

    fn session(&self, id: LeaseId) -> Option<&Session> {
        self.by_id.get(&id)?.session.as_deref()
    }

    /// Applies an operation. It has no effect if its lease does not exist.
    pub fn apply(&mut self, op: &LeaseOp) {
        match op {
            LeaseOp::Grant(LeaseRecord { lease, ttl_ms, session, granted_at }) => {
                self.end(*lease);
                self.sessions += u64::from(*session);
                let session = session.then(Box::default);
                let (ttl_ms, granted_at) = (*ttl_ms, *granted_at);
                self.by_id.insert_mut(
                    *lease,
                    Lease { ttl_ms, granted_at, idle_since_ms: NOT_IDLE, owner: None, session },
                );
            }
            LeaseOp::End { lease } => self.end(*lease),
            LeaseOp::SetAlarm(SetAlarm { member, alarm, raised: true }) => {
                self.alarms.insert_mut((*alarm, *member), ());
            }
            LeaseOp::SetAlarm(SetAlarm { member, alarm, raised: false }) => {
                self.alarms.remove_mut(&(*alarm, *member));
            }
            LeaseOp::Acknowledge { session, below } => {
                self.update_session(*session, |session| session.acknowledge(*below));
            }
            LeaseOp::Respond { session, seq, response } => self.update_session(*session, |session| {
                session.bytes += response_cost(response);
                session.responses.insert_mut(*seq, response.clone());
            }),
            LeaseOp::Clock { now_ms } => self.clock_ms = self.clock_ms.max(*now_ms),
            LeaseOp::Idle { lease, since_ms } => self.set_idle(*lease, *since_ms),
            LeaseOp::Resume { lease } => self.set_idle(*lease, NOT_IDLE),
            LeaseOp::Restored { index } => self.restored_at = *index,
            LeaseOp::SkipIds { total } => self.skipped_ids = *total,
            LeaseOp::Claims { key, claimants } => self.claims.set(key, claimants),
            LeaseOp::Owner { lease, owner } => self.set_owner(*lease, *owner),
            LeaseOp::Auth(op) => Arc::make_mut(&mut self.auth).apply(op),
        }
    }

    fn set_owner(&mut self, lease: LeaseId, owner: u64) {
        let Some(lease) = self.by_id.get_mut(&lease) else { return };
        let (former, held) = (lease.owner.replace(owner), Holdings::of(lease));
        self.account(former, held, Holdings::default());
        self.account(Some(owner), Holdings::default(), held);
    }

    fn set_idle(&mut self, lease: LeaseId, since_ms: u64) {
        if let Some(lease) = self.by_id.get_mut(&lease) {
            lease.idle_since_ms = since_ms;
        }
    }

    fn end(&mut self, lease: LeaseId) {
        let Some(ended) = self.by_id.get(&lease) else { return };
        if let Some(session) = &ended.session {
            self.sessions -= 1;
            self.response_bytes -= session.bytes;
        }
        self.account(ended.owner, Holdings::of(ended), Holdings::default());
        self.by_id.remove_mut(&lease);
    }

    fn update_session(&mut self, session: LeaseId, update: impl FnOnce(&mut Session)) {
        let Some(lease) = self.by_id.get_mut(&session) else { return };
        let old = Holdings::of(lease);
        let Some(session) = &mut lease.session else { return };
        update(session);
        let (owner, new) = (lease.owner, Holdings::of(lease));
        self.response_bytes = self.response_bytes - old.response_bytes + new.response_bytes;
        self.account(owner, old, new);
    }

    /// Returns the operations that build this table from an empty one. Equal tables return equal lists. The
    /// signing key is left out, so that it reaches no hash, backup or restored cluster.
    pub fn ops(&self) -> impl Iterator<Item = LeaseOp> {
        let raise = |(alarm, member)| LeaseOp::SetAlarm(SetAlarm { member, alarm, raised: true });
        let clock = (self.clock_ms > 0).then_some(LeaseOp::Clock { now_ms: self.clock_ms });
        let restored = (self.restored_at > 0).then_some(LeaseOp::Restored { index: self.restored_at });
        let skipped = (self.skipped_ids > 0).then_some(LeaseOp::SkipIds { total: self.skipped_ids });
        let counters = [clock, restored, skipped].into_iter().flatten();
        self.alarms()
            .map(raise)
            .chain(counters)
            .chain(self.lease_ops())
            .chain(self.claims.ops())
            .chain(self.auth.ops().map(LeaseOp::from))
    }

    fn lease_ops(&self) -> impl Iterator<Item = LeaseOp> {
        self.by_id.iter().flat_map(|(id, lease)| {
            let session = *id;
            let mut ops = vec![LeaseOp::Grant(lease.record(session))];
            ops.extend(lease.owner.map(|owner| LeaseOp::Owner { lease: *id, owner }));
            ops.extend(lease.idle_since_ms().map(|since_ms| LeaseOp::Idle { lease: *id, since_ms }));
            if let Some(Session { acknowledged_below: below, responses, .. }) = lease.session.as_deref() {
                if *below > 0 {
                    ops.push(LeaseOp::Acknowledge { session, below: *below });
                }
                for (seq, response) in responses {
                    ops.push(LeaseOp::Respond { session, seq: *seq, response: response.clone() });
                }
            }
            ops
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(lease: LeaseId) -> GrantLease {
        GrantLease {
            lease,
            ttl_ms: 1,
            session: true,
            leases_max: 100,
            sessions_max: 100,
            generated_id_min: GENERATED_IDS.start,
        }
    }

    fn table(sessions: &[LeaseId]) -> Leases {
        let mut leases = Leases::default();
        for session in sessions {
            let GrantLease { lease, ttl_ms, session, .. } = grant(*session);
            leases.apply(&LeaseOp::Grant(LeaseRecord { lease, ttl_ms, session, granted_at: lease }));
        }
        leases
    }

    fn respond(leases: &mut Leases, session: LeaseId, seq: u64, bytes: usize) {
        leases.apply(&LeaseOp::Respond { session, seq, response: vec![0; bytes].into() });
    }

    fn fits(leases: &Leases, id: LeaseId, seq: u64, ack_below: u64, bytes: usize) -> bool {
        leases.check_response(&SessionSeq { id, seq, ack_below }, &Bytes::from(vec![0; bytes])).is_ok()
    }

    #[test]
    fn sessions_with_large_responses_do_not_block_the_others() {
        let mut leases = table(&[1, 2]);
        respond(&mut leases, 1, 1, LARGE_RESPONSES_BYTES_MAX as usize);
        assert!(!fits(&leases, 2, 1, 1, 4096), "the limit also applies to a session's first response");
        assert!(fits(&leases, 2, 9, 1, 100), "space is reserved for small responses");
        assert!(fits(&leases, 1, 2, 2, 4096), "acknowledging the large response frees enough memory");
    }

    #[test]
    fn the_oldest_request_of_a_session_proceeds_when_memory_is_full() {
        let mut leases = table(&[1, 2]);
        respond(&mut leases, 2, 3, 4096);
        respond(&mut leases, 1, 1, ALL_SESSIONS_BYTES_MAX as usize);
        assert!(fits(&leases, 2, 1, 0, 100));
        assert!(!fits(&leases, 2, 2, 1, 100));
        assert!(fits(&leases, 2, 2, 2, 100));
        assert!(!fits(&leases, 2, 2, 2, 4096));
    }

    #[test]
    fn acknowledging_responses_or_closing_the_session_frees_their_memory() {
        let mut leases = table(&[1, 2]);
        for seq in 1..=3 {
            respond(&mut leases, 1, seq, 10);
            respond(&mut leases, 2, seq, 10);
        }
        leases.apply(&LeaseOp::Acknowledge { session: 1, below: 3 });
        assert_eq!(leases.response_bytes, 4 * (10 + RESPONSE_OVERHEAD_BYTES));
        leases.apply(&LeaseOp::End { lease: 2 });
        leases.apply(&LeaseOp::Acknowledge { session: 1, below: 9 });
        assert_eq!(leases.response_bytes, 0);
    }

    #[test]
    fn generated_ids_skip_ids_that_are_in_use() {
        let mut leases = table(&[]);
        assert_eq!(leases.generate_id(0, 7), GENERATED_ID_MIN_V1 + 7, "old log entries keep their ids");
        let min = GENERATED_IDS.start;
        let id = leases.generate_id(min, 7);
        assert!(GENERATED_IDS.contains(&id));
        assert_ne!(id, leases.generate_id(min, 8));
        let record = LeaseRecord { lease: id, ttl_ms: 1, session: false, granted_at: 7 };
        leases.apply(&LeaseOp::Grant(record));
        assert_eq!(leases.generate_id(min, 7), id + 1);
    }
}
