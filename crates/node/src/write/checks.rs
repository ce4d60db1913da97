//! The checks that keep a command out of the log: its size, its work, and the disk space that it needs.

use quorate_common::env::blocking;
use quorate_raft::{
    codec::caller_bytes,
    peer_clients::MESSAGE_BYTES_MAX,
    space::{InFlight, Purpose},
    types::{Proposal, Retained},
};
use quorate_store::state::{self, Command, CostEstimate, Need, Operation};
use quorate_types::{Error, Limit};

use super::Writes;
use crate::call::Call;

/// The tombstones of a delete need no free space up to this size, so that a full disk can be cleaned up. They
/// fit into the reserve.
const UNCOUNTED_TOMBSTONE_BYTES: usize = 10 << 20;

/// A command that resumes the wait for a lock may use the disk's reserve up to this size, like a delete.
const RESUMING_BYTES_MAX: usize = 16 << 10;

/// The ends of a command's ranges do not count as part of the request up to this size.
const UNCOUNTED_END_BYTES: usize = 2 << 20;

/// The largest request in a cluster of several members. A larger entry might not fit into a message between them,
/// together with the ends of its ranges and the rest of its batch, and would then block the log.
const REPLICATED_BYTES_MAX: usize = 28 << 20;
const _: () = assert!(REPLICATED_BYTES_MAX + 2 * UNCOUNTED_END_BYTES <= MESSAGE_BYTES_MAX);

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
        call: &Call,
    ) -> Result<CostEstimate, Error> {
        let command = proposal.command();
        if self.state.check(&command.caller, Need::Run(command)).is_err() {
            // The caller seems to lack permission. Leave the decision to the state machine, because a refusal from
            // this check would reveal how many keys the ranges have.
            return Ok(CostEstimate::default());
        }

        // The estimate reads the values that the command copies, and no others.
        let reads_values = command.op.copied_values() > 0;
        let turn = if reads_values { Some(self.admission.point_read(call).await?) } else { None };

        let may_refuse = command.session.is_none() && self.leadership.has_applied_earlier_terms();
        let state = self.state.clone();
        let proposal = proposal.clone();
        let rules = self.members.rules().unwrap_or_default();
        let checking = blocking(move || {
            let _held = (held, turn);
            state.estimate_cost(rules, &proposal.command().op)
        });

        match checking.await.map_err(|panic| Error::Stopped(panic.to_string()))? {
            CostEstimate { refusal: Some(refusal), .. } if may_refuse => Err(refusal.into()),
            cost => Ok(cost),
        }
    }

    /// Reserves disk space for a command. Fails if an older member cannot read the command, if what it adds
    /// does not fit into the memory, or if this leader or a quorum lacks the space.
    pub(super) fn accept(&self, proposal: &Proposal, tombstone_bytes: usize) -> Result<InFlight, Error> {
        let op = &proposal.command().op;
        self.members.check_format(op)?;
        self.check_room(op)?;

        let purpose = match Purpose::of(proposal, || self.state.view()) {
            Purpose::Add if proposal.size() <= RESUMING_BYTES_MAX && self.resumes(op) => Purpose::Keep,
            purpose => purpose,
        };
        self.peers.check_space(purpose, || self.leadership.voters())?;

        // Entries that are still in flight may change the values that this command copies, so assume that
        // each value has the maximum size.
        let copied_bytes = op.copied_values().saturating_mul(self.base.config.limits.value_bytes_max);
        let bytes = proposal.size()
            + copied_bytes.min(state::BYTES_COPIED_MAX as usize)
            + tombstone_bytes.saturating_sub(UNCOUNTED_TOMBSTONE_BYTES);
        self.space.accept(purpose, bytes).map_err(|shortage| shortage.on(self.base.config.id))
    }
}

/// Returns a command that changes nothing, but uses up the session's sequence number of a refused `command`.
///
/// The refused command may be a retry whose earlier attempt is applied, or is still on its way. The log decides which
/// comes first: either the substitute gets that attempt's response, or no attempt can be applied any more.
pub(super) fn substitute(command: &Command) -> Result<Proposal, Error> {
    Ok(Proposal::new(Command { op: Operation::Marker, guards: Vec::new(), ..command.clone() })?)
}
