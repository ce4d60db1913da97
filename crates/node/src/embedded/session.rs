//! Applies each write of the embedding program once, although it may be repeated.
//!
//! The program cannot ask another member when a leader fails during its write. So this member does what a client does:
//! it numbers the writes in a session, which lets the state machine recognize a repetition.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use futures::{FutureExt, future::BoxFuture};
use quorate_client::session::{self, SequenceNumber, SessionOwner, TTL};
use quorate_raft::types::Proposal;
use quorate_store::state::{Applied, Command, GrantLease, Operation, Outcome, Part, Parts, Rejection};
use quorate_types::{CallOptions, Error, ErrorClass, Grant, LeaseId, WriteAnswer};
use tokio::{task::unconstrained, time::Instant};

use super::{
    Embedded,
    retry::{Attempted, Kind},
};
use crate::{call::Call, requests::lease_ids::Requester};

impl Embedded {
    /// Takes the steps of the member's own write, with a bound on memory and with retries.
    pub(super) async fn write(
        &self,
        op: Operation,
        options: CallOptions,
    ) -> Result<WriteAnswer<Outcome>, Error> {
        let node = &self.node;
        let (command, mut call) = node.begin_write(op, options).await?;

        // No client port bounds the memory of the program's writes, each of which is copied into a log entry.
        let upload = unconstrained(self.state().uploads.admit(bytes_put(&command.op), call.deadline)).await?;
        node.admit_write(&mut call).await?;

        let began = Instant::now();
        let pending = node.inner.base.measures.begin_proposal();
        let proposed = unconstrained(self.propose_once(command, &call)).await;
        pending.end(&proposed);

        let applied = proposed?;
        if let Some(upload) = upload {
            upload.acknowledge();
        }
        node.answer_write(applied, call, began)
    }

    /// Proposes a command in this member's session. If it has no place there, it is repeated only while it is in no log.
    async fn propose_once(&self, mut command: Command, call: &Call) -> Result<Applied, Error> {
        while needs_session(&command)
            && let Some(number) = self.sequence_number(call).await?
        {
            let proposal = Proposal::new(Command { session: Some(number.for_attempt()), ..command })?;
            let applied = self.repeat(&proposal, Kind::RepeatableWrite, call).await;

            let is_expired = match applied.as_ref().map(|applied| &applied.outcome) {
                Ok(Outcome::Refused(Rejection::SessionExpired(_))) => true,
                // The sessions, or a full disk, may have no room for the response.
                Ok(Outcome::Refused(Rejection::TooMany { .. })) | Err(Error::NoSpace { .. }) => false,
                Err(error) if session::is_full(error) => false,
                _ => return applied.inspect(|applied| number.record_response(applied.encode().len())),
            };

            command = Command { session: None, ..Command::clone(proposal.command()) };
            if !is_expired {
                break;
            }
            number.mark_session_expired();
        }
        self.repeat(&Proposal::new(command)?, Kind::Write, call).await
    }

    /// Returns `None` if the write goes without a session. A sole voter needs none, because no other leader can follow
    /// it. And a cluster that refuses sessions, for example because its disks are full, must still accept a delete.
    async fn sequence_number(&self, call: &Call) -> Result<Option<SequenceNumber>, Error> {
        if self.node.inner.leadership.is_only_voter() {
            return Ok(None);
        }
        match self.state().sessions.sequence_number(self, 1, call.deadline).await {
            Ok(number) => Ok(Some(number)),
            Err(error) if error.is_outage(true) || call.left().is_zero() => Err(error),
            Err(_) => Ok(None),
        }
    }

    async fn repeat(&self, proposal: &Proposal, kind: Kind, call: &Call) -> Result<Applied, Error> {
        // A repetition acknowledges no further responses, so it may never find room in a full session. It is worth the
        // wait only to settle an unknown outcome.
        let may_leave_session = AtomicBool::new(kind == Kind::RepeatableWrite);
        let propose = || {
            self.node.inner.writes.propose_encoded(proposal, call).map(|proposed| match proposed {
                Err(error) if may_leave_session.load(Relaxed) && session::is_full(&error) => Ok(Err(error)),
                Err(error) => {
                    may_leave_session.fetch_and(!error.maybe_committed(), Relaxed);
                    Err(error)
                }
                Ok(applied) => Ok(Ok(applied)),
            })
        };

        match self.retry(kind, call, propose).await? {
            Attempted { output, unknown: Some(error) } if output.as_ref().ok().is_none_or(is_unrecorded) => {
                Err(error)
            }
            Attempted { output, .. } => output,
        }
    }
}

/// Whether a client would send this write in its session. A program can also bring its own.
fn needs_session(command: &Command) -> bool {
    use Operation::{Delete, Grant, Put, Revoke, Txn};
    command.session.is_none()
        && matches!(
            command.op,
            Put(_) | Delete(_) | Txn(_) | Revoke(_) | Grant(GrantLease { session: false, .. })
        )
}

/// Returns the size of the keys and values in an operation's puts.
fn bytes_put(op: &Operation) -> usize {
    let mut bytes = 0;
    op.for_each_part(|part| {
        if let Part::Put(put) = part {
            bytes += put.key.len() + put.value.len();
        }
    });
    bytes
}

/// Whether the session has not stored this refusal, so that it says nothing about other attempts.
fn is_unrecorded(applied: &Applied) -> bool {
    matches!(applied.outcome, Outcome::Refused(Rejection::SessionExpired(_) | Rejection::TooMany { .. }))
}

impl SessionOwner for Embedded {
    /// A repetition may leave an extra session behind, which expires unused.
    fn open_session(&self, deadline: Instant) -> BoxFuture<'_, Result<LeaseId, Error>> {
        Box::pin(async move {
            let call = Call { deadline, ..self.node.begin(CallOptions::default()) };
            let grant =
                self.node.grant_operation(Requester::Native, Grant { id: 0, ttl: TTL, session: true })?;
            match self
                .repeat(&Proposal::new(call.command(grant))?, Kind::RepeatableWrite, &call)
                .await
                .map(|it| it.outcome)
            {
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
            let call = self.node.begin(options);
            self.node.inner.writes.propose(call.command(Operation::Revoke(id)), &call).await.map(drop)
        }
        .boxed()
    }

    fn upgrader(&self) -> impl Fn() -> Option<Self> + Send + 'static {
        let node = self.node.downgrade();
        move || node.running().map(Embedded::new)
    }
}
