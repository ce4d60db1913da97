//! The command of `quorate lock` ends with the lock, and gets the signals and the time that the user has asked for.

use std::{
    fs,
    io::{BufRead, BufReader},
    process::{ChildStderr, Command, Stdio},
    time::Duration,
};

use quorate_platform::Process;
use rustix::process::Signal;
use tokio::time::sleep;

use super::{
    command::{Started, assert_gone_before_next_holder, is_running, quorate, written_line},
    leftovers::Jobs,
};
use crate::support::{SOON, cli, cluster::signal, eventually, needs};

/// Like `su - USER -c`: a step in another session and with another environment, whose parent passes no signal on.
const IN_OWN_SESSION: &str = r#"setsid -fw env -i sh -c 'echo $$ > "$0"; exec sleep 600' "$0"; true"#;

const IGNORES_SIGTERM: &str = r#"trap '' TERM; echo $$ > "$0"; exec sleep 600"#;

/// No timer ends the command of this lock during a test.
const PATIENT: [&str; 6] = ["lock", "job", "--ttl", "1h", "--kill-after", "1h"];

pub(super) struct Holder {
    process: Started,
    notes: BufReader<ChildStderr>,
    /// The process id that the job has written.
    job: u32,
}

impl Holder {
    pub async fn start(jobs: &Jobs, command: &[&str], script: &str) -> Holder {
        Holder::of(jobs, quorate(&jobs.cluster, &jobs.arguments(command, script))).await
    }

    async fn of(jobs: &Jobs, mut command: Command) -> Holder {
        let _ = fs::remove_file(&jobs.file);
        let mut process = Started(command.stderr(Stdio::piped()).spawn().expect("the program starts"));
        let notes = BufReader::new(process.0.stderr.take().expect("piped"));
        Holder { process, notes, job: written_line(&jobs.file).await.trim().parse().expect("a process id") }
    }

    pub fn signal(&self, sent: Signal) {
        signal(self.process.0.id(), sent);
    }

    fn watchdog(&self) -> u32 {
        let holder = Process::find(self.process.0.id()).expect("the holder runs").pid;
        let children = Process::all().into_iter().filter(|process| process.parent == Some(holder));

        let mut pids = children.map(|child| child.pid.as_raw_pid().unsigned_abs());
        pids.find(|pid| *pid != self.job).expect("a watchdog")
    }

    fn says(&mut self, text: &str) {
        let found = (&mut self.notes).lines().map_while(Result::ok).any(|note| note.contains(text));
        assert!(found, "quorate did not say {text:?}");
    }

    pub async fn job_ends(&self) {
        let has_ended = async || if is_running(self.job) { Err("it runs".into()) } else { Ok(()) };
        eventually("the job ends", SOON, has_ended).await;
    }

    fn exit_code(&mut self) -> Option<i32> {
        self.process.exit_code()
    }
}

/// Returns whether the process was running.
fn kill_if_running(pid: &str) -> bool {
    let pid = pid.trim().parse().expect("a process id");
    let was_running = is_running(pid);
    if was_running {
        signal(pid, Signal::KILL);
    }
    was_running
}

