//! The checks in the section "Alerts" of docs/locks.md.

use std::{
    env,
    process::{Command, Stdio},
};

use super::{
    command::{Started, quorate},
    leftovers::Jobs,
};
use crate::support::{SOON, cli, eventually, needs};

const GUIDE: &str = include_str!("../../../../docs/locks.md");

const BOTH: &str = "nightly has not run\nnobody leads scheduler\n";

fn alerts(jobs: &Jobs) -> cli::Done {
    let (_, section) = GUIDE.split_once("### Alerts").unwrap();
    let script = section.split("```").nth(1).unwrap().strip_prefix("sh").unwrap();

    let mut shell = cli::isolated(Command::new("sh"));
    shell.args(["-c", script]).env("QUORATE_ENDPOINTS", jobs.cluster.endpoints().join(","));
    shell.env("PATH", format!("{}:{}", cli::binary().parent().unwrap().display(), env::var("PATH").unwrap()));
    cli::finish(shell)
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_missed_job_a_missing_leader_and_an_outage_raise_alerts() {
    needs::require!(tool("bash"), tool("jq"));
    let (mut jobs, nightly) = (Jobs::new().await, ["lock", "nightly", "--once-per", "1d"]);
    assert_eq!(alerts(&jobs).stdout, BOTH, "the job has never run");

    let long_ago =
        "state: succeeded\ntoken: 2\nstarted: 2021-01-01T00:00:00Z\nlast-success: 2021-01-01T00:00:00Z\n\n";
    jobs.cluster.cli(&["put", "nightly.last-run", long_ago]).expect(0);
    jobs.run(&nightly, "exit 7").expect(7);
    assert_eq!(alerts(&jobs).stdout, BOTH, "the last success is old");

    jobs.run(&nightly, "true").expect(0);
    let _leader =
        Started(quorate(&jobs.cluster, &["elect", "scheduler", "me"]).stdout(Stdio::null()).spawn().unwrap());
    eventually("all is well", SOON, async || {
        let done = alerts(&jobs);
        if done.stdout.is_empty() && done.stderr.is_empty() { Ok(()) } else { Err(format!("{done:?}")) }
    })
    .await;

    jobs.cluster.kill(1);
    assert_eq!(alerts(&jobs).stdout, BOTH, "the cluster is down");
}
