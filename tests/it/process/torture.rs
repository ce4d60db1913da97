//! Short runs of `quorate torture`: verdict, history and report. `make torture` does long runs.

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Stdio,
    thread,
    time::{Duration, Instant},
};

use quorate_check::{
    self as check, Verdict,
    format::{self, Format},
    history::{FaultKind, History},
};
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::support::{
    SOON, cli,
    cluster::{Cluster, signal},
    needs,
};

/// Runs `quorate torture`. Returns the finished command, its JSON output, and the run directory.
pub(super) fn torture(arguments: &[&str]) -> (cli::Done, Value, TempDir) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let out = dir.path().join("run").to_string_lossy().into_owned();
    let done = cli::run(&[&["torture", "-o", "json", "--out", &out], arguments].concat());
    let answer = done.json();
    (done, answer, dir)
}

pub(super) fn history(dir: &Path) -> History {
    let file = fs::File::open(dir.join("run/history.jsonl")).expect("a history");
    format::read(std::io::BufReader::new(file), Format::Jsonl).expect("a readable history")
}

#[test_tag::tag(slow)]
#[test]
fn a_run_opens_with_a_partition_finds_no_violation_and_writes_its_history_and_report() {
    let (done, answer, dir) =
        torture(&["--duration", "12s", "--seed", "4", "--nemesis", "kill,pause,partition", "--tls"]);
    done.expect(0);
    assert_eq!(answer["verdict"], "ok");
    assert_eq!(answer["threads"], 4, "this seed must test the thread pool");
    assert!(answer["operations"].as_u64() > Some(300), "{answer:#}");
    assert!(answer["faults_landed"].as_u64() >= Some(2), "{answer:#}");
    assert_eq!(answer["lost_with_fencing"], 0);
    for level in ["linearizable", "lease", "bounded", "session", "eventual", "leader-local"] {
        assert!(answer["levels"][level]["ok"].as_u64() > Some(5), "{level}: {answer:#}");
        assert_eq!(answer["levels"][level]["violations"], 0, "{level}: {answer:#}");
    }
    let history = history(dir.path());
    let opening = history.faults.iter().filter(|fault| fault.landed).map(|fault| fault.kind);
    let mut opening: Vec<_> = opening.collect();
    // A busy machine may need several isolations.
    opening.dedup();
    assert!(
        opening.starts_with(&[FaultKind::Partition, FaultKind::Pause, FaultKind::Kill]),
        "{:?}",
        history.faults
    );
    assert!(answer["levels"]["eventual"]["stale"].as_u64() > Some(0), "{answer:#}");
    assert_eq!(history.operations.len() as u64, answer["operations"].as_u64().expect("a number"));
    assert_eq!(
        check::check(&history, &check::Options::default()).verdict(),
        Verdict::Ok,
        "the saved history must also pass the checker"
    );
    let parts: BTreeSet<_> =
        history.operations.iter().filter_map(|operation| operation.part.clone()).collect();
    assert_eq!(parts.len(), 10, "expected the final reads and every workload except watches: {parts:?}");
    assert!(history.deliveries.len() > 100, "watches delivered too few events");
    for guarantee in ["linearizability", "crashes", "watch-liveness", "watch-catch-up"] {
        assert!(answer["chances"][guarantee]["count"].as_u64() > Some(0), "{guarantee}: {answer:#}");
    }
    assert!(answer["replayed"].as_u64() > Some(0), "{answer:#}");
    assert!(answer["not_checked"].to_string().contains("durability"), "{answer:#}");
    assert!(!history.leaders.is_empty() && history.finals.len() == 3);
    let report = fs::read_to_string(dir.path().join("run/report.html")).expect("a report");
    assert!(report.contains("</html>") && report.contains("eventual") && report.contains(">none seen<"));
}

#[test_tag::tag(slow)]
#[test]
fn stale_lease_reads_are_excused_when_clocks_exceed_the_configured_drift() {
    let arguments = ["--script", "clock", "--duration", "20s", "--seed", "1"];
    let (done, answer, dir) = torture(&arguments);
    // The clocks exceed the configured drift, so stale lease reads are excused rather than reported as
    // violations.
    done.expect(0);
    assert!(answer["levels"]["lease"]["excused"].as_u64() > Some(0), "{answer:#}");
    let named = answer["assumptions"].to_string();
    assert!(named.contains("clock rates") && named.contains("runs at 0.2"), "{answer:#}");

    let again = cli::run(&["check", dir.path().join("run").to_str().expect("UTF-8")]).expect(0).stdout;
    let verdict = again.lines().next().expect("a verdict");
    assert!(verdict.starts_with("excused: ") && verdict.contains("runs at 0.2"), "{again}");
    assert!(!again.contains("The history is linearizable"), "{again}");

    let history = history(dir.path());
    assert_eq!(history.finals.len(), 3, "a scripted run must not have read replicas");
    let clocks = history.faults.iter().filter(|fault| fault.kind == FaultKind::Clock);
    assert!(clocks.clone().count() >= 3 && clocks.into_iter().all(|fault| fault.landed));
}

