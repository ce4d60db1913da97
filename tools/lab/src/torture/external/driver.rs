//! Sends one client its operations, and records them.
//!
//! All times are those of the recorder. A client that answers `held` with true has believed that at some moment after
//! the request was sent. So its hold is recorded as lasting until that request, however late the answer comes, and a
//! client that is paused in between is not blamed.

use std::{collections::VecDeque, fmt::Display, sync::Arc, time::Duration};

use quorate_check::history::{Action, Found, Nanos, Operation, Seen};
use quorate_types::{Level, NodeId};
use rand::{SeedableRng, rngs::SmallRng};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::{
    Fleet,
    instance::{Control, Instance, NoAnswer},
    lists,
    protocol::{Answer, ListStep, Request},
};
use crate::torture::{Part, recorder::Recorder};

/// The pause after a failure. Each write with an unknown outcome makes the history harder to check.
pub const FAILURE_PAUSE: Duration = Duration::from_millis(200);

pub struct Driver {
    pub fleet: Arc<Fleet>,
    pub rng: SmallRng,
    instance: Instance,
    pub recorder: Arc<Recorder>,
    stop: CancellationToken,
    process: u64,
    /// The number of values that the driver has generated.
    values: u64,
    /// The member that the client's operations are recorded as asking, if any.
    pub member: Option<NodeId>,
    /// Whether any request has succeeded.
    pub has_worked: bool,
    /// The client's last two operations.
    pub last_operations: VecDeque<Operation>,
}

impl Driver {
    pub fn new(
        fleet: Arc<Fleet>,
        instance: Instance,
        recorder: Arc<Recorder>,
        stop: CancellationToken,
    ) -> Driver {
        let rng =
            SmallRng::seed_from_u64(fleet.workload.seed ^ (instance.control.number as u64).rotate_left(32));
        let process = recorder.next_process();

        Driver {
            fleet,
            rng,
            instance,
            recorder,
            stop,
            process,
            values: 0,
            member: None,
            has_worked: false,
            last_operations: VecDeque::new(),
        }
    }

    pub fn control(&self) -> &Arc<Control> {
        &self.instance.control
    }

    pub fn key(&self, part: Part, rest: impl Display) -> String {
        format!("{part}/{}/{rest}", self.fleet.workload.tag)
    }

    /// Returns a key that changes every `period_s` seconds, so that no key accumulates a long history.
    pub fn rotating_key(&self, part: Part, period_s: u64, rest: impl Display) -> String {
        self.key(part, format_args!("{}/{rest}", self.recorder.elapsed().as_secs() / period_s))
    }

    pub fn unique_value(&mut self) -> String {
        self.values += 1;
        format!("{}.{}", self.control().number, self.values)
    }

    /// Returns false if the run ends first.
    pub async fn sleep_until(&self, time: Instant) -> bool {
        self.stop.run_until_cancelled(sleep_until(time)).await.is_some() && !self.fleet.aborted.is_cancelled()
    }

    /// Waits until `time`, and restarts the client if it was killed. Returns false at the end of the run.
    pub async fn next_turn(&mut self, time: Instant) -> bool {
        self.sleep_until(time).await && self.revive().await
    }

    /// Restarts the client if it was killed. Returns false if the run is aborted instead.
    pub async fn revive(&mut self) -> bool {
        if self.is_killed() {
            let Some(instance) = self.fleet.launch(self.control().number).await else { return false };
            self.instance = instance;
        }
        true
    }

    pub fn is_killed(&self) -> bool {
        self.control().state.lock().is_killed
    }

    /// Runs and records an operation. Returns the answer if it is `ok`.
    pub async fn run(&mut self, part: Part, request: Request<'_>) -> Option<Answer> {
        self.run_in(part.name(), request).await
    }

