//! Runs every command in `docs/runbook.md` as written. Each section gets its own cluster, preloaded with the
//! key `greeting`. Commands run in member 1's directory.
//!
//! Comments in the document specify additional steps, such as `<!-- test: stop the members -->`. The members
//! have the setting `members`. A section that names a [`Setting`] runs a second time, with `peers`.
//!
//! Each data directory is a mount point, and the only place where `quorate` can write. A machine that does not allow
//! that reports a skip, and uses plain directories.

use std::{
    fs,
    os::unix::fs::{PermissionsExt, symlink},
    path::PathBuf,
    process::{Child, Command, Stdio},
};

use crate::support::{
    SOON, cli,
    cluster::{Cluster, Spec},
    eventually, http, needs, ports, volume,
};

const RUNBOOK: &str = include_str!("../../../docs/runbook.md");

/// Stands in for `quorate`. The commands that create files for the operator run on the operator's machine.
const CONFINED_PROGRAM: &str = r#"#!/bin/sh
case "$*" in
    "cert "* | "backup save "[!-]*) exec "$PROGRAM" "$@" ;;
    *) exec "$CONFINE" data new-data -- "$PROGRAM" "$@" ;;
esac
"#;

/// One step in a runbook section.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// Runs commands, which must succeed. `line` is the line where they start in the document. Any member
    /// that they launch must become a voter.
    Run {
        line: usize,
        commands: String,
    },
    Stop,
    Start,
    Kill(u64),
    EmptyOthers,
    Empty(u64),
    /// The following steps apply only to a cluster with this setting, or to both kinds.
    OnlyWith(Option<Setting>),
}

/// How the members find each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Setting {
    Members,
    Peers,
}

impl Step {
    /// Parses the text of a comment.
    fn parse(line: usize, text: &str) -> Step {
        match text {
            "stop the members" => Step::Stop,
            "start the members" => Step::Start,
            "move the data of the other members away" => Step::EmptyOthers,
            "move the data of member 3 away" => Step::Empty(3),
            "only with members" => Step::OnlyWith(Some(Setting::Members)),
            "only with peers" => Step::OnlyWith(Some(Setting::Peers)),
            "with both" => Step::OnlyWith(None),
            _ => match text.split_once(' ') {
                Some(("run", command)) => Step::Run { line, commands: command.to_owned() },
                Some(("kill", member)) => {
                    let id = member.strip_prefix("member ").and_then(|id| id.parse().ok());
                    Step::Kill(id.unwrap_or_else(|| panic!("line {line}: no member in {text:?}")))
                }
                _ => panic!("line {line}: unknown step {text:?}"),
            },
        }
    }
}

/// Returns the steps of each section that has any.
fn sections(document: &str) -> Vec<(&str, Vec<Step>)> {
    let mut sections = vec![("", Vec::new())];
    let mut block = None::<(usize, String)>;
    for (index, text) in document.lines().enumerate() {
        let (line, text) = (index + 1, text.trim());
        let steps = &mut sections.last_mut().expect("a section").1;
        if let Some((start, commands)) = &mut block {
            match text.strip_prefix("$ ") {
                _ if text == "```" => {
                    assert!(!commands.is_empty(), "line {start}: a block without commands");
                    steps.push(Step::Run { line: *start, commands: std::mem::take(commands) });
                    block = None;
                }
                Some(command) => *commands += &format!("{command}\n"),
                None if commands.ends_with("\\\n") => *commands += &format!("{text}\n"),
                // Skip example output.
                None => {}
            }
        } else if text == "```console" {
            block = Some((line, String::new()));
        } else if let Some(title) = text.strip_prefix("## ") {
            sections.push((title, Vec::new()));
        } else if let Some(step) = text.strip_prefix("<!-- test: ") {
            steps.push(Step::parse(line, step.trim_end_matches(" -->")));
        }
    }
    sections.retain(|(_, steps)| !steps.is_empty());
    sections
}