#[test_tag::tag(long)]
#[test]
fn hostile_clients_cause_no_violation_and_their_impact_is_reported() {
    let arguments = ["--nemesis", "hostile", "--workload", "register", "--duration", "10s", "--seed", "1"];
    let (done, answer, _) = torture(&arguments);
    done.expect(0);
    assert!(answer["faults_landed"].as_u64() >= Some(1), "{answer:#}");
    assert!(answer["hostile"]["hostile_p99_ms"].is_number(), "{answer:#}");
}

#[test_tag::tag(long)]
#[test]
fn a_grown_cluster_survives_slow_links_and_a_wiped_founder() {
    // With an odd seed, the wipe comes first. The links of the replacement are therefore limited too.
    let arguments = ["--nemesis", "bandwidth,wipe", "--workload", "register,lock", "--rate", "100"];
    let (done, answer, dir) = torture(&[&arguments[..], &["--duration", "20s", "--seed", "1"]].concat());
    done.expect(0);
    for drill in ["bandwidth", "wipe"] {
        assert!(answer["faults_by_kind"][drill][1].as_u64() >= Some(1), "{drill}: {answer:#}");
    }
    let ids: Vec<_> = history(dir.path()).finals.iter().map(|state| state.node).collect();
    assert!(ids.len() == 3 && !ids.contains(&1), "the founder was not replaced: {ids:?}");
}

#[test_tag::tag(long)]
#[test]
fn no_write_is_lost_or_repeated_when_the_power_fails_and_answers_are_lost() {
    needs::require!(probed("root and loop devices", "losetup --find && test -w /dev/loop-control"));
    needs::require!(probed("mkfs.ext4", "mkfs.ext4 -V"));
    let arguments = ["--nemesis", "power-cut,lost-answer", "--workload", "set,counter", "--rate", "100"];
    let (done, answer, dir) = torture(&[&arguments[..], &["--duration", "14s", "--seed", "1"]].concat());
    done.expect(0);

    assert!(answer["faults_by_kind"]["power-cut"][1].as_u64() >= Some(1), "{answer:#}");
    assert!(answer["disturbed"]["power-cut"].as_u64() >= Some(1), "{answer:#}");
    let first = &history(dir.path()).faults[0];
    assert_eq!((first.kind, &first.nodes[..]), (FaultKind::KillAll, &[1, 2, 3][..]));
    assert!(first.what.starts_with("power-cut: "), "{first:?}");
    let left = fs::read_dir(dir.path().join("run/node-1/data")).expect("the mount point").count();
    assert_eq!(left, 0, "the disk is still mounted");
}

#[test_tag::tag(long)]
#[test]
fn a_sole_member_survives_kills_during_maintenance() {
    let arguments = ["--nemesis", "compact-kill,defrag-kill", "--workload", "register", "--rate", "100"];
    let (done, answer, dir) =
        torture(&[&arguments[..], &["--nodes", "1", "--duration", "12s", "--seed", "1"]].concat());
    done.expect(0);
    assert!(answer["faults_landed"].as_u64() >= Some(1), "{answer:#}");
    assert_eq!(history(dir.path()).finals.len(), 1);
}

#[test_tag::tag(long)]
#[test]
fn a_fault_that_was_due_during_the_opening_runs_later_or_is_named() {
    let arguments = "--nodes 1 --log-store sled --nemesis lost-answer,cut-off,reset,drop,client,compact,clock \
                     --workload cas --rate 50 --duration 8s --seed 1";
    let (_, answer, dir) = torture(&arguments.split(' ').collect::<Vec<_>>());
    assert!(answer["faults"].as_u64() >= Some(2) && answer["violations"] == 0, "{answer:#}");

    let mut gaps = answer["not_checked"].as_array().unwrap().iter().filter_map(Value::as_str);
    let left_out =
        gaps.find(|gap| gap.starts_with("the faults that did not run")).expect("too many faults for 8 s");
    for fault in ["lost-answer", "cut-off", "reset", "drop", "client", "compact", "clock"] {
        assert_eq!(
            left_out.contains(fault),
            answer["faults_by_kind"][fault].is_null(),
            "{fault}: {answer:#}"
        );
    }
    assert!(dir.path().join("run/node-1/data/log/sled").is_dir());
}

