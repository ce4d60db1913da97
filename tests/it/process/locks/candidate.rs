//! Processes of `quorate lock` and `elect` that run in the background, for the tests of their options.

use std::{
    fs::{self, File},
    os::unix::process::ExitStatusExt,
    path::PathBuf,
    process::{ExitStatus, Stdio},
};

use quorate::{CallOptions, KeyValue, recipes::lock};
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use super::command::{Started, quorate};
use crate::support::{
    SOON,
    cluster::{Cluster, Spec, signal},
    eventually, http,
    load::connect,
};

/// The name of the lock or election.
pub const NAME: &str = "web";

pub async fn one_member() -> Cluster {
    Cluster::start(Spec { members: 1, ..Spec::default() }).await
}

/// Waits until the queue has `length` entries, and returns them.
pub async fn queue_of(cluster: &Cluster, length: usize) -> Vec<KeyValue> {
    let client = connect(cluster);
    eventually(&format!("a queue of {length}"), SOON, async || {
        match lock::inspect(&client, &NAME.into(), CallOptions::default()).await {
            Ok(state) if state.entries.len() == length => {
                Ok(state.entries.into_iter().map(|e| e.kv).collect())
            }
            other => Err(format!("{other:?}")),
        }
    })
    .await
}

/// A process with a working directory of its own. Dropping it kills the process.
pub struct Candidate {
    process: Started,
    dir: TempDir,
}

impl Candidate {
    pub fn start(cluster: &Cluster, arguments: &[&str]) -> Candidate {
        let dir = tempfile::tempdir().expect("a directory");
        let notes = File::create(dir.path().join("notes")).expect("a file");
        let mut command = quorate(cluster, arguments);
        let process = command.current_dir(&dir).stdout(Stdio::null()).stderr(notes).spawn();
        Candidate { process: Started(process.expect("the program starts")), dir }
    }

    /// Starts `elect --http` on a free port.
    pub fn with_http(cluster: &Cluster, arguments: &[&str]) -> Candidate {
        Candidate::start(cluster, &[&["elect", NAME, "value", "--http", "127.0.0.1:0"], arguments].concat())
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub fn create(&self, name: &str) {
        fs::write(self.file(name), "").expect("a new file");
    }

    pub fn remove(&self, name: &str) {
        fs::remove_file(self.file(name)).expect("the file exists");
    }

    /// Waits until a file has at least `count` complete lines, and returns them all.
    pub async fn lines(&self, name: &str, count: usize) -> Vec<String> {
        eventually(&format!("{count} lines in {name}"), SOON, async || {
            let lines = self.complete_lines(name);
            if lines.len() >= count { Ok(lines) } else { Err(self.notes()) }
        })
        .await
    }

    /// Waits for a line on standard error that contains `text`, and returns the rest of that line.
    pub async fn says(&self, text: &str) -> String {
        eventually(text, SOON, async || {
            let rest = |line: &String| Some(line.split_once(text)?.1.to_owned());
            self.complete_lines("notes").iter().find_map(rest).ok_or_else(|| self.notes())
        })
        .await
    }

    fn complete_lines(&self, name: &str) -> Vec<String> {
        let text = fs::read_to_string(self.file(name)).unwrap_or_default();
        text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')).map(str::to_owned).collect()
    }

    fn notes(&self) -> String {
        self.complete_lines("notes").join("\n")
    }

    pub async fn address(&self) -> String {
        self.says("answering on http://").await
    }

    /// Asks the endpoint. Returns the fencing token for 200, and `None` for 503.
    pub async fn token(&self) -> Option<u64> {
        let (status, body) = http::request(&self.address().await, "GET", "/").await.expect("an answer");
        let body: Value = serde_json::from_str(&body).expect("JSON");
        let token = body["fencing_token"].as_u64();
        assert_eq!(
            (status, &body["leader"]),
            (if token.is_some() { 200 } else { 503 }, &token.is_some().into())
        );
        token
    }

    /// Waits until the endpoint answers 200 with a token above `earlier`, and returns that token.
    pub async fn leads_after(&self, earlier: u64) -> u64 {
        let token = async || self.token().await.filter(|token| *token > earlier).ok_or_else(|| self.notes());
        eventually("an answer of 200", SOON, token).await
    }

    /// Waits until the endpoint answers 503.
    pub async fn stands_by(&self) {
        eventually("an answer of 503", SOON, async || {
            self.token().await.map_or(Ok(()), |_| Err(self.notes()))
        })
        .await;
    }

    pub fn signal(&self, sent: Signal) {
        signal(self.process.0.id(), sent);
    }

    async fn exit_status(&mut self) -> ExitStatus {
        let exited = async || self.process.0.try_wait().expect("a child").ok_or("it is running".to_owned());
        eventually("the process exits", SOON, exited).await
    }

    pub async fn exits_with(&mut self, code: i32) {
        assert_eq!(self.exit_status().await.code(), Some(code), "{}", self.notes());
    }

    pub async fn dies_of(&mut self, signal: Signal) {
        assert_eq!(self.exit_status().await.signal(), Some(signal.as_raw()), "{}", self.notes());
    }
}
