//! Finds the leases that have ended. A key whose lease has ended would have expired anyway, so it is not restored.

use std::collections::{BTreeSet, HashMap};

use futures::future::try_join_all;
use quorate_client::api::LeaseApi;
use quorate_types::{Error, LeaseId};

use super::{
    patience::Patience,
    steps::{Action, Step},
};
use crate::{Context, Failure};

/// Whether each lease that was looked up is alive.
#[derive(Default)]
pub(super) struct Leases(HashMap<LeaseId, bool>);

impl Leases {
    /// Leaves out the keys of a batch whose leases have ended.
    pub async fn check(
        &mut self,
        context: &Context<'_>,
        patience: &Patience<'_>,
        steps: &mut [Step],
    ) -> Result<(), Failure> {
        let leases = steps.iter().filter(|step| step.needs_lease()).map(|step| step.lease);
        let unknown: BTreeSet<_> = leases.filter(|lease| !self.0.contains_key(lease)).collect();

        let look_up = async |lease: LeaseId| match patience
            .retry(|| context.client.time_to_live(lease, None, context.options()))
            .await?
        {
            Ok(_) => Ok((lease, true)),
            Err(Error::LeaseNotFound(_)) => Ok((lease, false)),
            Err(error) => Err(Failure::from(error)),
        };
        self.0.extend(try_join_all(unknown.into_iter().map(look_up)).await?);

        self.leave_out_ended(steps);
        Ok(())
    }

    /// Records that a lease has ended since it was looked up, and leaves out its keys.
    pub fn end(&mut self, lease: LeaseId, steps: &mut [Step]) {
        self.0.insert(lease, false);
        self.leave_out_ended(steps);
    }

    fn leave_out_ended(&self, steps: &mut [Step]) {
        for step in steps {
            if step.needs_lease() && self.0.get(&step.lease) == Some(&false) {
                step.set_action(Action::LeaveExpired);
            }
        }
    }
}
