//! Describes the last run of a command with `--once-per`.

use std::time::SystemTime;

use quorate_client::recipes::once::{LastRun, RunState};
use serde::Serialize;

use crate::{
    note,
    output::{self, BytesField},
};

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
}

impl LastRunObject {
    pub(super) fn new(run: &LastRun, is_held: bool) -> LastRunObject {
        LastRunObject {
            state: state(run, is_held),
            started: time(run.started()),
            finished: run.finished().map(time),
            last_success: run.last_success().map(time),
            fencing_token: run.token,
            value: BytesField("value", run.value.clone()),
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
    format!("last run: {state}{host}, started at {started}{took}{success}")
}

pub(super) fn report_skip(run: &LastRun) {
    note(format_args!("skipped: the command has already succeeded in this period ({})", line(run, false)));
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
