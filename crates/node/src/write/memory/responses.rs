//! Keeps the responses that sessions store within the smallest voter's memory.
//!
//! The state machine has a fixed limit, which is too high for a small member. So the leader estimates each response, and
//! counts it until its command is applied. Without that, a burst would pass the check before any response is stored.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_common::env::blocking;
use quorate_raft::types::{Proposal, Retained};
use quorate_store::state::{Need, RESPONSES_BYTES_MAX, ResponseUse, SMALL_PAIRS_BYTES_MAX};
use quorate_types::Error;

use crate::write::Writes;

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

    /// Reserves memory for the response to a proposal, or fails with `Overloaded`. A slow write is measured on a blocking
    /// thread, which keeps `slow_permit` until it ends.
    pub(in crate::write) async fn reserve_response(
        &self,
        proposal: &Proposal,
        slow_permit: Option<Retained>,
    ) -> Result<Option<Reserved>, Error> {
        let Some(request) = &proposal.command().session else { return Ok(None) };
        let bytes = self.estimate_pair_bytes(proposal, slow_permit).await?;
        let budget = self.budgets().responses;

        // Lock first. A response leaves the unstored ones only after it is stored, so it is counted at least once.
        let mut unstored = self.unstored.0.lock();
        let Some(stored) = self.state.response_use(request) else { return Ok(None) };
        if !fits(bytes, ResponseUse { of_others: stored.of_others + *unstored, ..stored }, budget) {
            let what = "the memory for stored responses".to_owned();
            return Err(Error::Overloaded { what, limit: budget, retry_after: RETRY_AFTER });
        }

        *unstored += bytes;
        Ok((bytes > 0).then(|| Reserved { unstored: self.unstored.clone(), bytes }))
    }

    async fn estimate_pair_bytes(
        &self,
        proposal: &Proposal,
        slow_permit: Option<Retained>,
    ) -> Result<u64, Error> {
        // A refusal would reveal the size of values that the caller may not read.
        let command = proposal.command();
        if self.state.check(&command.caller, Need::Run(command)).is_err() {
            return Ok(0);
        }
        if slow_permit.is_none() {
            return Ok(self.state.estimate_pair_bytes(&command.op));
        }

        let (state, proposal) = (self.state.clone(), proposal.clone());
        let estimating = blocking(move || {
            let _permit = slow_permit;
            state.estimate_pair_bytes(&proposal.command().op)
        });
        estimating.await.map_err(|panic| Error::Stopped(panic.to_string()))
    }
}

/// Whether a response with `bytes` of pairs may be stored.
pub(super) fn fits(bytes: u64, stored: ResponseUse, budget: u64) -> bool {
    // Small responses get more room, so that large ones cannot crowd them out.
    let is_small = bytes <= SMALL_PAIRS_BYTES_MAX;
    let limit = if is_small { budget + budget / 4 } else { budget };

    if !stored.is_oldest {
        return stored.of_others + stored.kept + bytes <= limit;
    }

    // A client can acknowledge nothing until its oldest request is answered, so its later responses must not block that.
    is_small || bytes <= stored.freed || stored.of_others + bytes <= limit
}
