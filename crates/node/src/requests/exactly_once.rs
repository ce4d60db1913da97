//! Applies each write of the embedding program once, and repeats it until its deadline.
//!
//! The program cannot ask another member when a leader fails during its write. So this member does what a client does:
//! it numbers the writes in a session, which lets the state machine recognize a repetition.

use futures::{FutureExt, future::BoxFuture};
use quorate_client::session::{SequenceNumber, SessionOwner, TTL};
use quorate_raft::types::Proposal;
use quorate_store::state::{Applied, Command, GrantLease, Operation, Outcome, Rejection};
use quorate_types::{CallOptions, Error, Grant, LeaseId};
use tokio::time::{Instant, sleep};

use super::lease_ids::Requester;
use crate::{
    Node,
    call::{Call, Origin},
};

impl Node {
    /// Proposes a command that [needs this member's session](needs_session).
    pub(super) async fn propose_once(&self, command: Command, call: &Call) -> Result<Applied, Error> {
        let (mut command, mut number) = (command, self.sequence_number(call).await?);
        loop {
            command.session = number.as_ref().map(SequenceNumber::for_attempt);
            let proposal = Proposal::new(command)?;
            let applied = self.repeat(&proposal, number.is_some(), call).await;
            number = match (number, applied.as_ref().map(|applied| &applied.outcome)) {
                (Some(number), Ok(Outcome::Refused(Rejection::SessionExpired(_)))) => {
                    number.mark_session_expired();
                    self.sequence_number(call).await?
                }
                // The sessions, or a full disk, may have no room for the response.
                (Some(_), Ok(Outcome::Refused(Rejection::TooMany { .. })) | Err(Error::NoSpace { .. })) => {
                    None
                }
                _ => return applied,
            };
            command = Command::clone(proposal.command());
        }
    }

    /// Proposes a command that no session can repeat, such as a compaction. It is repeated only while it is in no log.
    pub(super) async fn propose_despite_outage(
        &self,
        command: Command,
        call: &Call,
    ) -> Result<Applied, Error> {
        self.repeat(&Proposal::new(command)?, false, call).await
    }

    /// Returns `None` if the write goes without a session. A sole voter needs none, because no other leader can follow
    /// it. And a cluster that refuses sessions, for example because its disks are full, must still accept a delete.
    async fn sequence_number(&self, call: &Call) -> Result<Option<SequenceNumber>, Error> {
        if self.inner.leadership.is_only_voter() {
            return Ok(None);
        }
        match self.inner.sessions.sequence_number(self, 1, call.deadline).await {
            Ok(number) => Ok(Some(number)),
            Err(error) if error.is_outage(true) || call.left().is_zero() => Err(error),
            Err(_) => Ok(None),
        }
    }

    /// Proposes a command until it is applied or refused, or the deadline is near. After an attempt whose outcome is
    /// unknown, it goes on only if `is_repeatable`, and no later failure counts as proof that nothing was written.
    async fn repeat(&self, proposal: &Proposal, is_repeatable: bool, call: &Call) -> Result<Applied, Error> {
        let mut earlier = None::<Error>;
        loop {
            let unknown = || earlier.clone().filter(Error::maybe_committed);
            let error = match self.inner.writes.propose_encoded(proposal, call).await {
                Ok(applied) if is_unrecorded(&applied) => return unknown().map_or(Ok(applied), Err),
                Ok(applied) => return Ok(applied),
                Err(error) => error,
            };

            let pause = match error {
                Error::Overloaded { retry_after, .. } => self.patience.waits().then_some(retry_after),
                _ if error.maybe_committed() => is_repeatable.then_some(self.config().heartbeat),
                _ => self.pause_after(&error, call),
            };
            let is_only_late = matches!(error, Error::Deadline { maybe_committed: false, .. });
            let error = unknown().or(earlier.filter(|_| is_only_late)).unwrap_or(error);
            let Some(pause) = pause.filter(|pause| *pause < call.left()) else { return Err(error) };

            if let Err(cause) = call.pause(sleep(pause)).await {
                return Err(if error.maybe_committed() { error } else { cause });
            }
            earlier = Some(error);
        }
    }
}

/// Whether this is a write of the program, of a kind that a client would send in its session. Clients bring their own.
pub fn needs_session(command: &Command, call: &Call) -> bool {
    use Operation::{Delete, Grant, Put, Revoke, Txn};
    call.origin == Origin::Program
        && command.session.is_none()
        && matches!(
            command.op,
            Put(_) | Delete(_) | Txn(_) | Revoke(_) | Grant(GrantLease { session: false, .. })
        )
}

/// Whether the session has not stored this refusal, so that it says nothing about other attempts.
fn is_unrecorded(applied: &Applied) -> bool {
    matches!(applied.outcome, Outcome::Refused(Rejection::SessionExpired(_) | Rejection::TooMany { .. }))
}

impl SessionOwner for Node {
    /// A repetition may leave an extra session behind, which expires unused.
    fn open_session(&self, deadline: Instant) -> BoxFuture<'_, Result<LeaseId, Error>> {
        Box::pin(async move {
            let call = Call { deadline, ..self.begin(CallOptions::default()) };
            let grant = self.grant_operation(Requester::Native, Grant { id: 0, ttl: TTL, session: true })?;
            match self.repeat(&Proposal::new(call.command(grant))?, true, &call).await.map(|it| it.outcome) {
                Ok(Outcome::Grant(granted)) => Ok(granted.id),
                Ok(Outcome::Refused(refusal)) => Err(refusal.into()),
                Ok(_) => {
                    Err(Error::Protocol("the state machine returned the result of another request".into()))
                }
                // The write itself has not been proposed.
                Err(error) if error.maybe_committed() => Err(Error::deadline("a session")),
                Err(error) => Err(error),
            }
        })
    }

    fn end_session(&self, id: LeaseId, options: CallOptions) -> BoxFuture<'_, Result<(), Error>> {
        async move {
            let call = self.begin(options);
            self.inner.writes.propose(call.command(Operation::Revoke(id)), &call).await.map(drop)
        }
        .boxed()
    }

    fn upgrader(&self) -> impl Fn() -> Option<Self> + Send + 'static {
        let node = self.downgrade();
        move || node.running()
    }
}
