//! Tests of `quorate watch`.

use std::{
    fs::{self, File},
    io::{BufRead, BufReader, Read},
    process::{Child, Command, Stdio},
    time::Duration,
};

use rustix::process::Signal;
use serde_json::Value;

use crate::support::{
    SOON, cli,
    cluster::{Cluster, Spec, signal},
    eventually,
};

/// A running `quorate watch` command. Dropping it kills the process.
struct Watching {
    child: Child,
    /// The command's output, or `None` once the test has closed it.
    lines: Option<BufReader<std::process::ChildStdout>>,
}

impl Drop for Watching {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Watching {
    fn start(cluster: &Cluster, arguments: &[&str]) -> Watching {
        let mut command = cli::command();
        command.args(["--endpoints", &cluster.endpoints().join(",")]).arg("watch").args(arguments);
        Watching::spawn(command)
    }

    fn spawn(mut command: Command) -> Watching {
        let mut child =
            command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the program starts");
        let lines = child.stdout.take().map(BufReader::new);
        Watching { child, lines }
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        self.lines.as_mut().expect("an open pipe").read_line(&mut line).expect("a line");
        line
    }

    fn json(&mut self) -> Value {
        serde_json::from_str(&self.line()).expect("JSON")
    }

    /// Sends a signal. Returns the exit code and standard error.
    fn end(mut self, which: Signal) -> (Option<i32>, String) {
        signal(self.child.id(), which);
        let mut errors = String::new();
        self.child.stderr.take().expect("a pipe").read_to_string(&mut errors).expect("text");
        (self.child.wait().expect("an exit status").code(), errors)
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn watch_prints_events_runs_commands_and_exits_cleanly() {
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    let node = cluster.node(1);
    let first = node.put("k/1", "one").await.expect("a put");
    let from = first.to_string();
    let json = ["k/", "--prefix", "--from-revision", &from, "--prev-kv", "-o", "json"];
    let mut json = Watching::start(&cluster, &[&json[..], &["--progress", "200ms"]].concat());
    let event = json.json();
    assert_eq!((&event["type"], &event["revision"]), (&"put".into(), &first.into()), "{event}");
    assert_eq!((&event["kv"]["key"], &event["kv"]["value"]), (&"k/1".into(), &"one".into()), "{event}");
    assert!(event.get("prev_kv").is_none(), "{event}");
    let progress = json.json();
    assert_eq!((&progress["type"], &progress["revision"]), (&"progress".into(), &first.into()), "{progress}");
    cluster.cli(&["del", "k/1"]).expect(0);
    let event = loop {
        let line = json.json();
        if line["type"] != "progress" {
            break line;
        }
    };
    assert_eq!((&event["type"], &event["prev_kv"]["value"]), (&"delete".into(), &"one".into()), "{event}");
    assert_eq!(json.end(Signal::TERM), (Some(0), String::new()));

    let simple = ["k/", "--prefix", "--from-revision", &from, "--no-put"];
    let mut simple = Watching::start(&cluster, &simple);
    assert_eq!(simple.line(), "delete\tk/1\n");
    assert_eq!(simple.end(Signal::INT), (Some(0), String::new()));

    let script = "read value; echo $QUORATE_WATCH_EVENT_TYPE $QUORATE_WATCH_KEY $QUORATE_WATCH_VALUE \
                  $QUORATE_WATCH_REVISION $value; exit 3";
    let run = ["k/", "--prefix", "--from-revision", &from, "--", "sh", "-c", script];
    let mut run = Watching::start(&cluster, &run);
    assert_eq!(run.line(), format!("put k/1 one {first} one\n"));
    assert_eq!(run.line(), format!("delete k/1 {}\n", first + 1));
    let (code, errors) = run.end(Signal::TERM);
    assert_eq!(code, Some(0));
    assert!(errors.contains("sh failed with exit status: 3"), "{errors}");

    cluster.cli(&["compact", &(first + 1).to_string()]).expect(0);
    let gone = cluster.cli(&["watch", "k/1", "--from-revision", &from, "-o", "json"]).expect(3);
    assert_eq!(gone.json()["error"]["reason"], "compacted", "{gone:?}");
    let invalid = cluster.cli(&["watch", "k/1", "--progress", "1ms"]).expect(2);
    assert!(invalid.stderr.contains("progress interval"), "{invalid:?}");
    cli::run(&["--endpoints", "127.0.0.1:1", "--timeout", "1s", "watch", "k"]).expect(3);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_command_never_runs_with_a_variable_missing() {
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    let (longest, too_long) = ("x".repeat(64 << 10), "x".repeat((64 << 10) + 1));

    // The script prints the lengths of the key, the value and its input. A variable that is unset counts as `unset`.
    let script = "k=${QUORATE_WATCH_KEY-unset} v=${QUORATE_WATCH_VALUE-unset}; echo ${#k} ${#v} $(wc -c)";
    let watch = |revision: &str, options: &[&str]| {
        let mut command = cli::command();
        command.args(["--endpoints", cluster.client_addr(1), "watch", "", "--prefix", "--count", "1"]);
        command.args(["--from-revision", revision]).args(options).args(["--", "sh", "-c", script]);
        command.env("QUORATE_WATCH_KEY", "inherited").env("QUORATE_WATCH_VALUE", "inherited");
        cli::finish(command)
    };

    for (key, value, option, printed) in [
        (&*longest, &*longest, None, "65536 65536 65536\n"),
        ("k", "", None, "1 0 0\n"),
        ("k", &too_long, Some("--no-env-value"), "1 5 65537\n"),
        ("k", "a\0b", Some("--no-env-value"), "1 5 3\n"),
        (&too_long, "v", Some("--no-env-key"), "5 1 1\n"),
        ("a\0b", "v", Some("--no-env-key"), "5 1 1\n"),
    ] {
        let revision = cluster.node(1).put(key, value).await.expect("a put").to_string();
        if let Some(option) = option {
            let refused = watch(&revision, &[]).expect(2);
            assert_eq!(refused.stdout, "");
            assert!(refused.stderr.contains(&format!("{option} --from-revision {revision}")), "{refused:?}");
        }
        assert_eq!(watch(&revision, option.as_slice()).expect(0).stdout, printed);
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_command_that_ignores_signals_is_killed() {
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    let from = cluster.node(1).put("k", "v").await.expect("a put").to_string();
    let script = "trap '' TERM; echo started; for _ in $(seq 1000); do sleep 0.05; done";
    let stubborn = ["k", "--from-revision", &from, "--", "sh", "-c", script];
    let mut both = [Watching::start(&cluster, &stubborn), Watching::start(&cluster, &stubborn)];
    for watching in &mut both {
        assert_eq!(watching.line(), "started\n");
    }
    let [signalled_twice, signalled_once] = &mut both;
    signal(signalled_once.child.id(), Signal::TERM);
    // The other process gets its first signal later, so only a second one can make it exit first. `quorate watch`
    // treats signals less than half a second apart as one.
    let status = eventually("repeated signals end the command", SOON, async || {
        tokio::time::sleep(Duration::from_millis(700)).await;
        signal(signalled_twice.child.id(), Signal::TERM);
        signalled_twice.child.try_wait().expect("its state").ok_or("it is running".to_owned())
    })
    .await;
    assert_eq!(status.code(), Some(0));
    assert!(
        signalled_once.child.try_wait().expect("its state").is_none(),
        "the command was killed before its ten-second grace period ended"
    );
    assert_eq!(exit_code(&mut signalled_once.child).await, Some(0));
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn watch_and_observe_report_a_lost_quorum_and_its_return() {
    let mut cluster = Cluster::three().await;
    let from = cluster.node(1).put("k", "before").await.expect("a put").to_string();
    let dir = tempfile::tempdir().expect("a directory");

    let lines = [&["watch", "k", "--from-revision", &from][..], &["observe", "election"]];
    let commands = lines.map(|line| {
        let notes = dir.path().join(line[0]);
        let mut command = cli::command();
        command.args(["--endpoints", &cluster.endpoints().join(",")]).args(line);
        command.stdout(Stdio::piped()).stderr(File::create(&notes).expect("a file"));

        let mut child = command.spawn().expect("the program starts");
        let mut running = Watching { lines: child.stdout.take().map(BufReader::new), child };
        assert_ne!(running.line(), "", "{line:?} has started");
        (running, notes)
    });
    let all_note = async |wanted: &str| {
        for (_, notes) in &commands {
            eventually(wanted, SOON, async || {
                let text = fs::read_to_string(notes).expect("the notes");
                if text.lines().last().is_some_and(|last| last.contains(wanted)) { Ok(()) } else { Err(text) }
            })
            .await;
        }
    };

    cluster.kill(2);
    cluster.kill(3);
    all_note("warning: no quorum answers").await;
    cluster.launch(2, &[]);
    all_note("a quorum answers again").await;

    cluster.cli(&["put", "k", "after", "--timeout", "30s"]).expect(0);
    let [(mut watching, _), _observing] = commands;
    assert_eq!(watching.line(), "put\tk\tafter\n");
}

async fn exit_code(child: &mut Child) -> Option<i32> {
    eventually("the command exits", SOON, async || match child.try_wait() {
        Ok(Some(status)) => Ok(status.code()),
        other => Err(format!("{other:?}")),
    })
    .await
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn watch_exits_when_its_output_is_closed() {
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    let mut watching = Watching::start(&cluster, &["k"]);
    let node = cluster.node(1);
    // The watch may not have started yet, so write until it prints an event.
    let writing = tokio::spawn(async move {
        loop {
            node.put("k", "v").await.expect("a put");
        }
    });
    assert_eq!(watching.line(), "put\tk\tv\n");
    drop(watching.lines.take());
    assert_eq!(exit_code(&mut watching.child).await, Some(0));
    writing.abort();
}
