//! Holds a lock until the command exits or, without a command, until a signal arrives. With `--http`, acquires
//! the lock again each time it is lost.

use std::{
    future::{pending, ready},
    io,
    process::ExitCode,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use quorate_client::{
    Client,
    recipes::{
        LockGuard, LockOptions,
        acquire::Policy,
        lock::inspect,
        once::{JobAttempt, LastRun, Start},
    },
};
use quorate_platform::CtrlC;
use quorate_types::{CallOptions, Error, Held};
use rustix::process::Signal;
use tokio::time::{sleep, timeout};

use super::{
    acquire::{NotAcquired, Request, report_retry},
    health::{HealthCheck, unhealthy},
    hold_end::{HoldEnd, Interruption, Verdict},
    http::LeaderEndpoint,
    job::{
        self,
        terminal::{Terminal, die_of_ctrl_c},
    },
    last_run,
};
use crate::{
    Context, Failure,
    args::{HoldArgs, OutputForm},
    exit_code::TERMINATED,
    note,
    output::{self, AnswerObject, BytesField, HeldObject},
    signals::{Signals, die_of},
    success_if,
};

/// The pause between a loss and the next campaign. It bounds how often the command is restarted.
const CAMPAIGN_PAUSE: Duration = Duration::from_millis(250);

/// A command is terminated at 70 % of the time to live. With this many renewals, it outlasts an outage of half the
/// time to live, and the election that follows.
const RENEWALS_PER_TTL: u32 = 20;

/// The timeout of the read that finds out who holds a busy lock. The holder is only named in a message.
const INSPECT_TIMEOUT: Duration = Duration::from_millis(500);

/// How long recording a run, and releasing the lock, may each take after a signal. A supervisor often signals this process
/// just after its command has ended. Without this time, the job would run again, and the lock would stay for its whole TTL.
const WRITE_TIME_AFTER_SIGNAL: Duration = Duration::from_secs(2);

/// The time to send the request that closes the session. A distant cluster answers later, and nothing depends on that
/// answer: a session that stays open expires by itself.
const SESSION_CLOSE_WAIT: Duration = Duration::from_millis(5);

/// The subcommand that holds the lock.
pub(super) enum Role {
    /// `lock`. With an attempt, the command runs only if it is due.
    Lock(Option<Box<JobAttempt>>),
    /// `elect`, with the endpoint of `--http`.
    Candidate(Option<LeaderEndpoint>),
}

/// Runs `lock` or `elect`.
pub(super) async fn hold(
    context: &mut Context<'_>,
    options: LockOptions,
    args: HoldArgs,
    role: Role,
) -> Result<ExitCode, Failure> {
    let is_candidate = matches!(role, Role::Candidate(_));
    let (attempt, endpoint) = match role {
        Role::Lock(attempt) => (attempt, None),
        Role::Candidate(endpoint) => (None, endpoint),
    };

    // Handlers run in the order of their registration, so Ctrl-C is recorded before anything reacts to it.
    let mut ctrl_c = CtrlC::listen()?;
    let signals = Signals::all_but(&args.forward_signal)?;
    let mut holder = Holder {
        context,
        options,
        args: &args,
        was_signalled: signals.arrival()?,
        got_sigterm: Signals::receive(|signal| signal == Signal::TERM)?.arrival()?,
        signals,
        service: Service { health: HealthCheck::new(&args), endpoint },
        attempt: attempt.as_deref(),
        is_candidate,
        took_ctrl_c: false,
    };

    let outcome = holder.run().await;
    let took_ctrl_c = holder.took_ctrl_c;
    let is_stop_requested = holder.is_stop_requested();
    holder.close().await;

    if outcome.is_ok() && (took_ctrl_c || ctrl_c.was_pressed() && Terminal::open().is_own()) {
        die_of_ctrl_c(took_ctrl_c);
    }
    // systemd takes death by SIGTERM for a clean stop, but the exit code that stands for it for a failure.
    if is_stop_requested && outcome.as_ref().is_ok_and(|code| *code == ExitCode::from(TERMINATED)) {
        die_of(Signal::TERM);
    }
    outcome
}

/// How a period of holding the lock ended.
enum End {
    /// The command exited, or a signal arrived.
    Finished(ExitCode),
    /// The lock was lost, or was given up because the service is unhealthy.
    Lost(Failure),
    /// The lock was lost before a periodic command could start, and there is time to wait for it again.
    QueueAgain,
}

struct Holder<'a, 'c> {
    context: &'a mut Context<'c>,
    options: LockOptions,
    args: &'a HoldArgs,
    signals: Signals,
    /// Whether one of `signals` has arrived.
    was_signalled: Arc<AtomicBool>,
    got_sigterm: Arc<AtomicBool>,
    service: Service<'a>,
    attempt: Option<&'a JobAttempt>,
    is_candidate: bool,
    /// Whether Ctrl-C has reached only the command.
    took_ctrl_c: bool,
}

impl<'a> Holder<'a, '_> {
    async fn run(&mut self) -> Result<ExitCode, Failure> {
        if let Some(attempt) = self.attempt {
            let check = attempt.done_already(&self.context.client, report_retry);
            let done = match self.signals.interrupt(check).await {
                Ok(done) => done?,
                Err(signal) => return Ok(self.report_interruption(signal)),
            };
            if let Some(run) = done {
                last_run::report_skip(attempt, &run, self.args)?;
                return Ok(ExitCode::SUCCESS);
            }
        }

        loop {
            if let Some(attempt) = self.attempt {
                self.options.wait = Some(attempt.wait_left());
            }
            let guard = match self.request().acquire().await {
                Ok(guard) => guard,
                Err(missed) => return self.report(missed).await,
            };

            match self.hold(guard).await? {
                End::Finished(code) => return Ok(code),
                End::Lost(failure) if !self.campaigns_again() => return Err(failure),
                End::Lost(failure) => note(format_args!("no longer the leader: {}", failure.message)),
                End::QueueAgain => {}
            }

            if let Err(signal) = self.signals.interrupt(sleep(CAMPAIGN_PAUSE)).await {
                return Ok(self.report_interruption(signal));
            }
        }
    }

    /// Whether a supervisor has asked a service to stop.
    fn is_stop_requested(&self) -> bool {
        self.is_candidate && self.got_sigterm.load(SeqCst)
    }

    fn campaigns_again(&self) -> bool {
        self.service.endpoint.is_some()
    }

    /// Whether the exit code can say that another client has the lock, which the caller may take as a success.
    fn confirms_busy(&self) -> bool {
        self.args.busy_exit_code.is_some() || self.attempt.is_some()
    }

    fn request(&mut self) -> Request<'_, 'a> {
        Request {
            policy: Policy {
                waits_for_cluster: self.campaigns_again(),
                waits_for_space: self.is_candidate,
                queues_again: true,
            },
            client: &self.context.client,
            options: &self.options,
            args: self.args,
            signals: &mut self.signals,
            health: self.service.health.as_mut().filter(|health| health.is_external),
        }
    }

    /// Says why the lock was not acquired, and returns the exit code.
    async fn report(&mut self, missed: NotAcquired) -> Result<ExitCode, Failure> {
        let busy_code = self.args.busy_exit_code.map(ExitCode::from);
        match (missed, self.attempt) {
            (NotAcquired::Failed(failure), _) => Err(failure),
            (NotAcquired::Interrupted(signal), _) => Ok(self.report_interruption(signal)),
            // The caller may take a busy lock as a success, so an outage must be reported as an error.
            (NotAcquired::Unanswered, _) if self.confirms_busy() => {
                Err(Error::deadline("the cluster to say whether the lock is free").into())
            }
            (NotAcquired::Busy, Some(attempt)) => {
                let check =
                    last_run::report_busy(&self.context.client, &self.options.name, attempt, self.args);
                let is_covered = match self.signals.interrupt(check).await {
                    Ok(is_covered) => is_covered?,
                    Err(signal) => return Ok(self.report_interruption(signal)),
                };
                Ok(busy_code.filter(|code| *code != ExitCode::SUCCESS).unwrap_or(success_if(is_covered)))
            }
            (missed @ (NotAcquired::Busy | NotAcquired::Unanswered), _) => {
                let holder =
                    if matches!(missed, NotAcquired::Busy) { self.describe_holder().await } else { None };
                let message = format!("timed out waiting for the lock{}", holder.unwrap_or_default());
                if busy_code == Some(ExitCode::SUCCESS) {
                    self.args.remark(message);
                } else {
                    note(message);
                }
                Ok(busy_code.unwrap_or(ExitCode::FAILURE))
            }
        }
    }

    /// Says that a signal has ended the wait for the lock, and returns the exit code.
    fn report_interruption(&self, signal: &str) -> ExitCode {
        note(format_args!("interrupted by {signal} while waiting for the lock"));
        self.code_of_interrupted_wait()
    }

    fn code_of_interrupted_wait(&self) -> ExitCode {
        // A signal is the regular way to stop a standby.
        if self.campaigns_again() {
            ExitCode::SUCCESS
        } else if self.is_stop_requested() {
            ExitCode::from(TERMINATED)
        } else {
            ExitCode::FAILURE
        }
    }

    async fn describe_holder(&self) -> Option<String> {
        let options = CallOptions { timeout: Some(INSPECT_TIMEOUT), ..CallOptions::default() };
        let holder = inspect(&self.context.client, &self.options.name, options)
            .await
            .ok()?
            .entries
            .into_iter()
            .next()?
            .kv;
        let name =
            if holder.value.is_empty() { "another client".to_owned() } else { output::bytes(&holder.value) };
        Some(format!(": {name} holds it with lease {}", holder.lease))
    }

    /// Runs the command under the lock, and then releases the lock, even if the command has failed.
    async fn hold(&mut self, guard: LockGuard<Client>) -> Result<End, Failure> {
        guard.renew_every(guard.ttl() / RENEWALS_PER_TTL);
        guard.follow_key_now();
        let mut cause = None;
        let noting_cause = async {
            job::expiring(&guard).await;
            cause = Some(guard.loss_cause());
            pending::<!>().await
        };
        let worked = tokio::select! {
            biased;
            never = noting_cause => match never {},
            worked = self.work(&guard) => worked,
        };

        let has_run_out =
            matches!(&worked, Ok(Some(ending)) if matches!(ending.judge(), Verdict::LockLost(_)));
        let loss = guard.loss().or(cause).or_else(|| has_run_out.then(|| guard.loss_cause()));
        let released = self.write_last(guard.release()).await;

        let Some(worked) = worked? else { return Ok(End::QueueAgain) };
        let mut ending = HoldEnd { loss, ..worked };
        ending.note_release(&released);
        let verdict = ending.judge();
        self.took_ctrl_c = ending.job.is_some_and(|job| job.took_ctrl_c);

        match (&verdict, &self.service.health) {
            (Verdict::LockLost(why), _) => return Ok(End::Lost(Failure::lock_lost(why))),
            (Verdict::Unhealthy, Some(health)) => return Ok(End::Lost(health.failure())),
            (Verdict::NotStarted(signal), _) => {
                note(format_args!("interrupted by {signal} before the start"))
            }
            (Verdict::Unfinished, _) => {
                note(
                    "a signal may have cut the command short, so it does not count as a success and will run again",
                );
            }
            (Verdict::Incomplete, _) => {
                note(
                    "the job may be incomplete, because a process that it left running had to be ended. It will not run \
                     again in this period. Let the command wait for its processes, or raise --grace",
                );
            }
            _ => {}
        }
        if let Err(error) = released {
            note(format_args!("cannot release the lock, so it will expire: {error}"));
        }

        Ok(End::Finished(match verdict {
            Verdict::NotStarted(_) => self.code_of_interrupted_wait(),
            verdict => verdict.exit_code().into(),
        }))
    }

    /// Returns `None` if the holder must wait for the lock again.
    async fn work(&mut self, guard: &LockGuard<Client>) -> Result<Option<HoldEnd>, Failure> {
        // The lock can be granted just after a signal has asked the wait to end.
        if let Err(signal) = self.signals.interrupt(ready(())).await {
            return Ok(Some(HoldEnd::before_start(signal)));
        }

        match self.attempt {
            Some(attempt) => self.run_if_due(attempt, guard).await,
            None if self.args.command.is_empty() => self.hold_until_signal(guard).await.map(Some),
            None => self.run_command(guard).await.map(Some),
        }
    }

    async fn hold_until_signal(&mut self, guard: &LockGuard<Client>) -> Result<HoldEnd, Failure> {
        print_held(self.context, guard)?;

        let lost = guard.lost();
        let interruption = tokio::select! {
            () = lost.cancelled() => Interruption::LockExpiring,
            () = self.service.unhealthy(guard) => Interruption::Unhealthy,
            _ = self.signals.next() => Interruption::Signal,
        };
        Ok(HoldEnd { interruption: Some(interruption), ..HoldEnd::default() })
    }

    /// Runs a periodic command and records its run, or skips it if another host has just succeeded.
    async fn run_if_due(
        &mut self,
        attempt: &JobAttempt,
        guard: &LockGuard<Client>,
    ) -> Result<Option<HoldEnd>, Failure> {
        let start = match self.signals.interrupt(attempt.start(&guard.tenure(), report_retry)).await {
            Ok(start) => start?,
            Err(signal) => return Ok(Some(HoldEnd::before_start(signal))),
        };
        let run = match start {
            Start::Run(run) => run,
            Start::Skip(run) => {
                last_run::report_skip(attempt, &run, self.args)?;
                return Ok(Some(HoldEnd::default()));
            }
            Start::QueueAgain(error) => {
                note(format_args!("lost the lock before the command could start: {error}; trying again"));
                return Ok(None);
            }
        };

        let ending = self.run_command(guard).await.map(|ending| HoldEnd { is_periodic: true, ..ending });
        match ending {
            Ok(ending) if ending.judge().counts() => {
                Ok(Some(self.record_success(attempt, guard, run, ending).await))
            }
            ending => {
                self.record_failure(attempt, guard, run).await;
                ending.map(Some)
            }
        }
    }

    /// Returns `ending`, with a note of the failure if the success cannot be recorded.
    async fn record_success(
        &mut self,
        attempt: &JobAttempt,
        guard: &LockGuard<Client>,
        run: LastRun,
        ending: HoldEnd,
    ) -> HoldEnd {
        let report =
            |error: &Error| note(format_args!("cannot record the command's success: {error}; trying again"));
        let Err(error) = self.write_last(attempt.record_success(&guard.tenure(), run, report)).await else {
            return ending;
        };
        note(format_args!(
            "the command succeeded, but it may run again, because recording that has failed: {error}"
        ));

        let is_lost = !guard.is_held() || matches!(error, Error::LockLost { .. });
        HoldEnd { is_unrecorded: true, interruption: is_lost.then_some(Interruption::LockExpiring), ..ending }
    }

    async fn record_failure(&mut self, attempt: &JobAttempt, guard: &LockGuard<Client>, run: LastRun) {
        if guard.is_held()
            && let Err(error) = self.write_last(attempt.record_failure(&guard.tenure(), run)).await
        {
            note(format_args!("cannot record the command's failure: {error}"));
        }
    }

    async fn run_command(&mut self, guard: &LockGuard<Client>) -> Result<HoldEnd, Failure> {
        // The command inherits the endpoints, and its client may not understand `srv:NAME`.
        self.context.global.endpoints = self.context.client.endpoints();

        let monitor = async {
            self.service.unhealthy(guard).await;
            Interruption::Unhealthy
        };
        job::run_locked(
            self.args,
            &self.context.global,
            guard,
            &mut self.signals,
            &self.was_signalled,
            monitor,
        )
        .await
    }

    /// Waits for a write that follows the command. A signal leaves it only a little more time.
    async fn write_last(&mut self, write: impl Future<Output = Result<(), Error>>) -> Result<(), Error> {
        self.signals.interrupt_after(WRITE_TIME_AFTER_SIGNAL, write).await.map_err(|signal| {
            Error::Deadline {
                waiting_for: format!("the write, interrupted by {signal}"),
                maybe_committed: true,
            }
        })?
    }

    async fn close(self) {
        if let Some(health) = self.service.health {
            health.close().await;
        }
        let _ = timeout(SESSION_CLOSE_WAIT, self.context.client.close_session()).await;
    }
}

