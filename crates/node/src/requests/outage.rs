//! Repeats the embedding program's reads during an outage, as a client would. The program has no other member to ask.

use quorate_raft::{peer_clients::LeaseTime, wire::LeaseRequest};
use quorate_types::{Consistency, Error, Evidence, Level};
use tokio::{task::unconstrained, time::sleep};

use crate::{Node, admission::Permit, call::Call};

impl Node {
    /// Admits a read, and proves its consistency level.
    pub(crate) async fn admit_and_prove(
        &self,
        consistency: Consistency,
        call: &mut Call,
    ) -> Result<(Permit, Evidence), Error> {
        let mut cause = None;
        loop {
            // The permit is released during the pause, for the reads that need no quorum.
            let error = match unconstrained(self.inner.admission.read_or_queue(call)).await {
                Ok(permit) => match unconstrained(self.inner.reads.prove_level(consistency, call)).await {
                    Ok(proof) => return Ok((permit, proof)),
                    Err(error) => error,
                },
                Err(error) => error,
            };

            // A follower refuses this level in a healthy cluster too.
            if consistency.level == Level::LeaderLocal
                && matches!(error, Error::NotLeader { leader: Some(_) })
            {
                return Err(error);
            }
            // Boxed so that it does not inflate the future of every read.
            Box::pin(self.pause_after(error, &mut cause, call)).await?;
        }
    }

    /// Asks the leader about a lease.
    pub(super) async fn lease_time(&self, request: LeaseRequest, call: &Call) -> Result<LeaseTime, Error> {
        let mut cause = None;
        loop {
            match self.inner.leases.lease_time(request, call).await {
                Ok(time) => return Ok(time),
                Err(error) => Box::pin(self.pause_after(error, &mut cause, call)).await?,
            }
        }
    }

    /// Waits for the next attempt, or fails if there is to be none. `cause` keeps the error of the last attempt, because that
    /// says more than a timeout of the next one.
    async fn pause_after(&self, error: Error, cause: &mut Option<Error>, call: &Call) -> Result<(), Error> {
        match error {
            Error::NoLeader
            | Error::NoQuorum
            | Error::NotLeader { .. }
            | Error::NotReady(_)
            | Error::LeaseExpired => {}
            Error::Deadline { .. } | Error::Overloaded { .. } => return Err(cause.take().unwrap_or(error)),
            _ => return Err(error),
        }

        let pause = self.config().heartbeat;
        if !self.waits || call.left() <= pause || self.inner.admission.is_closed() {
            return Err(error);
        }

        *cause = Some(error);
        sleep(pause).await;
        self.inner.guard.check_serves()
    }
}
