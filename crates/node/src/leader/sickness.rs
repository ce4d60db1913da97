//! What a sick member does with its callers while another member leads.

use quorate_raft::health::Sickness;
use quorate_types::Error;

use super::LeaderTracker;
use crate::call::{Call, Origin, Patience};

impl LeaderTracker {
    /// Returns the member's sickness, if its clients are better off elsewhere.
    pub fn sickness_to_avoid(&self) -> Option<Sickness> {
        self.health.sickness().filter(|_| !self.leads())
    }

    /// Refuses a read that would have to wait for a sick follower, if the client can move to another member or this
    /// member is stuck. Reads of the embedding application are never refused here.
    pub fn check_is_fit_to_read(&self, call: &Call) -> Result<(), Error> {
        match self.sickness_to_avoid() {
            Some(_) if call.origin == Origin::Program => Ok(()),
            Some(sickness) if call.patience == Patience::FailsOver || sickness.is_stuck => {
                Err(self.sick_error())
            }
            _ => Ok(()),
        }
    }

    pub fn sick_error(&self) -> Error {
        Error::NotReady(self.health.sickness().map_or("it is sick".to_owned(), |why| why.to_string()))
    }
}
