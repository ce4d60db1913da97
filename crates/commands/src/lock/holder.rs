//! Holds a lock until the command exits or, without a command, until a signal arrives. With `--http`, acquires
//! the lock again each time it is lost.

use std::{
    convert::Infallible,
    future::pending,
    io,
    process::ExitCode,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use quorate_client::{
    Client,
    recipes::{
        LockGuard, LockOptions,
        acquire::Policy,
        lock::inspect,
        once::{Due, JobAttempt},
    },
};
use quorate_platform::CtrlC;
use quorate_types::{CallOptions, Error, Held};
use tokio::time::{sleep, timeout};

use super::{
    acquire::{NotAcquired, Request, progress_printer},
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
    note,
    output::{self, AnswerObject, BytesField, HeldObject},
    signals::Signals,
    success_if,
};

/// The pause between a loss and the next campaign. It bounds how often the command is restarted.
const CAMPAIGN_PAUSE: Duration = Duration::from_millis(250);

/// A command is terminated at 70 % of the time to live. With this many renewals, it outlasts an outage of half the
/// time to live, and the election that follows.
const RENEWALS_PER_TTL: u32 = 20;

/// The timeout of the read that finds out who holds a busy lock. The holder is only named in a message.
const INSPECT_TIMEOUT: Duration = Duration::from_millis(500);

/// A supervisor often signals this process just after its command has ended. The lock would then stay for its whole TTL.
const RELEASE_WAIT_AFTER_SIGNAL: Duration = Duration::from_millis(750);

/// The time to send the request that closes the session. A distant cluster answers later, and nothing depends on that
/// answer: a session that stays open expires by itself.
const SESSION_CLOSE_WAIT: Duration = Duration::from_millis(5);

/// Runs `lock` or `elect`. With an `attempt`, the command runs only if it is due.
pub(super) async fn hold(
    context: &mut Context<'_>,
    options: LockOptions,
    args: HoldArgs,
    endpoint: Option<LeaderEndpoint>,
    attempt: Option<JobAttempt>,
) -> Result<ExitCode, Failure> {
    let service = Service { health: HealthCheck::new(&args), endpoint };
    // Handlers run in the order of their registration, so Ctrl-C is recorded before anything reacts to it.
    let mut ctrl_c = CtrlC::listen()?;
    let signals = Signals::all_but(&args.forward_signal)?;
    let mut holder = Holder {
        context,
        options,
        args: &args,
        was_signalled: signals.arrival()?,
        signals,
        service,
        attempt,
        took_ctrl_c: false,
    };
    let outcome = holder.run().await;
    let took_ctrl_c = holder.took_ctrl_c;
    holder.close().await;
    if outcome.is_ok() && (took_ctrl_c || ctrl_c.was_pressed() && Terminal::open().is_own()) {
        die_of_ctrl_c(took_ctrl_c);
    }
    outcome
}

/// How a period of holding the lock ended.
enum End {
    /// The command exited, or a signal arrived.
    Finished(ExitCode),
    /// The lock was lost, or was given up because the service is unhealthy.
    Lost(Failure),
}

struct Holder<'a, 'c> {
    context: &'a mut Context<'c>,
    options: LockOptions,
    args: &'a HoldArgs,
    signals: Signals,
    /// Whether one of `signals` has arrived.
    was_signalled: Arc<AtomicBool>,
    service: Service<'a>,
    attempt: Option<JobAttempt>,
    /// Whether Ctrl-C has reached only the command.
    took_ctrl_c: bool,
}

impl<'a> Holder<'a, '_> {
    async fn run(&mut self) -> Result<ExitCode, Failure> {
        // `self.signals` consumes a signal that arrives while the command is being stopped. This second listener
        // still sees that signal afterwards, so the process exits instead of campaigning again.
        let mut told_to_stop = Signals::all_but(&self.args.forward_signal)?;
        if let Some(attempt) = &self.attempt {
            let check = attempt.done_already(
                &self.context.client,
                &mut self.options.wait,
                progress_printer(self.args),
            );
            let done = tokio::select! {
                done = check => done?,
                signal = self.signals.next() => return self.report(NotAcquired::Interrupted(signal)).await,
            };
            if let Some(run) = done {
                last_run::report_skip(attempt, &run, self.args);
                return Ok(ExitCode::SUCCESS);
            }
        }

        loop {
            let guard = match self.request().acquire().await {
                Ok(guard) => guard,
                Err(missed) => return self.report(missed).await,
            };
            let failure = match self.hold(guard).await? {
                End::Finished(code) => return Ok(code),
                End::Lost(failure) if self.campaigns_again() => failure,
                End::Lost(failure) => return Err(failure),
            };
            note(format_args!("no longer the leader: {}", failure.message));
            tokio::select! {
                biased;
                _ = told_to_stop.next() => return Ok(ExitCode::SUCCESS),
                () = sleep(CAMPAIGN_PAUSE) => {}
            }
        }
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
            policy: Policy { waits_for_cluster: self.campaigns_again(), queues_again: true },
            client: &self.context.client,
            options: &self.options,
            args: self.args,
            signals: &mut self.signals,
            health: self.service.health.as_mut().filter(|health| health.is_external),
        }
    }

    /// Says why the lock was not acquired, and returns the exit code.
    async fn report(&self, missed: NotAcquired) -> Result<ExitCode, Failure> {
        let busy_code = self.args.busy_exit_code.map(ExitCode::from);
        match (missed, &self.attempt) {
            (NotAcquired::Failed(failure), _) => Err(failure),
            (NotAcquired::Interrupted(signal), _) => {
                note(format_args!("interrupted by {signal} while waiting for the lock"));
                // A signal is the regular way to stop a standby.
                Ok(success_if(self.campaigns_again()))
            }
            // The caller may take a busy lock as a success, so an outage must be reported as an error.
            (NotAcquired::Unanswered, _) if self.confirms_busy() => {
                Err(Error::deadline("the cluster to say whether the lock is free").into())
            }
            (NotAcquired::Busy, Some(attempt)) => {
                let is_covered =
                    last_run::report_busy(&self.context.client, &self.options.name, attempt, self.args)
                        .await?;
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
            pending::<Infallible>().await
        };
        let worked = tokio::select! {
            biased;
            never = noting_cause => match never {},
            worked = self.work(&guard) => worked,
        };

        let has_run_out = worked.as_ref().is_ok_and(|ending| matches!(ending.judge(), Verdict::LockLost(_)));
        let loss = guard.loss().or(cause).or_else(|| has_run_out.then(|| guard.loss_cause()));
        let released = self.release(guard).await;

        let mut ending = HoldEnd { loss, ..worked? };
        ending.note_release(&released);
        let verdict = ending.judge();
        self.took_ctrl_c = ending.job.is_some_and(|job| job.took_ctrl_c);

        match (&verdict, &self.service.health) {
            (Verdict::LockLost(why), _) => return Ok(End::Lost(Failure::lock_lost(why))),
            (Verdict::Unhealthy, Some(health)) => return Ok(End::Lost(health.failure())),
            (Verdict::Unfinished, _) => {
                note(
                    "a signal may have cut the command short, so it does not count as a success and will run again",
                );
            }
            _ => {}
        }
        if let Err(error) = released {
            note(format_args!("cannot release the lock, so it will expire: {error}"));
        }
        Ok(End::Finished(verdict.exit_code().into()))
    }

    async fn work(&mut self, guard: &LockGuard<Client>) -> Result<HoldEnd, Failure> {
        if self.args.command.is_empty() {
            return self.hold_until_signal(guard).await;
        }
        self.run_if_due(guard).await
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

    /// Runs the command. With `--once-per`, records the run, or skips it if another host has just succeeded.
    async fn run_if_due(&mut self, guard: &LockGuard<Client>) -> Result<HoldEnd, Failure> {
        let Some(attempt) = self.attempt.take() else { return self.run_command(guard).await };
        let tenure = guard.tenure();
        let run = match is_due(&attempt, guard).await? {
            Due::Yes(last) => attempt.start(&tenure, last).await?,
            Due::No(run) => {
                last_run::report_skip(&attempt, &run, self.args);
                return Ok(HoldEnd::default());
            }
        };

        let ending = self.run_command(guard).await.map(|ending| HoldEnd { is_periodic: true, ..ending });
        if !ending.as_ref().is_ok_and(|ending| ending.judge().is_success()) {
            // The job runs again whether or not its failure is recorded.
            if guard.is_held() {
                let _ = attempt.finish(&tenure, run, false).await;
            }
            return ending;
        }

        let Err(error) = attempt.finish(&tenure, run, true).await else { return ending };
        let why =
            format!("the command succeeded, but it may run again, because that was not recorded: {error}");
        if guard.is_held() && !matches!(error, Error::LockLost { .. }) {
            return Err(Failure::other(why));
        }
        note(why);
        Ok(HoldEnd { interruption: Some(Interruption::LockExpiring), ..ending? })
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

    /// After a first signal, the release gets a little more time. A second one abandons it at once.
    async fn release(&mut self, guard: LockGuard<Client>) -> Result<(), Error> {
        let interrupted = async {
            let first = self.signals.next().await;
            timeout(RELEASE_WAIT_AFTER_SIGNAL, self.signals.next()).await.unwrap_or(first)
        };

        tokio::select! {
            released = guard.release() => released,
            signal = interrupted => Err(Error::Deadline {
                waiting_for: format!("an answer to the release, interrupted by {signal}"),
                maybe_committed: true,
            }),
        }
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

/// Checks again under the lock whether the job is due. Outlasts an outage for as long as the lock does.
async fn is_due(attempt: &JobAttempt, guard: &LockGuard<Client>) -> Result<Due, Error> {
    let tenure = guard.tenure();
    loop {
        match attempt.is_due(tenure.store()).await {
            Err(error) if error.is_outage(true) && guard.is_held() => sleep(CAMPAIGN_PAUSE).await,
            due => return due,
        }
    }
}
