//! What a sick member does with its callers while another member leads.

use quorate_raft::health::Sickness;
use quorate_types::Error;

use super::LeaderTracker;
use crate::call::{Call, SickMember};

impl LeaderTracker {
    /// Returns the member's sickness, if its clients are better off elsewhere.
    pub fn sickness_to_avoid(&self) -> Option<Sickness> {
        self.health.sickness().filter(|_| !self.leads())
    }

    /// Refuses a read that would have to wait for a sick follower, unless the call puts up with that.
    pub fn check_is_fit_to_read(&self, call: &Call) -> Result<(), Error> {
        let Some(sickness) = self.sickness_to_avoid() else { return Ok(()) };
        let needed = if sickness.is_stuck { SickMember::Serves } else { SickMember::ServesUnlessStuck };
        if call.patience.for_sickness >= needed { Ok(()) } else { Err(self.sick_error()) }
    }

    pub fn sick_error(&self) -> Error {
        Error::NotReady(self.health.sickness().map_or("it is sick".to_owned(), |why| why.to_string()))
    }
}
