//! Runs the README's transcripts and its program.

use std::{env, process::Command};

use super::tutorials::follow;
use crate::support::cli;

const README: &str = include_str!("../../../../README.md");

/// Is set in the copy of this test that runs the program.
const IS_PROGRAM: &str = "RUN_THE_PROGRAM_OF_THE_README";

mod program {
    include!("program.rs");

    pub fn run() {
        main().unwrap();
    }
}

/// The commands that this test cannot run, because they provide the binary under test.
const SET_UP: [&str; 3] = ["make demo ", "make test ", "export PATH="];

#[test_tag::tag(slow)]
#[tokio::test]
async fn the_commands_work_from_top_to_bottom_in_one_directory() {
    let scripts = README.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    for line in scripts.flat_map(str::lines) {
        assert!(SET_UP.iter().any(|start| line.starts_with(start)), "only `console` blocks are run: {line}");
    }

    follow("README.md").await;
}

/// The program keeps its data in the working directory, so it runs in a process of its own.
#[test_tag::tag(slow)]
#[test]
fn the_program_prints_what_the_readme_says() {
    if env::var_os(IS_PROGRAM).is_some() {
        return program::run();
    }
    assert!(
        README.contains(&format!("```rust\n{}```", include_str!("program.rs"))),
        "copy it into program.rs"
    );
    let dir = tempfile::tempdir().unwrap();
    let mut copy = Command::new(env::current_exe().unwrap());
    copy.args(["the_program_prints_what_the_readme_says", "--nocapture"])
        .env(IS_PROGRAM, "1")
        .current_dir(&dir);
    let printed = cli::finish(copy).expect(0).stdout;
    let promised = README.split("It prints `").nth(1).and_then(|rest| rest.split('`').next()).unwrap();
    assert!(printed.contains(promised), "{printed}");
}