/// The service that the lock is held for: how it is checked, and where its leadership is announced.
struct Service<'a> {
    health: Option<HealthCheck<'a>>,
    endpoint: Option<LeaderEndpoint>,
}

impl Service<'_> {
    /// Announces the leadership, and resolves when the service is unhealthy. Dropping the future ends the
    /// announcement too, so the endpoint stops answering with 200 before the lock is released.
    async fn unhealthy(&mut self, guard: &LockGuard<Client>) {
        if let Some(health) = &mut self.health
            && !health.is_external
            && !health.started().await
        {
            return;
        }
        let _announcement = self.endpoint.as_ref().map(|endpoint| endpoint.announce(guard.tenure()));
        unhealthy(self.health.as_mut()).await;
    }
}

fn print_held(context: &mut Context<'_>, guard: &LockGuard<Client>) -> io::Result<()> {
    if context.global.output == OutputForm::Json {
        let Held { owner_key, fencing_token, header } = guard.held().clone();
        let owner_key = BytesField("owner_key", owner_key);
        let object = HeldObject { owner_key, fencing_token, lease: guard.lease() };
        output::json(context.out, &AnswerObject::new(header, object))?;
    } else {
        writeln!(context.out, "{}\t{}", output::bytes(guard.owner_key()), guard.token())?;
    }
    context.out.flush()
}
