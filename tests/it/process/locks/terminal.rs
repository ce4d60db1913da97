//! `quorate lock` in a real terminal, which `script` provides.

use std::{
    io::{BufRead, BufReader, Lines, Write},
    process::{ChildStdout, Command, Stdio},
};

use super::{command::Started, leftovers::Jobs};
use crate::support::{
    cli::{self, Watchdog},
    needs,
};

const CTRL_C: &str = "\x03";
const CTRL_Z: &str = "\x1a";

struct Terminal {
    script: Started,
    screen: Lines<BufReader<ChildStdout>>,
    _watchdog: Watchdog,
}

impl Terminal {
    /// Runs a bash script, in which `lock` stands for `quorate lock job`. `$PROGRAM` is the binary, and `$FILE`
    /// is the file of `jobs`.
    fn run(jobs: &Jobs, script: &str) -> Terminal {
        let mut command = cli::isolated(Command::new("script"));
        command.args(["-qec", r#"exec bash -c "$SCRIPT""#, "/dev/null"]).env("SHELL", "/bin/sh");
        command.env("SCRIPT", format!(r#"lock() {{ "$PROGRAM" lock job "$@"; }}; {script}"#));
        command.env("PROGRAM", cli::binary()).env("FILE", &jobs.file);
        command.env("QUORATE_ENDPOINTS", jobs.cluster.client_addr(1));
        let process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut process = Started(process.expect("`script` is installed"));
        let screen = BufReader::new(process.0.stdout.take().expect("piped")).lines();
        Terminal { screen, _watchdog: Watchdog::over(process.0.id()).named(script), script: process }
    }

    fn press(&mut self, keys: &str) {
        self.script.0.stdin.as_mut().expect("piped").write_all(keys.as_bytes()).expect("typed");
    }

    fn shows(&mut self, text: &str) {
        let found = self.screen.by_ref().map_while(Result::ok).any(|line| line.contains(text));
        assert!(found, "{text:?} is not on the screen");
    }

    fn rest(self) -> String {
        self.screen.map_while(Result::ok).collect()
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_command_reads_from_the_terminal_and_gives_it_back() {
    needs::require!(tool("bash"), script());
    let jobs = Jobs::new().await;
    for redirection in ["", "| cat", "</dev/null"] {
        let script = format!(
            "lock -- sh -c 'read typed </dev/tty; echo got $typed' {redirection}; read last; echo then $last"
        );
        let mut terminal = Terminal::run(&jobs, &script);
        for (typed, shown) in [("one\n", "got one"), ("two\n", "then two")] {
            terminal.press(typed);
            terminal.shows(shown);
        }
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn stored_text_cannot_control_the_terminal() {
    needs::require!(tool("bash"), script());
    let (jobs, text) = (Jobs::new().await, "a\x1b[2J\u{9b}\u{202e}z");
    jobs.cluster.cli(&["put", text, text]).expect(0);
    let commands =
        ["get a --prefix", "scan a -o table", "export", "watch a --prefix --from-revision 1 --count 1"];
    let script = commands.map(|command| format!(r#""$PROGRAM" {command}; "#)).concat();
    let screen = Terminal::run(&jobs, &(script + r#""$PROGRAM" load $'a\e[2J'"#)).rest();
    assert_eq!(screen.matches("[2J").count(), 9, "{screen:?}");
    assert!(!screen.contains(['\x1b', '\u{9b}', '\u{202e}']), "{screen:?}");
    assert_eq!(jobs.cluster.cli(&["get", text, "--raw"]).stdout, text);
}

/// As with `quorate lock -- JOB | less`, in a shell with job control.
#[test_tag::tag(slow)]
#[tokio::test]
async fn the_reader_of_a_pipe_gets_the_terminal_back_while_the_command_runs() {
    needs::require!(tool("bash"), script());
    let jobs = Jobs::new().await;
    let job = r#"read typed </dev/tty; echo $typed; until [ -e "$FILE" ]; do sleep 0.05; done"#;
    let pager = r#"read line; echo got $line; read key </dev/tty; echo then $key; touch "$FILE""#;
    let line = format!(r#"set -m; "$PROGRAM" lock job -- sh -c '{job}' | sh -c '{pager}'"#);
    let mut terminal = Terminal::run(&jobs, &line);
    for (typed, shown) in [("one\n", "got one"), ("two\n", "then two")] {
        terminal.press(typed);
        terminal.shows(shown);
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_step_that_cannot_have_the_terminal_is_named() {
    needs::require!(tool("bash"), script());
    let jobs = Jobs::new().await;
    let mut terminal = Terminal::run(&jobs, "lock -- sh -c 'timeout 600 head -1 /dev/tty & wait'");
    terminal.shows("is stopped, and the lock stays held");
    terminal.press(CTRL_C);
    terminal.rest();
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn ctrl_c_releases_the_lock_and_ends_the_calling_script() {
    needs::require!(tool("bash"), script());
    let jobs = Jobs::new().await;
    std::fs::write(&jobs.file, "started\n").expect("a file");
    // `tail` reports its own start. A program misses a Ctrl-C that comes earlier, and a shell runs its trap only
    // after that program has ended. Reading a line proves that the command has the terminal.
    for (job, redirection) in [
        ("read line; exec tail", ""),
        ("exec tail", "</dev/null"),
        ("read line; trap \"exit 130\" INT; tail", ""),
    ] {
        let script = format!(r#"lock --ttl 1h -- sh -c '{job} -f "$FILE"' {redirection}; echo went on"#);
        let mut terminal = Terminal::run(&jobs, &script);
        terminal.press("\n");
        terminal.shows("started");
        terminal.press(CTRL_C);
        let rest = terminal.rest();
        assert!(!rest.contains("went on"), "{job} {redirection}: {rest}");
        jobs.cluster.cli(&["lock", "inspect", "job"]).expect(1);
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn ctrl_c_ends_the_script_around_a_lock_without_a_command() {
    needs::require!(tool("bash"), script());
    let jobs = Jobs::new().await;
    let mut terminal = Terminal::run(&jobs, "lock --ttl 1h; echo went on");
    terminal.shows("job/");
    terminal.press(CTRL_C);
    assert!(!terminal.rest().contains("went on"));
    jobs.cluster.cli(&["lock", "inspect", "job"]).expect(1);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn sigint_from_a_script_is_not_taken_for_ctrl_c() {
    needs::require!(tool("bash"), script());
    let jobs = Jobs::new().await;
    let script = r#"exec 3< <(exec "$PROGRAM" lock job); read held <&3; kill -INT $!; wait $!; echo code $?"#;
    Terminal::run(&jobs, script).shows("code 0");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn the_steps_that_ctrl_c_misses_get_sigterm_without_a_grace_period() {
    needs::require!(tool("bash"), script(), setsid());
    let jobs = Jobs::new().await;
    let su = needs::su().then_some("su -s /bin/sh nobody");
    for shell in ["sh", "setsid -fw sh"].into_iter().chain(su) {
        // Reading a line proves that the command has the terminal.
        let job = format!("read line; exec {shell} -c \"(echo started; exec sleep 600) & wait\"");
        let mut terminal = Terminal::run(&jobs, &format!("lock --grace 1h -- sh -c '{job}'; echo went on"));
        terminal.press("\n");
        terminal.shows("started");
        terminal.press(CTRL_C);
        let rest = terminal.rest();
        assert!(rest.contains("interrupted by Ctrl-C") && !rest.contains("went on"), "{shell}: {rest}");
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn ctrl_z_in_a_pipeline_does_not_cost_the_lock() {
    needs::require!(tool("bash"), script());
    let jobs = Jobs::new().await;
    let job = r#"echo started; until rm "$FILE" 2>/dev/null; do sleep 0.05; done; echo finished"#;
    let pipeline = format!(r#""$PROGRAM" lock job -- sh -c '{job}' | cat"#);
    // In the second line, the shell suspends the script that has started the pipeline.
    for line in [format!("{pipeline} && read key"), format!("({pipeline}); read key; fg >/dev/null")] {
        let mut terminal = Terminal::run(&jobs, &format!("set -mo pipefail; {line}; echo code $?"));
        terminal.shows("started");
        terminal.press(CTRL_Z);
        terminal.shows("Ctrl-Z does not suspend");
        std::fs::write(&jobs.file, "").expect("a file");
        terminal.press("\n");
        terminal.shows("finished");
        terminal.shows("code 0");
    }
}
