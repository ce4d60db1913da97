//! Runs the `console` blocks of each tutorial in one shell, as written but on free ports.
//!
//! A command must print the lines that follow it, in order, and may print others. `…` stands for any text. The
//! times in milliseconds may vary too. The
//! command must succeed unless its last line is an error. `<!-- test: until CONDITION -->` waits for a background
//! job, where a reader would take a moment. `quorate contrast` runs for only a second, and its figures may vary.

use std::{env, fs, process::Command};

use quorate_commands::launcher::ports::free_base;
use quorate_platform::Process;
use rustix::process::Signal;

use crate::support::{SOON, cli, eventually, needs, repository::root};

/// The base port of `quorate cluster start`, and the distances from it of the ports that the tutorials use.
const BASE_PORT: u16 = 7400;
const OFFSETS: [u16; 12] = [1, 2, 3, 4, 5, 11, 12, 101, 102, 103, 104, 105];
/// The shell prints this after each command's output and exit code.
const SEPARATOR: char = '\x1e';

struct Step<'a> {
    command: String,
    shown: Vec<&'a str>,
}

impl Step<'_> {
    fn is_incomplete(&self) -> bool {
        self.command.ends_with('\\') || self.command.contains("<<EOF") && !self.command.ends_with("\nEOF")
    }

    fn check(&self, result: &str) {
        let Step { command, shown } = self;
        let (output, code) = result.rsplit_once('\n').expect("an exit code");
        println!("$ {command}\n{output}");
        let mut lines = output.lines();
        for pattern in shown {
            let is_table = command.starts_with("quorate contrast");
            let wanted = if is_table { with_any_figures(pattern) } else { with_any_time(pattern) };
            assert!(lines.any(|line| matches(&wanted, line)), "`{command}` did not print `{pattern}`");
        }
        let shows_error = shown.last().is_some_and(|line| line.starts_with("quorate: "));
        assert_eq!(code != "0", shows_error, "`{command}` exited with {code}");
    }
}

fn steps(page: &str) -> Vec<Step<'_>> {
    let (mut steps, mut in_block) = (Vec::new(), false);
    for line in page.lines() {
        if line.starts_with("```") {
            in_block = line == "```console";
        } else if let Some(until) = line.strip_prefix("<!-- test: ") {
            let command = format!("{}; do sleep 0.1; done", until.trim_end_matches(" -->"));
            steps.push(Step { command, shown: Vec::new() });
        } else if in_block && let Some(command) = line.strip_prefix("$ ") {
            steps.push(Step { command: command.to_owned(), shown: Vec::new() });
        } else if in_block && (!line.is_empty() || steps.last().is_some_and(Step::is_incomplete)) {
            match steps.last_mut().expect("a command before the output") {
                step if step.is_incomplete() => step.command += &format!("\n{line}"),
                step => step.shown.push(line),
            }
        }
    }
    steps
}

/// Turns `12 ms` into `… ms`.
fn with_any_time(pattern: &str) -> String {
    let open = |part: &str| match part.strip_suffix(" ms") {
        Some(text) => format!("{}… ms", text.trim_end_matches(|c: char| c.is_ascii_digit())),
        None => part.to_owned(),
    };
    pattern.split_inclusive(" ms").map(open).collect()
}

/// Keeps only the words of a line from `quorate contrast`. The reason for a refusal may vary too.
fn with_any_figures(pattern: &str) -> String {
    let is_figure = |word: &str| {
        word.starts_with(|c: char| c.is_ascii_digit()) || ["…", "-", "µs", "ms", "s", "s."].contains(&word)
    };
    let words = pattern.split_inclusive("refused").next().unwrap_or_default().split_whitespace();
    words.filter(|word| !is_figure(word)).flat_map(|word| [word, "…"]).collect()
}

fn matches(pattern: &str, line: &str) -> bool {
    let Some((start, pattern)) = pattern.split_once('…') else { return pattern == line };
    let Some(rest) = line.strip_prefix(start) else { return false };
    (0..=rest.len()).filter_map(|skipped| rest.get(skipped..)).any(|end| matches(pattern, end))
}

fn move_ports(text: &str, base: u16) -> String {
    let text =
        text.replace("$ quorate cluster start", &format!("$ quorate cluster start --base-port {base}"));
    let addr = |port: u16| format!("127.0.0.1:{port}");
    OFFSETS.iter().fold(text, |text, offset| text.replace(&addr(BASE_PORT + offset), &addr(base + offset)))
}

/// The processes that have inherited this environment variable. Dropping it kills them.
struct Descendants(String);

impl Descendants {
    fn alive(&self) -> impl Iterator<Item = Process> {
        Process::all().into_iter().filter(|process| process.has_variable(&self.0))
    }
}

impl Drop for Descendants {
    fn drop(&mut self) {
        self.alive().for_each(|process| process.signal(Signal::KILL));
    }
}

/// `tutorial` is the path of a page in the repository.
pub async fn follow(tutorial: &str) {
    let base = free_base(&OFFSETS).expect("free ports");
    let page = move_ports(&fs::read_to_string(root().join(tutorial)).unwrap(), base);
    let page = page.replace("$ quorate contrast", "$ quorate contrast --duration 1s");
    let steps = steps(&page);
    assert!(!steps.is_empty(), "{tutorial} has no commands");
    let script: String =
        steps.iter().map(|step| format!("{}\nprintf '\\n%s{SEPARATOR}' $?\n", step.command)).collect();

    let dir = tempfile::tempdir().unwrap();
    let descendants = Descendants(format!("TUTORIAL_{}_{base}", std::process::id()));
    let mut shell = cli::isolated(Command::new("sh"));
    // The output goes to a file, because a forgotten background job would keep a pipe open.
    shell.args(["-c", &format!("exec >transcript 2>&1\n{script}")]).current_dir(&dir);
    shell.env("PATH", format!("{}:{}", cli::binary().parent().unwrap().display(), env::var("PATH").unwrap()));
    shell.env("QUORATE_ENDPOINTS", move_ports("127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403", base));
    shell.env(&descendants.0, "1").env("no_proxy", "*");
    cli::finish(shell);

    let transcript = fs::read_to_string(dir.path().join("transcript")).unwrap();
    assert_eq!(transcript.matches(SEPARATOR).count(), steps.len(), "the shell ended early: {transcript}");
    steps.iter().zip(transcript.split(SEPARATOR)).for_each(|(step, result)| step.check(result));
    let leftover = || descendants.alive().next().map(|process| format!("{:?}", process.arguments()));
    eventually("the tutorial stops its processes", SOON, async || leftover().map_or(Ok(()), Err)).await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_local_cluster() {
    follow("docs/tutorials/local-cluster.md").await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn locks_and_leader_election() {
    needs::require!(tool("curl"));
    follow("docs/tutorials/locks-and-elections.md").await;
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_jepsen_style_check() {
    follow("docs/tutorials/jepsen-check.md").await;
}

#[test_tag::tag(long)]
#[tokio::test]
async fn the_grpc_api_with_grpcurl() {
    needs::require!(tool("grpcurl"), tool("jq"));
    follow("docs/api.md").await;
}
