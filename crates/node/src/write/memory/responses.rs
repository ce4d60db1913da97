//! Keeps the responses that sessions store within the smallest voter's memory.
//!
//! The state machine has a fixed limit, which is too high for a small member. So the leader estimates each response, and
//! counts it until its command is applied. Without that, a burst would pass the check before any response is stored.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_common::env::blocking;
use quorate_raft::types::Proposal;
use quorate_store::state::{Need, PairBytes, RESPONSES_BYTES_MAX, ResponseUse, SMALL_PAIRS_BYTES_MAX};
use quorate_types::{Capacity, Error};

use crate::{call::Call, write::Writes};

/// When to repeat a write whose response does not fit. Busy clients acknowledge their responses sooner than this.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// The estimated size of the responses to the commands that are proposed and not yet applied.
#[derive(Clone, Default)]
pub struct Unstored(Arc<Mutex<u64>>);

/// Counts a response as unstored until it is dropped.
pub struct Reserved {
    unstored: Unstored,
    bytes: u64,
}

impl Drop for Reserved {
    fn drop(&mut self) {
        *self.unstored.0.lock() -= self.bytes;
    }
}

impl Writes {
    /// Whether the leader must check a proposal's response, because the state machine's limit exceeds the budget.
    pub(in crate::write) fn limits_response(&self, proposal: &Proposal) -> bool {
        proposal.command().session.is_some() && self.budgets().responses < RESPONSES_BYTES_MAX
    }

    /// Estimates the size of the pairs in the response to a proposal. Values that are slow to read wait for the queue of
    /// point reads. Fails with `Overloaded` before that if the response is already known not to fit.
    pub(in crate::write) async fn estimate_response(
        &self,
        proposal: &Proposal,
        call: &Call,
    ) -> Result<u64, Error> {
        let command = proposal.command();
        let stores_response =
            command.session.as_ref().and_then(|request| self.state.response_use(request)).is_some();

        // A refusal would reveal the size of values that the caller may not read.
        if !stores_response || self.state.check(&command.caller, Need::Run(command)).is_err() {
            return Ok(0);
        }
        if !self.state.is_expensive(&command.op) && !self.state.may_read_slowly(&command.op) {
            return Ok(self.state.estimate_pair_bytes(&command.op));
        }

        // This only tests for room, so that a hopeless write joins no queue.
        let known = self.state.known_pair_bytes(&command.op);
        let (PairBytes::Exactly(bytes) | PairBytes::AtLeast(bytes)) = known;
        drop(self.reserve_response(proposal, bytes)?);
        if known == PairBytes::Exactly(bytes) {
            return Ok(bytes);
        }

        let turn = self.admission.point_read(call).await?;
        let (state, proposal) = (self.state.clone(), proposal.clone());
        let estimating = blocking(move || {
            let _turn = turn;
            state.estimate_pair_bytes(&proposal.command().op)
        });
        estimating.await.map_err(|panic| Error::Stopped(panic.to_string()))
    }

    /// Reserves memory for the response to a proposal, which has `bytes` of pairs, or fails with `Overloaded`.
    pub(in crate::write) fn reserve_response(
        &self,
        proposal: &Proposal,
        bytes: u64,
    ) -> Result<Option<Reserved>, Error> {
        let Some(request) = &proposal.command().session else { return Ok(None) };
        let budget = self.budgets().responses;

        // Lock first. A response leaves the unstored ones only after it is stored, so it is counted at least once.
        let mut unstored = self.unstored.0.lock();
        let Some(stored) = self.state.response_use(request) else { return Ok(None) };
        if !fits(bytes, ResponseUse { of_others: stored.of_others + *unstored, ..stored }, budget) {
            let what = Capacity::ResponseMemory.name().to_owned();
            return Err(Error::Overloaded { what, limit: budget, retry_after: RETRY_AFTER });
        }

        *unstored += bytes;
        Ok((bytes > 0).then(|| Reserved { unstored: self.unstored.clone(), bytes }))
    }
}

/// Whether a response with `bytes` of pairs may be stored. If it may not, a larger one may not either.
pub(super) fn fits(bytes: u64, stored: ResponseUse, budget: u64) -> bool {
    let is_small = bytes <= SMALL_PAIRS_BYTES_MAX;

    // A client can acknowledge nothing until its oldest request is answered, so its later responses must not block that.
    // One such response may exceed the budget. Otherwise busy sessions would starve a larger response, and sessions that
    // each need a little more than they free would wait for each other forever.
    if stored.is_oldest {
        return is_small || bytes <= stored.freed || stored.of_others < budget;
    }

    // A write that returns no pairs always frees the large response that it acknowledges.
    if bytes == 0 && stored.freed > SMALL_PAIRS_BYTES_MAX {
        return true;
    }

    // Small responses get more room, so that large ones cannot crowd them out.
    let limit = if is_small { budget + budget / 4 } else { budget };
    stored.of_others + stored.kept + bytes <= limit
}