    /// Reads a key of the workload `part`, and records that under the name `recorded_as`.
    pub async fn read(&mut self, part: Part, key: &str, recorded_as: &str) -> Option<Answer> {
        if part == Part::Append {
            let steps = &[ListStep::Read { key: key.to_owned() }];
            return self.run_in(recorded_as, Request::Txn { steps }).await;
        }
        self.run_in(recorded_as, Request::Read { key }).await
    }

    async fn run_in(&mut self, part: &str, request: Request<'_>) -> Option<Answer> {
        if self.is_killed() || self.fleet.aborted.is_cancelled() {
            return None;
        }

        let index = self.recorder.next_index();
        let call = self.recorder.now();
        let asked = self.instance.ask(&request, self.fleet.program.timeout);
        let answer = self.fleet.aborted.run_until_cancelled(asked).await.unwrap_or(Err(NoAnswer::Killed));
        let ret = self.recorder.now();

        let outcome = match &answer {
            Ok(answer) => answer.outcome(&request),
            Err(NoAnswer::Killed) => request.unknown("the client was killed"),
            Err(NoAnswer::Breach(_) | NoAnswer::FailedStart(_)) => {
                request.unknown("the client broke the protocol")
            }
        };
        let answer = answer.map_err(|failure| self.fleet.report(failure, Some(index)));
        let answer = answer.ok().filter(Answer::is_ok);

        self.record(Operation {
            index,
            process: self.process,
            session: self.control().number as u64,
            part: Some(part.into()),
            call,
            ret,
            action: action(request, answer.as_ref(), call, ret)?,
            outcome,
            level: matches!(request, Request::Read { .. }).then_some(Level::Linearizable),
            seen: self.member.map(|node| Seen { node, ..Seen::default() }),
        });

        if answer.is_none() {
            self.sleep_until(Instant::now() + FAILURE_PAUSE).await;
        }
        answer
    }

    fn record(&mut self, operation: Operation) {
        // An operation of unknown outcome may still be running, and a process runs only one at a time.
        if operation.is_unknown() {
            self.process = self.recorder.next_process();
        }

        self.has_worked |= operation.is_ok();
        if self.last_operations.len() == 2 {
            self.last_operations.pop_front();
        }
        self.last_operations.push_back(operation.clone());
        self.recorder.operation(operation, 0);
    }

    pub async fn finish(self) {
        if let Err(failure) = self.instance.finish().await {
            self.fleet.report(failure, None);
        }
    }
}

/// Translates a request, and its answer if that is `ok`, for the history. `start` is not recorded.
fn action(request: Request, answer: Option<&Answer>, call: Nanos, ret: Nanos) -> Option<Action> {
    Some(match request {
        Request::Start => return None,
        Request::Read { key } => {
            let found = |value: String| Found { value: value.into(), ..Found::default() };
            Action::Read {
                key: key.into(),
                found: answer.map(|answer| answer.value.clone().flatten().map(found)),
            }
        }
        Request::Write { key, value } => Action::Write { key: key.into(), value: value.into() },
        Request::Cas { key, old, new } => {
            let swapped = answer.and_then(|answer| answer.swapped);
            Action::Cas { key: key.into(), old: Some(old.into()), new: new.into(), swapped }
        }
        Request::Txn { steps } => lists::action(steps, answer),
        Request::Acquire { lock, .. } => {
            // The grant may have expired on its way here, so the hold is empty until `held` extends it.
            let token = answer.and_then(|answer| answer.token);
            Action::Acquire { lock: lock.into(), token, sure_until: token.map(|_| ret) }
        }
        Request::Held { lock, token } => {
            let is_held = answer.is_some_and(|answer| answer.held == Some(true));
            Action::Renew { lock: lock.into(), token, sure_until: is_held.then_some(call) }
        }
        Request::Guarded { lock, token, key, value } => {
            let done = answer.and_then(|answer| answer.done);
            Action::Guarded { lock: lock.into(), token, key: key.into(), value: value.into(), done }
        }
        Request::Release { lock, token } => Action::Release { lock: lock.into(), token },
    })
}
