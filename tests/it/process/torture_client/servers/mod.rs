//! `--serve`, as an ordinary user.

mod toy;

use std::{
    env,
    fs::{self, Permissions},
    os::unix::{fs::PermissionsExt, process::CommandExt},
    process::{Command, Stdio},
};

use quorate_platform::Process;
use rustix::process::geteuid;
use tempfile::TempDir;

use crate::support::{SOON, cli, eventually, needs};

const TUTORIAL: &str = include_str!("../../../../../docs/tutorials/jepsen-check.md");

const NOBODY: u32 = 65534;

/// A server that only listens, and a client that refuses everything.
const IDLE: [&str; 6] = [
    "--serve",
    "setsid python3 -m http.server 80",
    "--port",
    "80",
    "--client",
    r#"is=ok; while read -r _; do echo "{\"id\":$((id += 1)),\"outcome\":\"$is\"}"; is=fail; done"#,
];

/// A directory with copies of the programs, which the user `nobody` could not reach otherwise.
struct Home(TempDir);

impl Home {
    fn new() -> Home {
        Home::with_prefix("home")
    }

    fn with_prefix(prefix: &str) -> Home {
        let home = Home(TempDir::with_prefix(prefix).unwrap());
        fs::set_permissions(&home.0, Permissions::from_mode(0o777)).unwrap();
        fs::copy(cli::binary(), home.0.path().join("quorate")).unwrap();
        home
    }

    /// Saves the first block of code after the tutorial names `file`.
    fn save_from_tutorial(&self, file: &str) {
        let (_, rest) = TUTORIAL.split_once(&format!("as `{file}`")).unwrap();
        let (_language, code) = rest.split("```").nth(1).unwrap().split_once('\n').unwrap();
        fs::write(self.0.path().join(file), code).unwrap();
    }

    /// A shell starts the copy, and tries again while another test's child still has it open for writing.
    fn torture(&self, out: &str, arguments: &[&str]) -> Command {
        let mut shell = cli::isolated(Command::new("sh"));
        shell.args([
            "-c",
            r#"until ./quorate --version >/dev/null 2>&1; do :; done; exec ./quorate torture "$@""#,
            "sh",
        ]);
        shell.args(["--seed", "1", "--out", out]).args(arguments).current_dir(&self.0);
        if !arguments.contains(&"--rate") {
            shell.args(["--rate", "200"]);
        }
        shell.env("PATH", format!("{}:/usr/bin:/bin", self.0.path().display()));
        if geteuid().is_root() {
            shell.uid(NOBODY).gid(NOBODY);
        }
        shell
    }
}

fn can_run() -> bool {
    needs::test_hosts() && needs::tool("/usr/bin/python3")
}

#[test_tag::tag(slow)]
#[test]
fn the_tutorial_partitions_a_store_whose_strong_reads_pass_and_whose_stale_ones_are_caught() {
    if !can_run() || !needs::tool("etcd") {
        return;
    }
    let home = Home::new();
    let mut paths =
        env::split_paths(&env::var_os("PATH").unwrap()).map(|dir| dir.join("etcd")).collect::<Vec<_>>();
    paths.retain(|path| path.exists());
    fs::copy(&paths[0], home.0.path().join("etcd")).unwrap();
    home.save_from_tutorial("server.sh");
    home.save_from_tutorial("client.py");
    let run = |out, client| {
        let options = ["--serve", "sh server.sh", "--port", "2379", "--client", client, "--duration", "9s"];
        cli::finish(home.torture(out, &options))
    };

    let strong = run("strong", "python3 client.py").expect(0).stdout;
    assert!(
        strong.contains("faults landed: partition 1") && strong.contains("not checked: durability"),
        "{strong}"
    );
    assert!(strong.contains("did not reach every member: partition"), "{strong}");
    // Dropped packets cause timeouts, and no other error.
    let history = fs::read_to_string(home.0.path().join("strong/history.jsonl")).unwrap();
    assert!(history.contains("timed out"), "{strong}");
    assert!(fs::read_to_string(home.0.path().join("strong/node-3/log")).unwrap().contains("10.213.0.3"));

    let stale = run("stale", "python3 client.py stale").expect(1).stdout;
    assert!(stale.contains("stale-read") && stale.contains("(client "), "{stale}");
    assert!(stale.contains(", first server 10.213.0."), "{stale}");
}