fn break_lock(jobs: &Jobs, by_lease: bool) {
    let entry = jobs.cluster.cli(&["lock", "inspect", "job"]).expect(0).stdout;
    let columns: Vec<_> = entry.trim().split('\t').collect();
    let command = if by_lease { vec!["lease", "revoke", columns[3]] } else { vec!["del", columns[5]] };
    jobs.cluster.cli(&command).expect(0);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_step_in_another_session_does_not_outlive_the_lock() {
    needs::require!(tool("bash"), setsid());
    let jobs = Jobs::new().await;
    for sent in [Signal::TERM, Signal::KILL, Signal::STOP] {
        let holder = Holder::start(&jobs, &["lock", "job", "--ttl", "3s"], IN_OWN_SESSION).await;
        holder.signal(sent);
        assert_gone_before_next_holder(&jobs.cluster, "job", holder.job);
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_daemon_is_spared_only_after_a_normal_exit() {
    needs::require!(tool("bash"), setsid());
    let jobs = Jobs::new().await;
    for (options, end, code, is_spared) in [
        (&[][..], "exit 1", 1, true),
        (&[], "kill -TERM $$", 143, false),
        (&["--no-daemons"], "true", 0, false),
    ] {
        let script = format!(
            r#"rm -f "$0"; setsid -f sh -c 'echo $$ > "$0"; exec sleep 600' "$0" >/dev/null 2>&1
            until [ -s "$0" ]; do sleep 0.01; done; {end}"#
        );
        jobs.run(&[&["lock", "job", "--grace", "100ms"], options].concat(), &script).expect(code);
        assert_eq!(kill_if_running(&jobs.written()), is_spared, "{end}");
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_background_job_of_su_is_no_daemon() {
    needs::require!(tool("bash"), setsid());
    needs::require!(su(), probed("GNU env 8.31", "env --default-signal true"));
    let (jobs, su) = (Jobs::new().await, "su -s /bin/sh nobody");
    let starts = "until grep -qx sleep /proc/$!/comm; do sleep 0.01; done";
    for (shell, prefix, is_spared) in [
        (su, "", false),
        (su, "setsid", true),
        (su, "nohup", true),
        // These two look like daemons that fork twice.
        (su, "env --default-signal", true),
        ("setsid -w sh", "", true),
    ] {
        let script = format!("{shell} -c '{prefix} sleep 600 >/dev/null 2>&1 & {starts}; echo $!'");
        let done = jobs
            .run(&["lock", "job", "--grace", "100ms"], &format!("env --default-signal {script}"))
            .expect(0);
        assert_eq!(kill_if_running(&done.stdout), is_spared, "{script}");
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_lock_that_is_broken_ends_the_command_long_before_the_next_renewal() {
    needs::require!(tool("bash"), setsid());
    let jobs = Jobs::new().await;
    for (command, by_lease) in
        [(&["lock", "job"][..], true), (&["lock", "job"], false), (&["elect", "job", "me"], true)]
    {
        let mut holder = Holder::start(&jobs, &[command, &["--ttl", "1h"]].concat(), IN_OWN_SESSION).await;
        break_lock(&jobs, by_lease);
        holder.job_ends().await;
        assert_eq!(holder.exit_code(), Some(3));
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_broken_lock_ends_the_command_of_a_holder_that_is_killed_or_stopped() {
    needs::require!(tool("bash"));
    let jobs = Jobs::new().await;
    for sent in [Signal::KILL, Signal::STOP] {
        let mut holder = Holder::start(&jobs, &PATIENT, IGNORES_SIGTERM).await;
        holder.signal(sent);
        break_lock(&jobs, true);
        holder.job_ends().await;
        holder.says("sent SIGKILL to the command: the lock is lost");

        if sent == Signal::STOP {
            // The holder cannot ask the cluster, so it knows only what its watchdog has seen.
            jobs.cluster.pause(1);
            holder.signal(Signal::CONT);
            holder.says("its lease was revoked; another client may have held it at the same time");
        }
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_holder_that_was_stopped_reports_what_its_watchdog_has_ended_in_time() {
    needs::require!(tool("bash"));
    let jobs = Jobs::new().await;
    let leftover = r#"sh -c 'trap "" TERM; while kill -0 $1 2>&-; do sleep 0.01; done
        echo $$ > "$0"; exec sleep 600' "$0" $$ &"#;

    // The watchdog has an eighth of the TTL to end a command, so a short TTL would fail on a busy machine.
    let mut holders = Vec::new();
    for (lock, script) in [("command", IGNORES_SIGTERM), ("leftover", leftover)] {
        let options = ["lock", lock, "--ttl", "24s", "--grace", "1h", "--kill-after", "100ms"];
        let holder = Holder::start(&jobs, &options, script).await;
        holder.signal(Signal::STOP);
        holders.push((lock, holder));
    }

    for (lock, mut holder) in holders {
        holder.says("sent SIGKILL to the command: its lock is no longer being renewed");
        assert_gone_before_next_holder(&jobs.cluster, lock, holder.job);

        holder.signal(Signal::CONT);
        holder.says("the processes that the watchdog found had exited in time, but it can miss a daemon");
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_command_that_obeys_the_watchdog_has_not_succeeded() {
    needs::require!(tool("bash"));
    let jobs = Jobs::new().await;
    let once = ["lock", "job", "--once-per", "100years", "--ttl", "8s"];
    let obeys = r#"trap 'exit 0' TERM; echo $$ > "$0"; while :; do sleep 0.05; done"#;

    let mut holder = Holder::start(&jobs, &once, obeys).await;
    holder.signal(Signal::STOP);
    holder.job_ends().await;
    holder.signal(Signal::CONT);

    holder.says("lock lost: ");
    assert_eq!(holder.exit_code(), Some(3));
    jobs.run(&once, "exit 7").expect(7);
}

/// systemd signals all processes of a unit, and a busy machine lets the command react first.
#[test_tag::tag(slow)]
#[tokio::test]
async fn a_command_that_is_signalled_together_with_its_holder_has_not_succeeded() {
    needs::require!(tool("bash"));
    let jobs = Jobs::new().await;
    let once = ["lock", "job", "--once-per", "100years", "--ttl", "1h"];
    let obeys = r#"trap 'exit 0' TERM; echo $$ > "$0"; while :; do sleep 0.05; done"#;

    let mut holder = Holder::start(&jobs, &once, obeys).await;
    holder.signal(Signal::STOP);
    holder.signal(Signal::TERM);
    signal(holder.job, Signal::TERM);
    holder.job_ends().await;
    holder.signal(Signal::CONT);

    assert_eq!(holder.exit_code(), Some(1));
    jobs.run(&once, "exit 7").expect(7);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_watchdog_that_was_stopped_spares_the_command_of_a_healthy_holder() {
    needs::require!(tool("bash"));
    let jobs = Jobs::new().await;
    let script = r#"echo $$ > "$0"; while [ -e "$0" ]; do sleep 0.05; done; sleep 1"#;
    let mut holder = Holder::start(&jobs, &["lock", "job", "--ttl", "6s"], script).await;
    let watchdog = holder.watchdog();

    // The last deadline that the watchdog has read passes during the stop.
    sleep(Duration::from_secs(1)).await;
    signal(watchdog, Signal::STOP);
    sleep(Duration::from_secs(6)).await;
    signal(watchdog, Signal::CONT);

    fs::remove_file(&jobs.file).expect("the job has written it");
    assert_eq!(holder.exit_code(), Some(0));
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn the_watchdog_watches_the_lock_with_the_credentials_of_the_holder() {
    needs::require!(tool("bash"));
    let jobs = Jobs::new().await;
    let mut add_root = quorate(&jobs.cluster, &["user", "add", "root", "--role", "root"]);
    add_root.env("QUORATE_NEW_PASSWORD", "open sesame");
    cli::finish(add_root).expect(0);
    jobs.cluster.cli(&["auth", "enable"]).expect(0);
    let token = jobs.cluster.cli(&["auth", "login", "--user", "root:open sesame"]).expect(0).stdout;
    let lock = || quorate(&jobs.cluster, &jobs.arguments(&PATIENT, IGNORES_SIGTERM));
    let kill_and_break = async |holder: Holder, root: &str| {
        holder.signal(Signal::KILL);
        jobs.cluster.cli(&["del", "job/", "--prefix", "--force", "--user", root]).expect(0);
        holder.job_ends().await;
    };
    let mut with_token = lock();
    with_token.env("QUORATE_TOKEN", token);
    kill_and_break(Holder::of(&jobs, with_token).await, "root:open sesame").await;

    let (mut with_file, file) = (lock(), jobs.file.with_extension("password"));
    fs::write(&file, "open sesame").expect("a file");
    with_file.env("QUORATE_USER", "root").env("QUORATE_PASSWORD_FILE", &file);
    let holder = Holder::of(&jobs, with_file).await;
    fs::write(&file, "open barley").expect("a file");
    let mut change = quorate(&jobs.cluster, &["user", "passwd", "root", "--user", "root:open sesame"]);
    change.env("QUORATE_NEW_PASSWORD", "open barley");
    cli::finish(change).expect(0);
    kill_and_break(holder, "root:open barley").await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_job_that_cannot_be_ended_is_named_and_keeps_its_lock() {
    needs::require!(tool("bash"));
    let without_kill = ["--bounding-set=-kill", "--inh-caps=-kill"];
    let probe = format!("setpriv {} setpriv --reuid 65534 true", without_kill.join(" "));
    needs::require!(probed("root and setpriv", &probe));
    let jobs = Jobs::new().await;
    let script = r#"echo $$ > "$0"; exec setpriv --reuid 65534 sleep 600"#;
    let mut command = cli::isolated(Command::new("setpriv"));
    command.args(without_kill).arg(cli::binary()).args(["--endpoints", jobs.cluster.client_addr(1)]);
    command.args(jobs.arguments(&["lock", "job", "--kill-after", "100ms"], script));
    let mut holder = Holder::of(&jobs, command).await;
    eventually("the job changes its user", SOON, async || {
        let name = fs::read_to_string(format!("/proc/{}/comm", holder.job)).unwrap_or_default();
        if name == "sleep\n" { Ok(()) } else { Err(name) }
    })
    .await;
    holder.signal(Signal::TERM);
    holder.says(&format!("cannot send a signal to sleep (pid {})", holder.job));
    holder.says("keeping the lock until it exits");
    jobs.cluster.cli(&["lock", "job", "--wait", "0s", "--", "true"]).expect(1);
    break_lock(&jobs, true);
    holder.says("the lock is lost, but sleep");
    signal(holder.job, Signal::KILL);
    assert_eq!(holder.exit_code(), Some(3));
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn sigkill_comes_after_the_chosen_time_and_is_announced() {
    needs::require!(tool("bash"));
    let jobs = Jobs::new().await;
    let mut holder =
        Holder::start(&jobs, &["lock", "job", "--grace", "1h", "--kill-after", "200ms"], IGNORES_SIGTERM)
            .await;
    holder.signal(Signal::TERM);
    holder.says("sent SIGKILL to the command: still running 200ms after SIGTERM");
    assert_eq!(holder.exit_code(), Some(137));
}

/// In an outage, the holder of an outer lock sends such a signal.
#[test_tag::tag(slow)]
#[tokio::test]
async fn a_first_signal_does_not_cut_short_a_clean_up_that_has_another_cause() {
    needs::require!(tool("bash"));
    let cleans_up = r#"trap 'echo > "$0.stopping"; sleep 2; echo clean > "$0"; exit' TERM
        echo $$ > "$0"; while :; do sleep 0.05; done 2>&-"#;

    // The command itself, and a leftover.
    for script in [cleans_up.to_owned(), format!("({cleans_up}); true")] {
        let jobs = Jobs::new().await;
        let health = format!("test ! -e '{0}.sick' && echo > '{0}.well'", jobs.file.display());
        let options =
            ["lock", "job", "--kill-after", "1m", "--health", &health, "--health-interval", "200ms"];
        let mut holder = Holder::start(&jobs, &options, &script).await;

        written_line(&jobs.file.with_extension("well")).await;
        fs::write(jobs.file.with_extension("sick"), "").expect("a file");
        written_line(&jobs.file.with_extension("stopping")).await;
        holder.signal(Signal::TERM);

        assert_eq!((holder.exit_code(), &*jobs.written()), (Some(3), "clean\n"), "{script}");
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_second_signal_kills_the_command_and_its_leftovers() {
    needs::require!(tool("bash"));
    let goes_on =
        r#"trap 'echo > "$0.stopping"' TERM; echo $BASHPID > "$0"; while :; do sleep 0.05; done 2>&-"#;

    for script in [goes_on.to_owned(), format!("({goes_on}); true")] {
        let jobs = Jobs::new().await;
        let mut holder = Holder::start(&jobs, &["lock", "job", "--kill-after", "1m"], &script).await;

        holder.signal(Signal::TERM);
        written_line(&jobs.file.with_extension("stopping")).await;

        // A signal within half a second counts as a copy of the first.
        sleep(Duration::from_millis(600)).await;
        holder.signal(Signal::TERM);

        holder.job_ends().await;
        holder.says("interrupted by a signal");
    }
}

/// The shell exits at once, so the service is a leftover. Those of a command that exits by itself get only 3 s.
#[test_tag::tag(slow)]
#[tokio::test]
async fn a_service_behind_a_shell_gets_all_of_its_time_to_shut_down() {
    needs::require!(tool("bash"));
    let jobs = Jobs::new().await;
    let service =
        r#"(trap 'sleep 4; echo drained > "$0"; exit' TERM; echo $$ > "$0"; sleep 600 & wait); true"#;
    let mut holder = Holder::start(&jobs, &["elect", "job", "me", "--kill-after", "1m"], service).await;
    holder.signal(Signal::TERM);
    assert_eq!((holder.exit_code(), &*jobs.written()), (None, "drained\n"));
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_reload_reaches_the_service_and_ends_neither_a_leader_nor_a_standby() {
    needs::require!(tool("bash"));
    let jobs = Jobs::new().await;
    let command = ["elect", "job", "me", "--forward-signal", "hup,SIGUSR1"];
    let service = r#"trap 'echo reloaded >> "$0"' HUP; echo $$ > "$0"; while :; do sleep 0.05; done"#;
    let mut leader = Holder::start(&jobs, &command, service).await;
    let standby = quorate(&jobs.cluster, &jobs.arguments(&command, "exit 7")).stderr(Stdio::piped()).spawn();
    let mut process = Started(standby.expect("the program starts"));
    let mut standby =
        Holder { notes: BufReader::new(process.0.stderr.take().expect("piped")), process, job: 0 };
    standby.says("waiting for the lock");
    [&standby, &leader].into_iter().for_each(|holder| holder.signal(Signal::HUP));
    eventually("the service reloads", SOON, async || match jobs.written() {
        text if text.ends_with("reloaded\n") => Ok(()),
        text => Err(text),
    })
    .await;
    assert_eq!(jobs.cluster.cli(&["lock", "inspect", "job"]).expect(0).stdout.lines().count(), 2);
    leader.signal(Signal::TERM);
    assert_eq!((leader.exit_code(), standby.exit_code()), (None, Some(7)));
    assert!(
        jobs.run(&["lock", "job", "--forward-signal", "TERM"], "true")
            .expect(2)
            .stderr
            .contains("expected HUP")
    );
}