#[test_tag::tag(slow)]
#[test]
fn a_run_without_enough_traffic_is_void() {
    let (done, answer, _) =
        torture(&["--duration", "5s", "--nemesis", "none", "--rate", "1", "--workload", "set"]);
    done.expect(2);
    assert_eq!(answer["verdict"], "void");
    assert!(answer["reasons"].to_string().contains("too little traffic"), "{answer:#}");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn torture_can_use_a_running_cluster_and_leaves_it_running() {
    let cluster = Cluster::three().await;
    let endpoints = cluster.endpoints().join(",");
    let run =
        move || torture(&["--endpoints", &endpoints, "--nemesis", "none", "--duration", "5s", "--seed", "1"]);
    let (done, answer, dir) = tokio::task::spawn_blocking(run).await.expect("no panic");
    done.expect(0);
    assert_eq!((&answer["verdict"], &answer["faults"]), (&Value::from("ok"), &Value::from(0)), "{answer:#}");
    assert!(answer["operations"].as_u64() > Some(100), "{answer:#}");
    assert!(!dir.path().join("run/node-1").exists(), "a member was started");
    cluster.wait_all_ready().await;
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn the_workloads_for_etcd_hold_on_quorates_etcd_api() {
    let member = crate::api::server::start().await;
    let endpoints = member.address.clone();
    let run =
        move || torture(&["--store", "etcd", "--endpoints", &endpoints, "--duration", "5s", "--rate", "200"]);
    let (done, answer, dir) = tokio::task::spawn_blocking(run).await.expect("no panic");
    done.expect(0);
    assert_eq!(answer["reasons"][0], "skipped as not applicable to etcd: counter");
    let levels: Vec<_> = answer["levels"].as_object().expect("the levels").keys().collect();
    assert_eq!(levels, ["eventual", "linearizable"]);
    let history = history(dir.path());
    assert!(history.deliveries.len() > 10 && history.finals.len() == 1, "{answer:#}");
}

/// Runs only if `ETCD_BIN` is set or `etcd` is on the `PATH`.
#[test_tag::tag(long)]
#[test]
fn an_isolated_member_of_etcd_serves_stale_serializable_reads() {
    let program = std::env::var("ETCD_BIN").unwrap_or("etcd".to_owned());
    needs::require!(tool(&program));
    // A random partition may leave every member connected to the leader. The script isolates the leader itself.
    let arguments = ["--script", "contrast", "--workload", "register", "--duration", "24s", "--seed", "4"];
    let (done, answer, _) =
        torture(&[&["--store", "etcd", "--program", &program, "--rate", "200"], &arguments[..]].concat());
    done.expect(0);
    assert!(answer["levels"]["eventual"]["stale"].as_u64() > Some(0), "{answer:#}");
    assert_eq!(answer["levels"]["linearizable"]["stale"], 0, "{answer:#}");
}

#[test_tag::tag(slow)]
#[test]
fn what_does_not_apply_to_etcd_is_refused_by_name() {
    for (argument, why) in [
        ("--nemesis=all,corrupt", "corrupt does not apply to etcd"),
        ("--nemesis=wipe", "wipe does not apply to etcd"),
        ("--workload=counter", "counter does not apply to etcd"),
        ("--script=clock", "--script clock does not apply to etcd"),
        ("--tls", "--tls does not apply to etcd"),
        ("--program=true", "true is not etcd"),
        ("--program=./missing", "./missing cannot be run"),
    ] {
        let refused = cli::run(&["torture", "--store", "etcd", "--out", "x", argument]).expect(2);
        assert!(refused.stderr.contains(why), "{argument}: {}", refused.stderr);
    }
}

#[test_tag::tag(slow)]
#[test]
fn a_signal_also_stops_the_members() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let out = dir.path().join("run");
    let mut command = cli::command();
    command.args(["torture", "--nemesis", "none", "--out"]).arg(&out);
    let mut child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("the program starts");
    let until = Instant::now() + SOON;
    while !out.join("history.jsonl").exists() {
        assert!(Instant::now() < until, "no history");
        thread::sleep(Duration::from_millis(50));
    }
    signal(child.id(), Signal::INT);
    assert_eq!(child.wait().expect("an exit status").code(), Some(3));
    let names_the_run = |pid: &Path| {
        let line = fs::read(pid.join("cmdline")).unwrap_or_default();
        String::from_utf8_lossy(&line).contains(&*out.to_string_lossy())
    };
    let processes = fs::read_dir("/proc").expect("the process table").flatten().map(|entry| entry.path());
    let left: Vec<_> = processes.filter(|pid| names_the_run(pid)).collect();
    assert_eq!(left, Vec::<PathBuf>::new(), "members are still running");
}

#[test_tag::tag(slow)]
#[test]
fn invalid_options_are_refused_with_a_reason() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    fs::write(dir.path().join("something"), "").expect("a file");
    let out = dir.path().to_string_lossy().into_owned();
    let refused = cli::run(&["torture", "--out", &out]).expect(2);
    assert!(refused.stderr.contains("is not empty"), "{}", refused.stderr);
    for (arguments, why) in [
        (["--nemesis", "earthquake"], "unknown nemesis \"earthquake\": expected one of all, none, kill"),
        (["--workload", "gossip"], "unknown workload \"gossip\": expected one of all, register"),
        (["--duration", "1s"], "between 5s and 1day"),
        (["--nodes", "4"], "must be 1, 3 or 5"),
        (["--nodes=1", "--nemesis=partition"], "partition needs --nodes 3 or 5"),
        (["--nemesis", "catch-up"], "catch-up applies only to etcd"),
        (["--consistency", "lease"], "--consistency does not apply to torture"),
        (["--tls-ca", "ca.pem"], "need --endpoints"),
    ] {
        let refused = cli::run(&[&["torture", "--out", "x"], &arguments[..]].concat()).expect(2);
        assert!(refused.stderr.contains(why), "{arguments:?}: {}", refused.stderr);
    }
}

