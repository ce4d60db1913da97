//! The checks that keep a command out of the log: its size, its work, and the room that it needs.

use std::time::Duration;

use quorate_common::env::blocking;
use quorate_raft::{
    codec::caller_bytes,
    peer_clients::MESSAGE_BYTES_MAX,
    space::{InFlight, Purpose},
    types::{Proposal, Retained},
};
use quorate_store::state::{self, Command, CostEstimate, IndexUse, Need, Operation};
use quorate_types::{Error, Limit};

use super::Writes;

/// The tombstones of a delete need no free space up to this size, so that a full disk can be cleaned up. They
/// fit into the reserve.
const UNCOUNTED_TOMBSTONE_BYTES: usize = 10 << 20;

/// The ends of a command's ranges do not count as part of the request up to this size.
const UNCOUNTED_END_BYTES: usize = 2 << 20;

/// The largest request in a cluster of several members. A larger entry might not fit into a message between them,
/// together with the ends of its ranges and the rest of its batch, and would then block the log.
const REPLICATED_BYTES_MAX: usize = 28 << 20;
const _: () = assert!(REPLICATED_BYTES_MAX + 2 * UNCOUNTED_END_BYTES <= MESSAGE_BYTES_MAX);

/// One write may copy stored values up to this fraction of the smallest voter's limit on the index, which follows its
/// memory. The engine needs several more copies of each value while it writes them.
const COPIED_FRACTION: u64 = 8;

/// When to repeat a put that has found the index full. The leader plans a compaction at least this often.
const INDEX_RETRY_AFTER: Duration = Duration::from_millis(100);

impl Writes {
    /// Refuses a command above `limits.request_bytes_max`. The log stores a single key or a prefix as a range, whose
    /// end repeats it. Those ends do not count, or a long key could be put but not deleted. Nor does the caller,
    /// which the client has not sent.
    pub(super) fn check_size(&self, proposal: &Proposal) -> Result<(), Error> {
        let bytes = proposal.size();
        let mut bytes_max = self.base.config.limits.request_bytes_max;
        if bytes > REPLICATED_BYTES_MAX && self.leadership.membership().nodes().count() > 1 {
            bytes_max = bytes_max.min(REPLICATED_BYTES_MAX);
        }

        if bytes <= bytes_max {
            return Ok(());
        }

        let bytes = bytes - caller_bytes(&proposal.command().caller);
        if bytes <= bytes_max + proposal.command().op.end_bytes().min(UNCOUNTED_END_BYTES) {
            return Ok(());
        }
        Err(Error::too_large(Limit::RequestBytes, bytes_max, bytes))
    }

    /// Keeps a command out of the log if its ranges have too many keys. The state machine rejects any overly
    /// expensive command that gets past this check. Returns the estimate of the command's cost.
    ///
    /// A command in a session always passes, because it may be a retry that must get its stored response. So
    /// does every command on a new leader, which may not have applied earlier deletes yet.
    ///
    /// The check cannot be cancelled, so it keeps `held` until it ends, even if the caller is gone.
    pub(super) async fn check_work(
        &self,
        proposal: &Proposal,
        held: Option<Retained>,
    ) -> Result<CostEstimate, Error> {
        let command = proposal.command();
        if self.state.check(&command.caller, Need::Run(command)).is_err() {
            // The caller seems to lack permission. Leave the decision to the state machine, because a refusal from
            // this check would reveal how many keys the ranges have.
            return Ok(CostEstimate::default());
        }

        let may_refuse = command.session.is_none() && self.leadership.has_applied_earlier_terms();
        let state = self.state.clone();
        let proposal = proposal.clone();
        let rules = self.members.rules().unwrap_or_default();
        let checking = blocking(move || {
            let _held = held;
            state.estimate_cost(rules, &proposal.command().op)
        });

        match checking.await.map_err(|panic| Error::Stopped(panic.to_string()))? {
            CostEstimate { refusal: Some(refusal), .. } if may_refuse => Err(refusal.into()),
            cost => Ok(cost),
        }
    }

    /// Fails if applying a command might take more memory than the smallest voter has. Only copies of stored values
    /// can: all else that a write keeps in memory is bounded by its own size, or by constants.
    pub(super) fn check_memory(&self, cost: &CostEstimate) -> Result<(), Error> {
        let limits = &self.base.config.limits;
        let as_much_as_a_put = limits.request_bytes_max.max(limits.value_bytes_max) as u64;
        let limit = (self.peers.summary().index_limit.bytes / COPIED_FRACTION).max(as_much_as_a_put);

        if cost.copied_bytes <= limit {
            return Ok(());
        }
        Err(Error::TooLarge { what: Limit::BytesCopied.into(), limit, actual: cost.copied_bytes })
    }

    /// Reserves disk space for a command. Fails if an older member cannot read the command, if it adds keys
    /// to a full index, or if this leader or a quorum lacks the space.
    pub(super) fn accept(&self, proposal: &Proposal, tombstone_bytes: usize) -> Result<InFlight, Error> {
        let op = &proposal.command().op;
        self.members.check_format(op)?;
        if op.puts_keys() {
            self.check_index()?;
        }

        let purpose = Purpose::of(proposal, || self.state.view());
        self.peers.check_space(purpose, || self.leadership.voters())?;

        // Entries that are still in flight may change the values that this command copies, so assume that
        // each value has the maximum size.
        let copied_bytes = op.copied_values().saturating_mul(self.base.config.limits.value_bytes_max);
        let bytes = proposal.size()
            + copied_bytes.min(state::BYTES_COPIED_MAX as usize)
            + tombstone_bytes.saturating_sub(UNCOUNTED_TOMBSTONE_BYTES);
        self.space.accept(purpose, bytes).map_err(|shortage| shortage.on(self.base.config.id))
    }

    /// Fails if the index of the smallest voter has no room for a put.
    pub fn check_index(&self) -> Result<(), Error> {
        let can_compact = self.base.config.history_kept_under_pressure().is_some();
        check_index(self.state.index_use(), self.peers.summary().index_limit.bytes, can_compact)
    }
}

/// Returns a command that changes nothing, but uses up the session's sequence number of a refused `command`.
///
/// The refused command may be a retry whose earlier attempt is applied, or is still on its way. The log decides which
/// comes first: either the substitute gets that attempt's response, or no attempt can be applied any more.
pub(super) fn substitute(command: &Command) -> Result<Proposal, Error> {
    Ok(Proposal::new(Command { op: Operation::Marker, guards: Vec::new(), ..command.clone() })?)
}

/// Fails if the index is full. While history can make room, the index may exceed its limit by a quarter, and writers
/// are then told to retry.
fn check_index(index: IndexUse, limit: u64, can_compact: bool) -> Result<(), Error> {
    let what = || Limit::IndexBytes.into();
    match index.total().saturating_sub(limit) {
        0 => Ok(()),
        _ if index.live > limit || !can_compact => {
            Err(Error::TooLarge { what: what(), limit, actual: index.total() })
        }
        excess if excess <= limit / 4 => Ok(()),
        _ => Err(Error::Overloaded { what: what(), limit, retry_after: INDEX_RETRY_AFTER }),
    }
}

#[test]
fn writers_are_told_to_retry_only_if_a_compaction_can_make_room_in_the_index() {
    let check = |live, history| check_index(IndexUse { live, history }, 64, true);
    assert_eq!(check(62, 18), Ok(()));
    assert!(matches!(check(62, 19), Err(Error::Overloaded { .. })));
    assert!(matches!(check(65, 10), Err(Error::TooLarge { .. })));
}
