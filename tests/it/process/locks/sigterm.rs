//! How many SIGTERMs a job gets, for each place below `quorate lock` where it can run, and each way in which it ends.

use std::fs;

use futures::future::join_all;
use rustix::process::Signal;

use super::{command::written_line, job::Holder, leftovers::Jobs};
use crate::support::{cli, needs};

/// A job that records each SIGTERM, and goes on.
const JOB: &str = r#"trap 'echo TERM >> "$0.signals"; echo > "$0.stopping"' TERM; echo $$ > "$0"
    while :; do sleep 0.05; done 2>&-"#;

/// What begins the stop, and what the holder gets once the command has had its SIGTERM. Without a first signal, the
/// cluster pauses.
const ENDINGS: [(Option<Signal>, Option<Signal>); 5] = [
    (None, None),
    (Some(Signal::TERM), None),
    (Some(Signal::KILL), None),
    (Some(Signal::TERM), Some(Signal::KILL)),
    (Some(Signal::STOP), Some(Signal::CONT)),
];

fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

fn nested_lock() -> String {
    format!("{} lock inner --ttl 1h --kill-after 1h --", quoted(&cli::binary().to_string_lossy()))
}

/// Returns a script that starts `script` through `launcher`, passes no signal on, and exits once the job has had one.
fn behind(launcher: &str, script: &str) -> String {
    let script = quoted(script);
    format!(
        r#"trap 'echo > "$0.stopping"' TERM; {launcher} bash -c {script} "$0" &
        until [ -s "$0.signals" ]; do sleep 0.05; done 2>&-"#
    )
}

async fn assert_one_sigterm_in_each_ending(script: &str) {
    let run = async |(first, second): (Option<Signal>, Option<Signal>)| {
        let jobs = Jobs::new().await;
        // The watchdog leaves a sixteenth of the TTL between its signals, so a short TTL would fail on a busy machine.
        let options = ["lock", "job", "--ttl", "24s", "--kill-after", "5s"];
        let holder = Holder::start(&jobs, &options, script).await;

        match first {
            Some(first) => holder.signal(first),
            None => jobs.cluster.pause(1),
        }
        written_line(&jobs.file.with_extension("stopping")).await;
        if let Some(second) = second {
            jobs.cluster.pause(1);
            holder.signal(second);
        }

        holder.job_ends().await;
        (first, second, fs::read_to_string(jobs.file.with_extension("signals")).unwrap_or_default())
    };

    let mut wrong = join_all(ENDINGS.map(run)).await;
    wrong.retain(|(_, _, signals)| signals != "TERM\n");
    assert_eq!(wrong, []);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn the_command_gets_one() {
    needs::require!(tool("bash"));
    assert_one_sigterm_in_each_ending(JOB).await;
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_job_outside_the_group_of_the_command_gets_one() {
    needs::require!(tool("bash"), setsid());
    assert_one_sigterm_in_each_ending(&behind("setsid", JOB)).await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_job_under_a_nested_lock_gets_one() {
    needs::require!(tool("bash"));
    assert_one_sigterm_in_each_ending(&behind(&nested_lock(), JOB)).await;
}

/// The outer holder kills the inner one, whose job is then among its leftovers.
#[test_tag::tag(long)]
#[tokio::test]
async fn a_job_that_outlasts_the_holder_of_its_nested_lock_gets_one() {
    needs::require!(tool("bash"));
    assert_one_sigterm_in_each_ending(&format!(r#"exec {} bash -c {} "$0""#, nested_lock(), quoted(JOB)))
        .await;
}

/// The inner holder would signal the job only after its command, and that waits for the job.
#[test_tag::tag(slow)]
#[tokio::test]
async fn the_outer_watchdog_signals_a_job_outside_the_group_of_a_nested_command() {
    needs::require!(tool("bash"), setsid());
    let jobs = Jobs::new().await;
    let script = behind(&nested_lock(), &behind("setsid", JOB));
    let holder = Holder::start(&jobs, &["lock", "job", "--ttl", "1h", "--kill-after", "5s"], &script).await;

    holder.signal(Signal::KILL);
    holder.job_ends().await;
    assert!(jobs.file.with_extension("signals").exists(), "the job got only SIGKILL");
}