#[test_tag::tag(long)]
#[test]
fn a_cluster_serves_while_a_member_is_sick() {
    let arguments =
        ["--nemesis", "disk-hang,disk-slow,starve", "--workload", "register,lock", "--rate", "50"];
    let (done, answer, _) = torture(&[&arguments[..], &["--duration", "35s", "--seed", "3"]].concat());
    done.expect(0);
    assert!(answer["faults_by_kind"]["disk-hang"][1].as_u64() >= Some(1), "{answer:#}");
}

/// Falls silent when its disk is filled, and exits only after the space is back.
const SLOW_TO_EXIT: &str = r#"#!/bin/sh
[ "$1" = serve ] || exec "$REAL" "$@"
for word; do [ "$previous" != --data-dir ] || data=$word; previous=$word; done
setpriv --pdeathsig KILL "$REAL" "$@" &
until [ -e "$data/ballast" ]; do sleep 0.1; done
while [ -e "$data/ballast" ]; do sleep 0.05; done
sleep 0.5
exit 3"#;

#[test_tag::tag(long)]
#[test]
fn a_member_that_exits_just_after_its_disk_was_full_has_not_crashed() {
    needs::require!(
        tool("setpriv"),
        probed("root, to mount a disk", "unshare --mount mount -t tmpfs tmpfs /mnt")
    );
    let dir = tempfile::tempdir().unwrap();
    let member = dir.path().join("member");
    fs::write(&member, SLOW_TO_EXIT).unwrap();
    fs::set_permissions(&member, fs::Permissions::from_mode(0o755)).unwrap();

    let mut torture = cli::command();
    torture
        .args("torture --nemesis disk-full --workload register --rate 50 --duration 12s --seed 1".split(' '));
    torture.arg("--program").arg(&member).arg("--out").arg(dir.path().join("run")).env("REAL", cli::binary());
    let said = cli::finish(torture).stdout;
    assert!(said.contains("disk-full") && !said.contains("exited on its own"), "{said}");
    assert!(!said.contains("VIOLATED"), "{said}");
}

#[test_tag::tag(long)]
#[test]
fn a_run_that_cannot_mount_plans_no_full_disk() {
    let dir = tempfile::tempdir().unwrap();
    // Without a PATH, mounting fails for root too.
    let run_with = |nemeses| {
        let mut command = cli::command();
        command.args([
            "torture",
            "--duration",
            "8s",
            "--seed",
            "1",
            "--workload",
            "cas",
            "--nemesis",
            nemeses,
        ]);
        command.arg("--out").arg(dir.path().join("run")).env("PATH", dir.path());
        cli::finish(command)
    };

    let refused = run_with("disk-full").expect(2);
    assert!(refused.stderr.contains("disk-full needs root"), "{}", refused.stderr);

    let refused = run_with("power-cut").expect(2);
    assert!(refused.stderr.contains("power-cut needs root"), "{}", refused.stderr);

    let done = run_with("disk-full,pause");
    assert!(done.stderr.contains("skipped a fault: disk-full"), "{}", done.stderr);
    let faults = history(dir.path()).faults;
    assert!(!faults.is_empty() && faults.iter().all(|fault| fault.kind != FaultKind::DiskFull), "{faults:?}");
}

#[test_tag::tag(slow)]
#[test]
fn a_history_with_killed_members_passes_the_checker_and_a_stale_read_does_not() {
    crate::smoke::check_a_history_with_kills(3);
}
