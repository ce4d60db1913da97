//! Describes the last run of a command with `--once-per`.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use quorate_client::{
    Client,
    recipes::{
        lock::inspect,
        once::{Due, Job, JobAttempt, LastRun, RunState},
    },
};
use quorate_types::CallOptions;
use serde::Serialize;
use tokio::time::sleep;

use crate::{
    Failure,
    args::HoldArgs,
    note,
    output::{self, BytesField},
};

/// A host records its run just after it gets the lock. If no record appears within this many reads, the holder is not
/// running the job.
const RECORD_READS_MAX: u32 = 20;
const RECORD_READ_INTERVAL: Duration = Duration::from_millis(100);

/// The field `last_run` of `lock inspect`.
#[derive(Serialize)]
pub struct LastRunObject {
    state: String,
    started: String,
    finished: Option<String>,
    last_success: Option<String>,
    fencing_token: u64,
    #[serde(flatten)]
    value: BytesField,
    #[serde(flatten)]
    job: JobFields,
    jobs: Vec<SuccessObject>,
}

/// Identifies a job. Both fields are `null` if an earlier release has run it.
#[derive(Serialize)]
struct JobFields {
    job: Option<String>,
    period_ms: Option<u64>,
}

impl JobFields {
    fn new(job: Option<&Job>) -> JobFields {
        let period_ms = job.map(|job| job.period().as_secs() * 1000);
        JobFields { job: job.and_then(Job::name).map(str::to_owned), period_ms }
    }
}

#[derive(Serialize)]
struct SuccessObject {
    #[serde(flatten)]
    job: JobFields,
    last_success: String,
}

impl LastRunObject {
    pub(super) fn new(run: &LastRun, is_held: bool) -> LastRunObject {
        let jobs = run.successes().iter().map(|success| SuccessObject {
            job: JobFields::new(success.job.as_ref()),
            last_success: time(success.due()),
        });
        LastRunObject {
            state: state(run, is_held),
            started: time(run.started()),
            finished: run.finished().map(time),
            last_success: run.last_success().map(time),
            fencing_token: run.token,
            value: BytesField("value", run.value.clone()),
            job: JobFields::new(run.job()),
            jobs: jobs.collect(),
        }
    }
}

/// Describes a run in one line. `is_held` says whether its runner still has the lock.
pub(super) fn line(run: &LastRun, is_held: bool) -> String {
    let (state, host, started) = (state(run, is_held), output::bytes(&run.value), time(run.started()));
    let took = run.finished().and_then(|finished| finished.duration_since(run.started()).ok());
    let took = took.map_or_else(String::new, |took| format!(", took {}", output::duration(took)));
    let success = run.last_success().filter(|_| run.state != RunState::Succeeded);
    let success = success.map_or_else(String::new, |success| format!("; last success at {}", time(success)));
    let host = if host.is_empty() { host } else { format!(" on {host}") };
    let job = run.job().filter(|_| is_shared(run)).map_or_else(String::new, |job| format!("; {job}"));
    format!("last run: {state}{host}, started at {started}{took}{success}{job}")
}

/// Describes the last success of each job, if several share the lock.
pub(super) fn job_lines(run: &LastRun) -> impl Iterator<Item = String> {
    let successes = if is_shared(run) { run.successes() } else { &[] };
    let lines = successes.iter().map(|success| (&success.job, time(success.due())));
    lines.filter_map(|(job, due)| Some(format!("{}: last success at {due}", job.as_ref()?)))
}

fn is_shared(run: &LastRun) -> bool {
    run.successes().iter().any(|success| success.job.is_some() && success.job.as_ref() != run.job())
}

/// Says which success makes `attempt` needless. Fails if that was the success of a different command.
pub(super) fn report_skip(attempt: &JobAttempt, run: &LastRun, args: &HoldArgs) -> Result<(), Failure> {
    let Some(success) = attempt.success_in(run) else { return Ok(()) };
    let when = if attempt.owns(run) { line(run, false) } else { format!("due at {}", time(success.due())) };
    if attempt.is_other_command(success.command) {
        return Err(other_command("has already succeeded", &when));
    }

    args.remark(format_args!("skipped: the command has already succeeded in this period ({when})"));
    if success.job.is_none() {
        args.remark("an earlier release has recorded that success, so it counts for every job of this lock");
    }
    Ok(())
}

fn other_command(state: &str, when: &str) -> Failure {
    Failure::usage(format!(
        "skipped: a different command {state} with this lock and period ({when}). If these are two jobs, give each its \
         own --job NAME. If they are the same job, give both the same name"
    ))
}

/// Says why the lock was busy. Returns whether another host is running the command, or has succeeded.
/// Fails if the holder is the same job of an earlier period, or runs a different command.
pub(super) async fn report_busy(
    client: &Client,
    name: &Bytes,
    attempt: &JobAttempt,
    args: &HoldArgs,
) -> Result<bool, Failure> {
    let queue = inspect(client, name, CallOptions::default()).await?.entries;
    let holder = queue.first().map(|holder| holder.kv.create_revision);
    for _ in 0..RECORD_READS_MAX {
        match attempt.is_due(client).await? {
            Due::No(run) => {
                report_skip(attempt, &run, args)?;
                return Ok(true);
            }
            Due::Yes(Some(run))
                if run.state == RunState::Started && holder.is_some_and(|token| run.token >= token) =>
            {
                if let Some(other) = run.job().filter(|_| !attempt.owns(&run)) {
                    note(format_args!(
                        "timed out waiting for the lock; the command is still due, and the {other} is running"
                    ));
                    return Ok(false);
                }
                if attempt.is_after(&run) {
                    let why = "the command has not run in this period, because that of an earlier period still holds the lock";
                    return Err(Failure::other(format!("{why} ({})", line(&run, true))));
                }
                if attempt.is_other_command(run.command) {
                    return Err(other_command("is running", &line(&run, true)));
                }
                args.remark("skipped: another host is running the command");
                return Ok(true);
            }
            Due::Yes(_) => sleep(RECORD_READ_INTERVAL).await,
        }
    }
    note("timed out waiting for the lock; the command is still due, and no host is running it");
    Ok(false)
}

fn state(run: &LastRun, is_held: bool) -> String {
    match run.state {
        RunState::Started if is_held => "running".to_owned(),
        RunState::Started => "unfinished".to_owned(),
        state => state.to_string(),
    }
}

fn time(time: SystemTime) -> String {
    humantime::format_rfc3339_seconds(time.max(SystemTime::UNIX_EPOCH)).to_string()
}
