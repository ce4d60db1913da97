//! Clients that crash, hang or print nonsense.

use std::process::Stdio;

use quorate_platform::Process;

use super::{Run, command};
use crate::support::{SOON, cli, eventually};

/// Answers `start` as a program from Windows might, and reads the next request.
const STARTS: &str = r#"read -r _; printf '\357\273\277{"id": "1", "outcome": "ok"}\r\n\r\n'; read -r _"#;

const REFUSES_ALL: &str = r#"id=2
    while echo "{\"id\":$id,\"outcome\":\"fail\",\"error\":\"no\"}" && read -r _; do id=$((id + 1)); done"#;

fn run(then: &str, code: i32) -> Run {
    let options = "--workload register --nemesis none --duration 5s --client-timeout 3s";
    Run::new(&format!("{STARTS}; {then}"), options, code)
}

#[test_tag::tag(slow)]
#[test]
fn a_crash_names_the_request_and_the_last_words() {
    let crashed = run("echo out of luck >&2; exit 7", 1);
    crashed.says(&["exit status: 7", r#"line 2 of its input, {"id":2,"f":"read""#, "`out of luck`"]);
    crashed.reports("broken-client");
}

#[test_tag::tag(long)]
#[test]
fn a_client_that_cannot_start_violates_nothing() {
    Run::new("./missing", "--nemesis none", 2).says(&["exit status: 127", "line 1 of its input"]);

    let refuses = r#"while read -r _; do echo "{\"id\":$((id += 1)),\"outcome\":\"info\",\"error\":\"no table\"}"; done"#;
    Run::new(refuses, "--nemesis none --client-timeout 2s", 2)
        .says(&["still failed to start after 2s: no table"]);
}

#[test_tag::tag(long)]
#[test]
fn a_hang_names_the_request() {
    run("sleep 100", 1).says(&["did not answer line 2 of its input", "within 3s"]);
}

#[test_tag::tag(long)]
#[test]
fn a_crash_after_the_last_answer_counts() {
    run(&format!("{REFUSES_ALL}; exit 7"), 1).says(&["exit status: 7", "which was the last"]);
}

#[test_tag::tag(slow)]
#[test]
fn nonsense_is_quoted_with_its_line() {
    for (prints, why) in [
        (r"printf '\033[1mhello\n'", r"`\u{1b}[1mhello`"),
        (r#"echo '{"id":2,"outcome":"ok"}'"#, "it needs `value`"),
        (r#"echo '{"id":2,"outcome":"ok","valeu":null}'"#, "unknown field `valeu`"),
        (r#"echo '{"id":1,"outcome":"fail"}'"#, "its id must be 2"),
        ("cat /dev/zero", "shorter than 64 KiB"),
    ] {
        run(prints, 1).says(&["in line 3 of its output", why]);
    }
}

#[test_tag::tag(long)]
#[test]
fn a_client_that_does_nothing_proves_nothing() {
    run(REFUSES_ALL, 2).says(&["no `read` succeeded (the first error: no)"]);
}

#[test_tag::tag(long)]
#[test]
fn a_client_that_never_reaches_another_store_proves_nothing() {
    let options = "--store other --workload register --duration 5s --client-timeout 3s";
    Run::new(&format!("{STARTS}; {REFUSES_ALL}"), options, 2).says(&["no `read` succeeded"]);
}

#[test_tag::tag(long)]
#[test]
fn the_variables_let_a_client_connect_and_log_in() {
    let client = format!("'{}' put register/a 1 --timeout 15s >&2", cli::binary().display());
    Run::new(&client, "--tls --auth --nemesis none", 2).says(&["Its log ends with `ok, revision"]);
}

#[test_tag::tag(slow)]
#[test]
fn options_that_do_not_fit_are_refused() {
    for (options, why) in [
        ("--client=true --workload=watch", "watch does not apply to --client"),
        ("--client=true --lock-ttl=2500ms", "whole number of seconds"),
        ("--nemesis=client-kill", "needs --client"),
        ("--store=other", "needs --client"),
        ("--store=other --client=true --nemesis=kill", "use --fault"),
        ("--store=other --client=true --clean-up", "--clean-up does not apply"),
        ("--store=other --client=true --log-store=sled", "only to members of Quorate"),
        ("--holders=3", "--client"),
        ("--serve=true --client=true", "--port"),
        ("--serve=true --port=1 --client=true --store=etcd", "leave out --store"),
        ("--serve=true --port=1 --client=true --nemesis=clock", "clock does not apply to --serve"),
        ("--serve=true --port=1 --client=true --endpoints=a:1", "cannot be combined with --serve"),
        ("--serve=true --port=1 --client=true --nemesis=kill,pause --overlap", "a fault of the network"),
        (
            "--serve=true --port=1 --client=true --workload=cas --standard=serializable",
            "add --workload append",
        ),
        ("--nemesis=partial", "partial needs --serve"),
    ] {
        let arguments: Vec<_> = ["torture", "--out", "x"].into_iter().chain(options.split(' ')).collect();
        let refused = cli::run(&arguments).expect(2);
        assert!(refused.stderr.contains(why), "{refused:?}");
    }
}

#[test_tag::tag(long)]
#[tokio::test]
async fn sigkill_leaves_neither_members_nor_paused_clients() {
    let (dir, marker) = (tempfile::tempdir().unwrap(), format!("MARKER_{}", rand::random::<u64>()));
    let mut torture =
        command(&format!("{STARTS}; {REFUSES_ALL}; sleep 100"), "--holders 1 --nemesis client-pause", &dir);
    let mut torture = torture.env(&marker, "1").stderr(Stdio::null()).spawn().unwrap();
    let processes = || Process::all().into_iter().filter(|process| process.has_variable(&marker));
    let paused = async || processes().find(|process| process.is_stopped).ok_or("all are running".into());
    eventually("a client is paused", SOON, paused).await;

    torture.kill().unwrap();
    torture.wait().unwrap();
    let none = async || processes().next().map_or(Ok(()), |process| Err(format!("{process:?}")));
    eventually("all processes end", SOON, none).await;
}

#[test_tag::tag(long)]
#[test]
fn a_slow_start_violates_nothing() {
    Run::new("sleep 100", "--nemesis none --client-timeout 1s", 2).says(&["did not start within 1s"]);
}
