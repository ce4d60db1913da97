//! The steps that every write takes: validation, admission, the audit log, the proposal, and the answer.

use std::mem;

use quorate_audit::Line;
use quorate_raft::types::Proposal;
use quorate_store::state::{self, Applied, Command, Need, Operation, Outcome, Part, Parts};
use quorate_telemetry::stages::Stage;
use quorate_types::{CallOptions, Error, Header, WriteAnswer, WriteEvidence};
use tokio::{
    task::unconstrained,
    time::{Instant, sleep},
};

use super::exactly_once::needs_session;
use crate::{
    Node,
    call::{Call, Origin},
};

/// Builds a closure for [`Node::write`] that extracts the result of an operation of this kind.
macro_rules! result_of {
    ($kind:ident) => {
        |outcome| match outcome {
            quorate_store::state::Outcome::$kind(result) => Some(result),
            _ => None,
        }
    };
}
pub(super) use result_of;

impl Node {
    /// Applies an operation to the replicated state. `result` extracts the result from the outcome.
    /// A refusal by the state machine is an error.
    pub(crate) async fn write<T>(
        &self,
        op: Operation,
        options: CallOptions,
        result: impl FnOnce(Outcome) -> Option<T>,
    ) -> Result<WriteAnswer<T>, Error> {
        let WriteAnswer { header, result: outcome, write } = self.write_any(op, options).await?;
        let result = result(outcome).ok_or_else(|| wrong_kind(write.deduplicated))?;
        Ok(WriteAnswer { header, result, write })
    }

    /// The part of [`Node::write`] that is not generic, so that all kinds of write share one copy.
    async fn write_any(
        &self,
        op: Operation,
        mut options: CallOptions,
    ) -> Result<WriteAnswer<Outcome>, Error> {
        let node = &self.inner;
        let session = options.session;
        let guards = mem::take(&mut options.guards);
        let mut call = self.enter(options).await?;
        let command =
            Command { request_id: call.request_id.clone(), session, guards, caller: self.caller.clone(), op };

        // Validate first, so that an invalid request takes no permit.
        state::validate_command(&command, self.limits())?;

        // No client port bounds the memory of the program's writes, each of which is copied into a log entry.
        let bytes = if self.patience.waits() { bytes_put(&command.op) } else { 0 };
        let upload = unconstrained(node.uploads.admit(bytes, call.deadline)).await?;
        call.permit = Some(unconstrained(node.admission.write_or_queue(&mut call)).await?.held());

        let mut line = self.audited.as_ref().and_then(|audited| audited.command(&command));
        if let Some(line) = &mut line {
            Box::pin(self.foresee_effect(line, &command, &call)).await?;
        }

        let began = Instant::now();
        let pending = node.base.measures.begin_proposal();
        let proposed = if needs_session(&command, &call) {
            // Boxed so that it does not inflate the future of every client's write.
            Box::pin(unconstrained(self.propose_once(command, &call))).await
        } else if self.patience.waits() {
            Box::pin(self.propose_despite_outage(command, &call)).await
        } else {
            self.propose_despite_overload(command, &mut call).await
        };
        pending.end(&proposed);

        // The audit log records a failure too, so it comes before the error is returned.
        if let Some(mut line) = line {
            line.applied(&proposed);
        }
        let Applied { outcome, revision, log_index, log_term, deduplicated } = proposed?;
        node.applied.record_acknowledged(revision);
        if let Some(upload) = upload {
            upload.acknowledge();
        }

        // A client of etcd expects that the member which answers a write has applied it.
        if matches!(call.origin, Origin::EtcdClient(_))
            && !node.applied.has(log_index)
            && !node.health.is_sick()
        {
            // The write is committed, so it is acknowledged even if this wait times out.
            let _ = Box::pin(node.health.unless_stuck(node.applied.wait_for(log_index, &call))).await;
        }
        node.base.stages.record(Stage::Write, began.elapsed());

        if let Outcome::Refused(refusal) = outcome {
            return Err(refusal.into());
        }

        // The header reports the write's revision and index. This member's own state may be behind or ahead
        // of them.
        let own = node.header(call.request_id, &node.state.view());
        let header = Header { revision, applied_index: log_index, ..own };
        Ok(WriteAnswer {
            header,
            result: outcome,
            write: WriteEvidence { log_index, log_term, deduplicated },
        })
    }

    /// Proposes a command. A call that may queue tries again while the leader is overloaded, which is safe because the
    /// leader refuses before it appends.
    async fn propose_despite_overload(&self, command: Command, call: &mut Call) -> Result<Applied, Error> {
        let proposal = Proposal::new(command)?;
        let timeout = call.left();
        loop {
            let pause = match self.inner.writes.propose_encoded(&proposal, call).await {
                Err(Error::Overloaded { retry_after, .. })
                    if call.queues_until.is_some_and(|until| Instant::now() + retry_after < until) =>
                {
                    retry_after
                }
                proposed => return proposed,
            };
            sleep(pause).await;
            self.check_state()?;
            call.restart_timeout(timeout);
        }
    }

    /// Tells the audit log whether a command can change anything. A forbidden command is still proposed, because
    /// it may be a retry that must get its stored answer.
    async fn foresee_effect(&self, line: &mut Line, command: &Command, call: &Call) -> Result<(), Error> {
        let may_change = || {
            let has_no_keys = matches!(command.op, Operation::Revoke(lease) if self.inner.state.lease_key_count(lease) == 0);
            !has_no_keys && self.check(Need::Run(command)).is_ok()
        };
        if may_change() {
            return Ok(());
        }

        line.set_may_change(false);
        let caught_up = self.inner.reads.catch_up_with_leader(call).await;
        match caught_up {
            Ok(()) => line.set_may_change(may_change()),
            Err(_) => line.ended(&caught_up),
        }
        caught_up
    }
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

/// The error for an outcome that belongs to another kind of request.
fn wrong_kind(is_stored_answer: bool) -> Error {
    if is_stored_answer {
        Error::Invalid("this session already used this seq for a different kind of request".to_owned())
    } else {
        Error::Protocol("the state machine returned the result of another request".to_owned())
    }
}