/// A cluster, with member 1's directory set up as the runbook expects.
struct Operator {
    cluster: Cluster,
    setting: Setting,
    /// Whether the current steps are meant for the other setting.
    is_skipping: bool,
    is_confined: bool,
    dir: PathBuf,
    /// Members that a command has started.
    started: Vec<Child>,
}

impl Drop for Operator {
    fn drop(&mut self) {
        for child in &mut self.started {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

impl Operator {
    async fn start(setting: Setting, is_confined: bool) -> Operator {
        let flags = ["--log-level", "quorate=debug"].map(str::to_owned).to_vec();
        let cluster = Cluster::prepare(Spec { flags, ..Spec::default() }).await.with_sorted_addresses();
        let dir = cluster.data_dir(1).parent().expect("a parent").to_owned();
        let mut operator =
            Operator { cluster, setting, is_skipping: false, is_confined, dir, started: Vec::new() };

        operator.start_members().await;
        operator.cluster.cli(&["put", "greeting", "hello"]).expect(0);
        operator.prepare_files();
        operator
    }

    /// Provides the configuration, the logs and the program that the runbook names.
    fn prepare_files(&self) {
        let mut serve = self.serve_command(1);
        serve.arg("--print-config");
        let config = cli::finish(serve).expect(0).stdout;
        let data_dir = self.cluster.data_dir(1).display().to_string();
        assert!(config.contains(&data_dir), "{config}");
        fs::write(self.dir.join("member1.toml"), config.replace(&data_dir, "data")).expect("a configuration");

        for id in self.cluster.ids() {
            let log = self.cluster.data_dir(id).with_file_name("log");
            symlink(log, self.dir.join(format!("member{id}.log"))).expect("a link");
        }

        fs::create_dir(self.dir.join("bin")).expect("a directory");
        let program = self.dir.join("bin/quorate");
        if self.is_confined {
            fs::write(&program, CONFINED_PROGRAM).expect("a script");
            fs::set_permissions(program, fs::Permissions::from_mode(0o755)).expect("its mode");
        } else {
            symlink(cli::binary(), program).expect("a link");
        }
    }

    fn confined(&self, command: Command, volumes: &[PathBuf]) -> Command {
        if self.is_confined { volume::confined(&command, volumes) } else { command }
    }

    fn serve_command(&self, id: u64) -> Command {
        match self.setting {
            Setting::Members => self.cluster.serve_command(id, &[]),
            Setting::Peers => self.cluster.replica_command(id, &cli::binary()),
        }
    }

    /// Starts the members that are stopped, and waits until all are ready.
    async fn start_members(&mut self) {
        let alive = self.cluster.alive();
        for id in self.cluster.ids().into_iter().filter(|id| !alive.contains(id)) {
            let command = self.confined(self.serve_command(id), &[self.cluster.data_dir(id)]);
            self.cluster.spawn(id, command);
        }

        self.cluster.wait_all_ready().await;
        for id in self.cluster.ids() {
            // A replica that has joined answers reads before it votes.
            eventually("the member is ready", SOON, async || {
                match http::request(self.cluster.client_addr(id), "GET", "/readyz").await {
                    Ok((200, _)) => Ok(()),
                    answer => Err(format!("{answer:?}")),
                }
            })
            .await;
        }
    }

    async fn take(&mut self, step: Step) {
        match step {
            Step::OnlyWith(setting) => self.is_skipping = setting.is_some_and(|only| only != self.setting),
            _ if self.is_skipping => {}
            Step::Run { commands, .. } if commands.starts_with("quorate serve") => {
                self.serve(&commands).await
            }
            Step::Run { line, commands } => self.run(line, &commands),
            Step::Kill(id) => self.cluster.kill(id),
            Step::Stop => {
                for id in self.cluster.alive() {
                    assert_eq!(self.cluster.stop(id), Some(0), "member {id}");
                }
            }
            Step::EmptyOthers => {
                self.move_data_away(2);
                self.move_data_away(3);
            }
            Step::Empty(id) => self.move_data_away(id),
            Step::Start => self.start_members().await,
        }
    }

    fn move_data_away(&self, id: u64) {
        let mut command = cli::command();
        command.args(["set-aside", "--data-dir"]).arg(self.cluster.data_dir(id));
        cli::finish(self.confined(command, &[self.cluster.data_dir(id)])).expect(0);
    }

    /// Starts a member, with local ports instead of the addresses in the document. Waits until it is a voter.
    async fn serve(&mut self, command: &str) {
        let (first, new) = (self.cluster.peer_addr(1).to_owned(), ports::free_addr());
        let own = if command.contains("--join") { &new } else { &first };
        let command = command
            .replace("10.0.0.1:7501", &first)
            .replace("10.0.0.1:7401", self.cluster.client_addr(1))
            .replace("10.0.0.4:7501", &new)
            .replace("10.0.0.4:7401", &ports::free_addr());
        let log =
            fs::File::create(self.dir.join(format!("started{}.log", self.started.len()))).expect("a log");
        let child = self.shell(&format!("exec {command}")).stdout(Stdio::null()).stderr(log).spawn();
        self.started.push(child.expect("a shell"));
        eventually("the member becomes a voter", SOON, async || {
            let members = self.cluster.cli_at(1, &["members"]).stdout;
            let is_voter = members.lines().any(|line| line.contains(" voter ") && line.contains(own));
            if is_voter { Ok(()) } else { Err(members) }
        })
        .await;
    }

    fn shell(&self, commands: &str) -> Command {
        let path = std::env::var("PATH").expect("a search path");
        let mut shell = Command::new("bash");
        shell.args(["-euo", "pipefail", "-c", commands]).current_dir(&self.dir);
        shell.env("PATH", format!("{}:{path}", self.dir.join("bin").display()));
        shell.env("QUORATE_ENDPOINTS", self.cluster.endpoints().join(","));
        shell.env("PROGRAM", cli::binary()).env("CONFINE", volume::CONFINE);
        self.confined(shell, &[self.dir.clone(), self.dir.join("data"), self.dir.join("new-data")])
    }

    fn run(&self, line: usize, commands: &str) {
        let done = cli::finish(self.shell(commands));
        assert_eq!(done.code, Some(0), "docs/runbook.md:{line}: {commands}{}{}", done.stdout, done.stderr);
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn every_runbook_command_works_as_written() {
    let sections = sections(RUNBOOK);
    assert!(sections.len() >= 9, "only {} sections have commands", sections.len());
    follow(sections, Setting::Members).await;
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn recovery_restore_and_replacement_also_work_with_peers() {
    let mut sections = sections(RUNBOOK);
    sections.retain(|(_, steps)| steps.iter().any(|step| matches!(step, Step::OnlyWith(_))));
    let titles: Vec<_> = sections.iter().map(|(title, _)| *title).collect();
    assert_eq!(titles, ["Lost quorum", "Restore", "Replace a member"]);
    follow(sections, Setting::Peers).await;
}

async fn follow(sections: Vec<(&str, Vec<Step>)>, setting: Setting) {
    needs::require!(tool("bash"));
    let is_confined = volume::can_confine();
    for (title, steps) in sections {
        println!("{title}");
        let uses = |tool: &&str| {
            steps.iter().any(|step| matches!(step, Step::Run { commands, .. } if commands.contains(tool)))
        };
        if !["jq", "openssl"].into_iter().filter(uses).all(needs::tool) {
            continue;
        }
        let mut operator = Operator::start(setting, is_confined).await;
        for step in steps {
            operator.take(step).await;
        }
    }
}

#[test_tag::tag(slow)]
#[test]
fn a_document_is_parsed_into_steps() {
    let document = "## One\n```toml\nx = 1\n```\n## Two\n<!-- test: kill member 2 -->\n  ```console\n  $ a \\\n      b\n  \
                    output\n  $ c\n  ```\n";
    let run = Step::Run { line: 7, commands: "a \\\nb\nc\n".to_owned() };
    assert_eq!(sections(document), [("Two", vec![Step::Kill(2), run])]);
}
