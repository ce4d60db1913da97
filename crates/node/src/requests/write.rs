//! The steps that every write takes: validation, admission, the audit log, the proposal, and the answer.

use std::mem;

use quorate_audit::Line;
use quorate_raft::types::Proposal;
use quorate_store::state::{self, Applied, Command, Need, Operation, Outcome};
use quorate_telemetry::stages::Stage;
use quorate_types::{CallOptions, Error, Header, WriteAnswer, WriteEvidence};
use tokio::{
    task::unconstrained,
    time::{Instant, sleep},
};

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
pub(crate) use result_of;

impl Node {
    /// Applies an operation to the replicated state. `result` extracts the result from the outcome.
    /// A refusal by the state machine is an error.
    pub(crate) async fn write<T>(
        &self,
        op: Operation,
        options: CallOptions,
        result: impl FnOnce(Outcome) -> Option<T>,
    ) -> Result<WriteAnswer<T>, Error> {
        typed(self.write_any(op, options).await?, result)
    }

    /// The part of [`Node::write`] that is not generic, so that all kinds of write share one copy.
    pub(super) async fn write_any(
        &self,
        op: Operation,
        options: CallOptions,
    ) -> Result<WriteAnswer<Outcome>, Error> {
        let node = &self.inner;
        let (command, mut call) = self.begin_write(op, options).await?;
        self.admit_write(&mut call).await?;

        let mut line = self.audited.as_ref().and_then(|audited| audited.command(&command));
        if let Some(line) = &mut line {
            Box::pin(self.foresee_effect(line, &command, &call)).await?;
        }

        let began = Instant::now();
        let pending = node.base.measures.begin_proposal();
        let proposed = self.propose_or_queue(command, &mut call).await;
        pending.end(&proposed);

        // The audit log records a failure too, so it comes before the error is returned.
        if let Some(mut line) = line {
            line.applied(&proposed);
        }
        let applied = proposed?;

        // A client of etcd expects that the member which answers a write has applied it.
        if matches!(call.origin, Origin::EtcdClient(_))
            && !node.applied.has(applied.log_index)
            && !node.health.is_sick()
        {
            // The write is committed, so it is acknowledged even if this wait times out.
            let _ = Box::pin(node.health.unless_stuck(node.applied.wait_for(applied.log_index, &call))).await;
        }
        self.answer_write(applied, call, began)
    }

    /// Builds a write's command, and validates it. That comes first, so that an invalid request takes no permit.
    pub(crate) async fn begin_write(
        &self,
        op: Operation,
        mut options: CallOptions,
    ) -> Result<(Command, Call), Error> {
        let (session, guards) = (options.session, mem::take(&mut options.guards));
        let call = self.enter(options).await?;

        let (request_id, caller) = (call.request_id.clone(), self.caller.clone());
        let command = Command { request_id, session, guards, caller, op };
        state::validate_command(&command, self.limits())?;
        Ok((command, call))
    }

    /// Takes a permit. If there is none, the call fails, unless it may queue.
    pub(crate) async fn admit_write(&self, call: &mut Call) -> Result<(), Error> {
        call.permit = Some(unconstrained(self.inner.admission.write_or_queue(call)).await?.held());
        Ok(())
    }

    /// Builds the answer to a write whose proposal `began` then. A refusal by the state machine is an error.
    pub(crate) fn answer_write(
        &self,
        applied: Applied,
        call: Call,
        began: Instant,
    ) -> Result<WriteAnswer<Outcome>, Error> {
        let node = &self.inner;
        let Applied { outcome, revision, log_index, log_term, deduplicated } = applied;
        node.applied.record_acknowledged(revision);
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
    async fn propose_or_queue(&self, command: Command, call: &mut Call) -> Result<Applied, Error> {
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

    /// Tells the audit log whether a command can change anything, because only such a command is exempt from the log's limit
    /// when its caller hangs up. A forbidden command is still proposed, because it may be a retry that must get its stored
    /// answer.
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

/// Extracts the result of a write from its outcome.
pub(crate) fn typed<T>(
    answer: WriteAnswer<Outcome>,
    result: impl FnOnce(Outcome) -> Option<T>,
) -> Result<WriteAnswer<T>, Error> {
    let WriteAnswer { header, result: outcome, write } = answer;
    let result = result(outcome).ok_or_else(|| wrong_kind(write.deduplicated))?;
    Ok(WriteAnswer { header, result, write })
}

/// Extracts the result of a compaction.
pub(crate) fn compacted(outcome: Outcome) -> Option<()> {
    matches!(outcome, Outcome::Compact).then_some(())
}

/// The error for an outcome that belongs to another kind of request.
fn wrong_kind(is_stored_answer: bool) -> Error {
    if is_stored_answer {
        Error::Invalid("this session already used this seq for a different kind of request".to_owned())
    } else {
        Error::Protocol("the state machine returned the result of another request".to_owned())
    }
}
