//! `quorate torture --client`, with the clients in `examples/torture`.

mod libraries;
mod other_store;
mod protocol;
mod servers;
mod verdicts;

use std::{fs, process::Command};

use serde_json::Value;
use tempfile::TempDir;

use crate::support::{cli, repository::root};

/// A finished run.
struct Run {
    summary: Value,
    dir: TempDir,
}

impl Run {
    /// Runs torture, and expects this exit code. The `options` are separated by spaces.
    fn new(client: &str, options: &str, code: i32) -> Run {
        let dir = tempfile::tempdir().unwrap();
        Run { summary: cli::finish(command(client, options, &dir)).expect(code).json(), dir }
    }

    /// Asserts that one of the summary's reasons has all these parts.
    #[track_caller]
    fn says(&self, parts: &[&str]) {
        let mut reasons = self.summary["reasons"].as_array().unwrap().iter().filter_map(Value::as_str);
        let is_said = reasons.any(|reason| parts.iter().all(|part| reason.contains(part)));
        assert!(is_said, "no reason has {parts:?}: {:#}", self.summary);
    }

    #[track_caller]
    fn reports(&self, anomaly: &str) {
        let report = fs::read_to_string(self.dir.path().join("report.html")).unwrap();
        assert!(report.contains(&format!(r#""anomaly":"{anomaly}""#)), "no {anomaly}: {:#}", self.summary);
    }
}

fn command(client: &str, options: &str, out: &TempDir) -> Command {
    let mut command = cli::command();
    command.args(["torture", "-o", "json", "--seed", "1", "--rate", "60", "--client", client]);
    command
        .args(options.split(' '))
        .arg("--out")
        .arg(out.path())
        .current_dir(root().join("examples/torture"));
    command
}
