//! `quorate lock --once-per`.

use std::{
    collections::BTreeMap,
    fs,
    io::{BufRead, BufReader},
    process::Stdio,
    thread,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use quorate::recipes::once::YEAR;
use rustix::process::Signal;
use tokio::time::sleep;

use super::{
    command::{Started, quorate, written_line},
    leftovers::Jobs,
};
use crate::support::{
    SOON,
    cli::finish,
    cluster::{Cluster, signal},
    eventually,
    load::connect,
    needs,
};

/// No period of this length ends while a test runs.
const ONCE: [&str; 4] = ["lock", "job", "--once-per", "100years"];

fn inspect(jobs: &Jobs) -> String {
    jobs.cluster.cli(&["lock", "inspect", "job"]).stdout
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_job_runs_again_until_it_has_succeeded() {
    needs::require!(tool("bash"));
    let jobs = Jobs::new().await;
    let on = |host| [&ONCE[..], &["--value", host]].concat();
    jobs.run(&on("a"), "exit 7").expect(7);
    assert!(inspect(&jobs).starts_with("last run: failed on a, started at 20"));
    jobs.run(&on("b"), "true").expect(0);
    let skipped = jobs.run(&on("c"), "true").expect(0);
    assert!(skipped.stderr.contains("skipped") && skipped.stderr.contains("succeeded on b"), "{skipped:?}");
    let last_run =
        jobs.cluster.cli(&["lock", "inspect", "job", "-o", "json"]).expect(1).json()["last_run"].take();
    assert_eq!((&last_run["state"], &last_run["value"]), (&"succeeded".into(), &"b".into()));
    jobs.cluster.cli(&["del", "job.last-run"]).expect(0);
    jobs.run(&ONCE, "exit 7").expect(7);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_job_outlasts_an_outage_at_its_start_but_not_its_period() {
    needs::require!(tool("bash"));
    let jobs = Jobs::new().await;
    let client = quorate::ClientBuilder::new(jobs.cluster.endpoints())
        .timeout(Duration::from_secs(2))
        .build()
        .unwrap();
    jobs.cluster.pause(1);

    let start = || {
        let arguments = jobs.arguments(&[&ONCE[..], &["--timeout", "2s"]].concat(), r#"echo ran > "$0""#);
        let mut host = Started(quorate(&jobs.cluster, &arguments).stderr(Stdio::piped()).spawn().unwrap());
        let mut notes = BufReader::new(host.0.stderr.take().unwrap()).lines().map_while(Result::ok);
        assert!(notes.any(|note| note.ends_with("trying again")));
        host
    };
    let (mut patient, mut interrupted) = (start(), start());
    signal(interrupted.0.id(), Signal::TERM);
    assert_eq!(interrupted.exit_code(), Some(1));
    jobs.run(&["lock", "often", "--once-per", "1s"], "true").expect(3);

    let in_rust = client.lock("other").once_per(YEAR * 100, async |_| Ok::<_, quorate::Error>(7));
    let outage = async {
        sleep(Duration::from_secs(3)).await;
        jobs.cluster.resume(1);
    };
    assert_eq!(tokio::join!(in_rust, outage).0, Ok(Some(7)));
    assert_eq!((patient.exit_code(), jobs.written().as_str()), (Some(0), "ran\n"));
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn quiet_leaves_out_only_the_notes_of_a_run_that_went_well() {
    needs::require!(tool("bash"));
    let (jobs, quiet) = (Jobs::new().await, [&ONCE[..], &["--quiet"]].concat());
    assert_eq!(jobs.run(&quiet, "echo own >&2; exit 7").expect(7).stderr, "own\n");

    let script = r#"echo > "$0"; while [ -e "$0" ]; do sleep 0.05; done"#;
    let start = || {
        let host = quorate(&jobs.cluster, &jobs.arguments(&quiet, script));
        thread::spawn(|| finish(host))
    };
    let hosts = [start(), start()];
    queue_of_job(&jobs, 2).await;
    written_line(&jobs.file).await;
    fs::remove_file(&jobs.file).unwrap();
    for host in hosts {
        assert_eq!(host.join().unwrap().expect(0).stderr, "");
    }

    assert_eq!(jobs.run(&quiet, script).expect(0).stderr, "");
    assert!(jobs.run(&quiet, "true").expect(2).stderr.contains("a different command has already succeeded"));
}

async fn queue_of_job(jobs: &Jobs, length: usize) {
    eventually("the hosts are in the queue", SOON, async || {
        let queue = inspect(jobs);
        if queue.matches("exclusive").count() == length { Ok(()) } else { Err(queue) }
    })
    .await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_success_counts_only_for_its_own_job() {
    needs::require!(tool("bash"));
    let jobs = Jobs::new().await;
    let named = [&ONCE[..], &["--job", "b"]].concat();
    let all = [&ONCE[..], &["lock", "job", "--once-per", "50years"], &named];
    for printed in ["ran\n", ""] {
        for job in all {
            let done = jobs.run(job, "echo ran").expect(0);
            assert!(done.stdout == printed && !done.stderr.contains("warning"), "{done:?}");
        }
    }
    assert!(inspect(&jobs).contains("\njob once per 50years: last success at 20"));
    assert!(jobs.run(&ONCE, "exit 7").expect(2).stderr.contains("give each its own --job"));
    jobs.run(&named, "exit 7").expect(0);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_standby_succeeds_only_if_the_running_job_is_its_own() {
    needs::require!(tool("bash"));
    let script = r#"echo > "$0"; sleep 600"#;
    for (name, code_of_other_command) in [(&[][..], 2), (&["--job", "report"], 0)] {
        let (jobs, job) = (Jobs::new().await, [&ONCE[..], name, &["--wait", "0s", "--quiet"]].concat());
        let _runner = Started(quorate(&jobs.cluster, &jobs.arguments(&job, script)).spawn().unwrap());
        written_line(&jobs.file).await;

        assert_eq!(jobs.run(&job, script).expect(0).stderr, "");
        let other = jobs.run(&job, "exit 7").expect(code_of_other_command);
        assert_eq!(other.stderr.contains("a different command is running"), name.is_empty(), "{other:?}");
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_job_whose_leftover_is_ended_fails_but_does_not_run_again() {
    needs::require!(tool("bash"));
    let jobs = Jobs::new().await;
    // The job's name, its options, its script, and the exit code of its first run.
    for (name, options, script, code) in [
        ("worker", &["--grace", "100ms"][..], "sleep 600 &", 1),
        ("writer", &["--grace", "100ms"], "exec > >(sleep 600)", 1),
        ("daemon", &["--grace", "100ms", "--no-daemons"], "setsid -f sleep 600", 1),
        ("in time", &["--grace", "10m"], "sleep 0.1 &", 0),
    ] {
        let job = [&ONCE[..], &["--job", name, "--quiet"], options].concat();
        let done = jobs.run(&job, script).expect(code);
        assert_eq!(done.stderr.contains("may be incomplete"), code == 1, "{name}: {done:?}");
        jobs.run(&job, "exit 7").expect(0);
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn another_job_that_holds_the_lock_is_not_taken_for_a_runner() {
    needs::require!(tool("bash"));
    let jobs = Jobs::new().await;
    let other = jobs.arguments(&["lock", "job", "--once-per", "50years"], r#"echo > "$0"; sleep 600"#);
    let _runner = Started(quorate(&jobs.cluster, &other).spawn().expect("the program starts"));
    written_line(&jobs.file).await;
    let late = jobs.run(&[&ONCE[..], &["--wait", "0s"]].concat(), "true").expect(1);
    assert!(late.stderr.contains("still due, and the job once per 50years is running"), "{late:?}");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn the_success_of_an_earlier_release_outlasts_the_runs_of_other_jobs() {
    needs::require!(tool("bash"));
    let jobs = Jobs::new().await;
    let record =
        "state: succeeded\ntoken: 2\nstarted: 2021-01-01T00:00:00Z\nlast-success: 2021-01-01T00:00:00Z\n\n";
    jobs.cluster.cli(&["put", "job.last-run", record]).expect(0);
    assert_eq!(jobs.run(&["lock", "job", "--once-per", "1d"], "echo ran").expect(0).stdout, "ran\n");
    assert!(jobs.run(&ONCE, "exit 7").expect(0).stderr.contains("an earlier release"));
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_waiting_host_takes_over_from_a_runner_that_is_killed_or_interrupted() {
    needs::require!(tool("bash"));
    for sent in [Signal::KILL, Signal::TERM] {
        let jobs = Jobs::new().await;
        let script = r#"trap 'exit 0' TERM; echo > "$0"; sleep 600 & wait"#;
        let runner =
            quorate(&jobs.cluster, &jobs.arguments(&[&ONCE[..], &["--ttl", "3s"]].concat(), script)).spawn();
        let runner = Started(runner.expect("the program starts"));
        written_line(&jobs.file).await;
        assert!(inspect(&jobs).contains("last run: running"));
        let impatient = jobs.run(&[&ONCE[..], &["--wait", "0s"]].concat(), script).expect(0);
        assert!(impatient.stderr.contains("another host is running"), "{impatient:?}");
        signal(runner.0.id(), sent);
        jobs.run(&ONCE, "exit 7").expect(7);
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_job_that_hangs_makes_later_periods_fail() {
    needs::require!(tool("bash"));
    let (jobs, often) = (Jobs::new().await, ["lock", "job", "--once-per", "3s"]);
    let hanging = jobs.arguments(&[&often[..], &["--value", "db7"]].concat(), r#"echo > "$0"; sleep 600"#);
    let _runner = Started(quorate(&jobs.cluster, &hanging).spawn().expect("the program starts"));
    written_line(&jobs.file).await;
    // An attempt waits until its period ends, so the following ones belong to later periods.
    jobs.run(&often, "exit 7");
    for options in [&[][..], &["--wait", "0s", "--busy-exit-code", "0"]] {
        let late = jobs.run(&[&often, options].concat(), "exit 7").expect(3);
        assert!(late.stderr.contains("running on db7, started at 20"), "{late:?}");
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_plain_holder_is_not_taken_for_a_runner() {
    needs::require!(tool("bash"));
    let jobs = Jobs::new().await;
    jobs.run(&ONCE, "exit 7").expect(7);
    let _held =
        connect(&jobs.cluster).lock("job").ttl(Duration::from_secs(600)).await.expect("the lock is free");
    for (options, code) in [(&["--wait", "0s"][..], 1), (&["--wait", "0s", "--busy-exit-code", "9"], 9)] {
        let late = jobs.run(&[&ONCE, options].concat(), "true").expect(code);
        assert!(late.stderr.contains("still due, and no host is running it"), "{late:?}");
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn hosts_that_start_together_and_do_not_wait_all_succeed() {
    needs::require!(tool("bash"));
    let jobs = Jobs::new().await;
    let arguments = jobs.arguments(&[&ONCE[..], &["--wait", "0s"]].concat(), r#"echo ran >> "$0""#);
    let hosts =
        [(); 5].map(|()| Started(quorate(&jobs.cluster, &arguments).spawn().expect("the program starts")));
    assert_eq!(hosts.map(|mut host| host.exit_code()), [Some(0); 5]);
    assert_eq!(jobs.written(), "ran\n");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn an_interrupted_job_that_exits_with_0_is_said_to_run_again() {
    needs::require!(tool("bash"));
    let jobs = Jobs::new().await;
    let done = jobs.run(&ONCE, "trap 'exit 0' TERM; kill $PPID; while :; do sleep 0.05; done").expect(1);
    assert!(done.stderr.contains("will run again"), "{done:?}");
    jobs.run(&ONCE, "exit 7").expect(7);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_zone_that_is_mounted_over_the_file_of_utc_is_not_read_as_utc() {
    let jobs = Jobs::new().await;
    let dir = tempfile::tempdir().expect("a directory");
    let (link, target) = (dir.path().join("localtime"), dir.path().join("zoneinfo/UTC"));

    // A TZif file without transitions: the header, its six counts, one offset, and that offset's name.
    let counts = [0, 0, 0, 0, 1, 4].map(u32::to_be_bytes).concat();
    let zone = [&b"TZif"[..], &[0; 16], &counts, &(-5 * 3600_i32).to_be_bytes(), b"\0\0EST\0"].concat();
    fs::create_dir(dir.path().join("zoneinfo")).expect("a directory");
    fs::write(&target, zone).expect("a file");
    std::os::unix::fs::symlink(&target, &link).expect("a link");

    let mut command = quorate(&jobs.cluster, &["lock", "job", "--once-per", "1d", "--", "true"]);
    command.env("TZ", &link);
    finish(command).expect(0);
    let record = jobs.cluster.cli(&["get", "job.last-run"]).expect(0).stdout;
    assert!(record.contains("-05:00"), "{record}");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_day_is_that_of_the_host_and_a_wrong_clock_is_an_error() {
    needs::require!(tool("bash"));
    let jobs = Jobs::new().await;
    let run_in = |zone| {
        let mut command =
            quorate(&jobs.cluster, &jobs.arguments(&["lock", "job", "--once-per", "1d"], "echo ran"));
        command.env("TZ", zone);
        finish(command)
    };
    // The clocks of these zones are a day apart.
    assert_eq!(
        ["WEST12", "EAST-12", "WEST12"].map(|zone| run_in(zone).expect(0).stdout),
        ["ran\n", "ran\n", ""]
    );
    assert!(
        run_in("America/New_Yrok").expect(2).stderr.contains(r#"time zone "America/New_Yrok" that TZ names"#)
    );
    assert!(!run_in("WEST12").stderr.contains("time zone"));
    let future =
        "state: succeeded\ntoken: 2\nstarted: 2099-01-01T00:00:00Z\nlast-success: 2099-01-01T00:00:00Z\n\n";
    for (record, cause) in [(future, "correct the clock"), ("other data", "not the record of a run")] {
        jobs.cluster.cli(&["put", "job.last-run", record]).expect(0);
        assert!(run_in("UTC").expect(2).stderr.contains(cause));
    }
}

#[test_tag::tag(long)]
#[tokio::test]
async fn three_hosts_run_a_job_once_in_each_of_twenty_periods_while_members_and_runners_are_killed() {
    const PERIOD: u64 = 4;
    let (mut cluster, dir) = (Cluster::three().await, tempfile::tempdir().expect("a directory"));
    let now = || SystemTime::now().duration_since(UNIX_EPOCH).expect("a time after 1970");
    let (first, mut hosts) = (now().as_secs() / PERIOD + 1, Vec::new());
    for period in 0..20 {
        for host in 0..3 {
            sleep(Duration::from_secs((first + period) * PERIOD + host).saturating_sub(now())).await;
            // In every fifth period, the first runner dies before it has done anything.
            let dies = if period % 5 == 2 && host == 0 { "kill -KILL $PPID; sleep 600;" } else { "" };
            let script = format!("{dies} echo {period} >> runs");
            let job = ["lock", "job", "--once-per", "4s", "--job", "count", "--ttl", "2s"];
            let arguments = [&job[..], &["--", "sh", "-c", &script]].concat();
            let started = quorate(&cluster, &arguments).current_dir(dir.path()).stderr(Stdio::null()).spawn();
            hosts.push(Started(started.expect("the program starts")));
            match (period % 5, host) {
                (0, 0) => cluster.kill(cluster.leader().await),
                (1, 0) => {
                    let killed = cluster.ids().into_iter().find(|id| !cluster.alive().contains(id));
                    cluster.launch(killed.expect("a member is down"), &[]);
                }
                _ => {}
            }
        }
    }
    hosts.iter_mut().for_each(|host| drop(host.0.wait()));
    let mut runs = BTreeMap::<u64, u32>::new();
    for line in fs::read_to_string(dir.path().join("runs")).expect("a file").lines() {
        *runs.entry(line.parse().expect("a number")).or_default() += 1;
    }
    assert_eq!(runs, (0..20).map(|period| (period, 1)).collect());
}
