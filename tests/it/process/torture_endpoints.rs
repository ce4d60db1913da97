//! `torture --endpoints`, with the user's commands as faults.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

use rustix::process::Signal;

use crate::support::{
    SOON, cli,
    cluster::{Cluster, signal},
    eventually, needs,
};

fn torture(cluster: &Cluster, dir: &Path, start: &str, end: &str) -> Command {
    let mut command = cli::command();
    command.current_dir(dir).args(["torture", "--endpoints", &cluster.endpoints().join(","), "--out", "out"]);
    command.args(["--fault", "pause", start, end, "--rate", "200", "--clean-up"]);
    command
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_run_shows_its_faults_names_a_missing_member_and_deletes_only_its_keys() {
    let (mut cluster, dir) = (Cluster::three().await, tempfile::tempdir().unwrap());
    cluster.cli(&["put", "register/mine", "1"]).expect(0);
    cluster.kill(3);
    let [start, end] = ["STOP", "CONT"].map(|signal| format!("kill -{signal} {}", cluster.pid(2)));
    let mut command = torture(&cluster, dir.path(), &start, &end);
    command.args(["--duration", "5s", "--fault-time", "2s"]);
    let done = cli::finish(command).expect(0);
    assert!(done.stdout.contains("not checked: the state of member 3"), "{done:?}");
    assert!(done.stdout.contains("after a power cut; run as root"), "{done:?}");
    assert!(done.stdout.contains("1 of 1 faults landed"), "{done:?}");
    let report = fs::read_to_string(dir.path().join("out/report.html")).unwrap();
    assert!(report.contains(&format!("ended by `{end}`: member ")));
    assert_eq!(cluster.cli(&["get", "", "--prefix", "--keys-only"]).stdout, "register/mine\n");
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_fault_that_touches_no_member_does_not_land_and_voids_the_run() {
    let (mut cluster, dir) = (Cluster::three().await, tempfile::tempdir().unwrap());
    // A member that is down already is no effect of the fault.
    let follower = cluster.leader().await % 3 + 1;
    cluster.kill(follower);
    // A busy machine can stall a member during one turn, but not during most of them.
    let mut command = torture(&cluster, dir.path(), "true", "true");
    command.args(["--duration", "5s", "--fault-time", "500ms", "--workload", "register"]);
    let done = cli::finish(command).expect(2);
    assert!(done.stdout.contains("the fault `true`, whose effect was observed in"), "{done:?}");
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_store_that_refuses_every_write_does_not_pass() {
    needs::require!(tool("curl"));
    let cluster = Cluster::three().await;
    let mut alarm = Command::new("curl");
    alarm.args(["-fs", "--noproxy", "*", "-d", r#"{"action":"ACTIVATE","memberID":"1","alarm":"NOSPACE"}"#]);
    alarm.arg(format!("{}/v3/maintenance/alarm", cluster.endpoints()[0]));
    cli::finish(alarm).expect(0);

    let endpoints = cluster.endpoints().join(",");
    let arguments = ["--endpoints", &endpoints, "--duration=5s", "--rate=100", "--workload=register"];
    let (done, summary, _) = crate::process::torture::torture(&arguments);
    done.expect(2);
    assert!(summary["reasons"].to_string().contains("no write succeeded"), "{summary:#}");
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_fault_that_fails_to_start_is_ended_and_voids_the_run() {
    let (cluster, dir) = (Cluster::three().await, tempfile::tempdir().unwrap());
    let mut command = torture(&cluster, dir.path(), "exit 7", "touch mended");
    command.args(["--duration", "5s", "--workload", "cas"]);
    assert!(cli::finish(command).expect(2).stdout.contains("`exit 7` failed"));
    assert!(dir.path().join("mended").exists());
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_fault_ends_even_if_the_run_is_killed_while_the_fault_starts() {
    let cluster = Cluster::three().await;
    for sent in [Signal::TERM, Signal::KILL] {
        let dir = tempfile::tempdir().unwrap();
        let appears = async |name| {
            eventually(name, SOON, async || {
                fs::metadata(dir.path().join(name)).map_err(|why| why.to_string())
            })
            .await
        };
        let start = "touch starting; sleep 1; touch broken";
        let mut run = torture(&cluster, dir.path(), start, "mv broken mended; true")
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        appears("starting").await;
        signal(run.id(), sent);
        assert!(!run.wait().unwrap().success());
        appears("mended").await;
    }
}
