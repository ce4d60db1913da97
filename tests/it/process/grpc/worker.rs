//! The worker in `examples/grpc-worker`.

use std::{path::PathBuf, process::Command};

use crate::support::{cli, needs, repository::root};

fn example() -> PathBuf {
    root().join("examples/grpc-worker")
}

/// Not `cli::finish`, whose time limit is too short for Go's first build.
fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

/// This is one test, because both parts need the generated stubs.
#[test]
fn one_command_runs_the_worker_and_it_passes_torture() {
    needs::require!(tool("protoc"), go(&example()));
    let mut script = cli::isolated(Command::new(example().join("run.sh")));
    let log = run(script.args(["-pages", "1"]).env("QUORATE_BIN", cli::binary()).env("no_proxy", "*"));

    assert!(log.contains("leading with fencing token"), "{log}");
    assert_eq!(log.lines().filter(|line| line.contains(", via ")).count(), 8, "a read at each level: {log}");
    assert!(log.contains("LINEARIZABLE   page 1, via READ_INDEX"), "{log}");

    let mut encrypted = cli::command();
    encrypted.args(["cluster", "run", "--tls", "--"]).arg(example().join("worker"));
    let log = run(encrypted.args(["-pages", "2"]).env("no_proxy", "*"));
    assert!(log.contains("saw page 1"), "{log}");

    let program = concat!(env!("CARGO_TARGET_TMPDIR"), "/grpc-worker-torture");
    let mut build = Command::new("go");
    run(build.current_dir(example()).args([
        "build",
        "-trimpath",
        "-buildvcs=false",
        "-o",
        program,
        "./torture",
    ]));

    let out = tempfile::tempdir().unwrap();
    let mut torture = cli::command();
    torture.args(
        "torture -o json --seed 1 --rate 60 --holders 3 --duration 15s --nemesis pause,kill,partition"
            .split(' '),
    );
    torture.args(["--client", &format!("'{program}'"), "--out"]).arg(out.path());
    let summary = cli::finish(torture).expect(0).json();
    assert_eq!(summary["verdict"], "ok", "{summary:#}");
}