#[test_tag::tag(long)]
#[test]
fn a_server_that_exits_a_missing_tool_and_forbidden_namespaces_are_explained() {
    if !can_run() {
        return;
    }
    let home = Home::new();
    let options = ["--serve", "echo no such flag >&2; exit 7", "--port", "80", "--client", "true"];
    let refused = |command: Command| cli::finish(command).expect(3).stderr;

    let exited = refused(home.torture("exits", &options));
    assert!(exited.contains("exit status: 7") && exited.contains("`no such flag`"), "{exited}");

    let mut without_tools = cli::command();
    without_tools.args(["torture", "--out", "bare"]).args(options).current_dir(&home.0).env("PATH", "");
    assert!(refused(without_tools).contains("install the package util-linux"));

    let unshare = home.0.path().join("unshare");
    fs::write(&unshare, "#!/bin/sh\necho 'unshare failed: Operation not permitted' >&2; exit 1").unwrap();
    fs::set_permissions(&unshare, Permissions::from_mode(0o755)).unwrap();
    let forbidden = refused(home.torture("forbidden", &options));
    assert!(forbidden.contains("forbids user namespaces") && forbidden.contains("sysctl"), "{forbidden}");
}

#[test_tag::tag(long)]
#[test]
fn a_server_that_does_not_come_back_makes_the_run_void() {
    if !can_run() {
        return;
    }
    let serve =
        r#"mkdir "$TORTURE_DIR/used" && exec python3 -m http.server 80; exec python3 -m http.server 81"#;
    let options =
        ["--serve", serve, "--nodes", "1", "--nemesis", "kill", "--fault-time", "1s", "--duration", "5s"];

    // The run waits twice for the server, which takes longer than `cli::finish` allows.
    let home = Home::new();
    let done = home.torture("run", &[&IDLE[2..], &options].concat()).output().unwrap();
    let said = String::from_utf8_lossy(&done.stdout);
    assert_eq!(done.status.code(), Some(2), "{done:?}");
    assert!(said.contains("member 1 does not listen on 10.213.0.1:80, but on 0.0.0.0:81"), "{said}");
}

#[test_tag::tag(long)]
#[test]
fn a_server_that_keeps_exiting_after_a_kill_makes_the_run_void_and_is_named_once() {
    if !can_run() {
        return;
    }
    let serve = r#"mkdir "$TORTURE_DIR/used" && exec python3 -m http.server 80; exit 7"#;
    let options =
        ["--serve", serve, "--nodes", "1", "--nemesis", "kill", "--fault-time", "1s", "--duration", "5s"];

    let home = Home::new();
    let done = home.torture("run", &[&IDLE[2..], &options].concat()).output().unwrap();
    let said = String::from_utf8_lossy(&done.stdout);
    assert_eq!(done.status.code(), Some(2), "{done:?}");
    assert_eq!(said.matches("member 1 exited on its own (exit status: 7)").count(), 1, "{said}");
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_pause_reaches_a_server_in_its_own_session_and_sigkill_leaves_nothing() {
    if !can_run() {
        return;
    }
    let (home, marker) = (Home::new(), format!("MARKER_{}", rand::random::<u64>()));
    let mut torture =
        home.torture("run", &[&IDLE[..], &["--nemesis", "pause", "--fault-time", "1m"]].concat());
    let mut torture = torture.env(&marker, "1").stderr(Stdio::null()).spawn().unwrap();

    let processes = || Process::all().into_iter().filter(|process| process.has_variable(&marker));
    let is_paused_server = |process: &Process| process.is_stopped && process.name.starts_with("python");
    let paused = async || processes().find(is_paused_server).ok_or("all are running".into());
    eventually("a server is paused", SOON, paused).await;

    torture.kill().unwrap();
    torture.wait().unwrap();
    let none = async || processes().next().map_or(Ok(()), |process| Err(format!("{process:?}")));
    eventually("all processes end", SOON, none).await;
}
