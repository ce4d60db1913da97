//! Runs the user's commands that start and end a fault.
//!
//! A fault ends even if this process is killed. The shell that ends it is started first, in a process group of its
//! own, and waits until a pipe closes. This process holds the other end of the pipe, and so does the start command.

use std::{
    fs::File,
    io::{self, Write},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use quorate_check::history::{Fault, FaultKind, Nanos};
use quorate_types::NodeId;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::{
    process::{Child, Command},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::effect::Observer;
use crate::torture::{availability::Recovery, monitor::Monitor, recorder::Recorder};

/// The outer shell keeps the pipe open, without passing it on to a daemon that the command starts.
const START_SCRIPT: &str = r#"(exec sh -c "$1" </dev/null); exit $?"#;
const END_SCRIPT: &str = r#"read -r _; for pause in 0 1 2; do sleep $pause; sh -c "$1" && exit; done"#;

/// A command that takes longer has failed.
const COMMAND_TIME_MAX: Duration = Duration::from_secs(120);

/// How long a start command may go on once all faults must end.
const START_GRACE: Duration = Duration::from_secs(10);

/// One `--fault`.
#[derive(Clone)]
pub struct UserFault {
    pub kind: FaultKind,
    pub start: String,
    pub end: String,
}

/// The user's faults, which take turns.
#[derive(Clone, Default)]
pub struct UserFaults {
    pub faults: Vec<UserFault>,
    /// How long each fault lasts, and how long the cluster is left alone after it.
    pub time: Duration,
    /// The file for the output of the commands.
    pub log: PathBuf,
}

/// For each `--fault`, whether each of its turns had a visible effect.
pub struct Landings(Vec<Vec<bool>>);

impl Landings {
    pub fn new(faults: &UserFaults) -> Landings {
        Landings(vec![Vec::new(); faults.faults.len()])
    }

    pub fn add(&mut self, index: usize, landed: bool, heal: &CancellationToken) {
        // The end of the run may have cut a later turn short before it showed an effect.
        if landed || !heal.is_cancelled() || self.0[index].is_empty() {
            self.0[index].push(landed);
        }
    }
}

/// When the two commands of a fault ran, and how they ended.
pub struct Course {
    pub from: Nanos,
    pub started: Result<(), String>,
    pub ended: Result<(), String>,
    pub to: Nanos,
}

impl UserFault {
    /// Records one turn. Returns whether its effect was observed, and fails if a command has failed.
    pub(in crate::torture) fn record(
        &self,
        course: Course,
        effect: Option<String>,
        nodes: Vec<NodeId>,
        recorder: &Recorder,
    ) -> io::Result<bool> {
        let UserFault { kind, start, end } = self;
        let Course { from, started, ended, to } = course;

        let (landed, to) = (started.is_ok() && effect.is_some(), ended.is_ok().then_some(to));
        let what =
            format!("`{start}`, ended by `{end}`: {}", effect.as_deref().unwrap_or("no effect was observed"));
        let breaks = (*kind == FaultKind::Clock).then(|| "clocks run at nearly the same rate".to_owned());
        recorder.user_fault(Fault { kind: *kind, what, nodes, from, to, landed, breaks });

        // A failed start comes first, because it often makes the end fail too.
        let not_started =
            started.err().map(|why| format!("a fault did not start, because `{start}` failed ({why})"));
        let not_ended =
            ended.err().map(|why| format!("a fault may still be active, because `{end}` failed ({why})"));
        let failures = Vec::from_iter(not_started.into_iter().chain(not_ended));
        if failures.is_empty() { Ok(landed) } else { Err(io::Error::other(failures.join("; "))) }
    }
}

impl UserFaults {
    /// Injects faults until `heal` is cancelled or a command fails. Returns when the last fault has ended.
    pub(in crate::torture) async fn inject(
        self,
        monitor: Option<Monitor>,
        recovery: Option<Recovery>,
        recorder: Arc<Recorder>,
        heal: CancellationToken,
    ) {
        let mut landings = Landings::new(&self);
        let mut pause = self.time.min(Duration::from_secs(2));
        let mut calm_since = recorder.now();

        for (index, fault) in self.faults.iter().enumerate().cycle() {
            let calm = Duration::from_nanos(recorder.now() - calm_since);
            if heal.run_until_cancelled(sleep(pause.saturating_sub(calm))).await.is_none() {
                break;
            }

            let leader = match &monitor {
                Some(monitor) => monitor.reported_leader().await.map_or(0, |(leader, _)| leader),
                None => 0,
            };
            let observer = Observer::new(monitor.as_ref(), &recorder, fault.kind, pause).await;
            let turn = Box::pin(async {
                let landed = self.inject_one(fault, leader, observer, &recorder, &heal).await;
                let is_ok = landed.map(|landed| landings.add(index, landed, &heal));
                calm_since = recorder.now();
                is_ok.map_err(|why| self.report_failure(&why, &recorder)).is_ok()
            });

            let is_ok = match &recovery {
                Some(recovery) => recovery.around(turn).await,
                None => turn.await,
            };
            if !is_ok {
                return;
            }
            pause = self.time;
        }
        self.judge(&landings, monitor.is_some(), &recorder);
    }

    /// Makes the run void because a command has failed.
    pub(in crate::torture) fn report_failure(&self, why: &io::Error, recorder: &Recorder) {
        recorder.void(format!("{why}; see {}", self.log.display()));
    }

    /// Reports each fault that had no turn, or that landed in fewer than half of its turns.
    pub(in crate::torture) fn judge(&self, landings: &Landings, sees_members: bool, recorder: &Recorder) {
        for (fault, turns) in self.faults.iter().zip(&landings.0) {
            let start = &fault.start;
            let landed = turns.iter().filter(|landed| **landed).count();
            let seen = format!(
                "the fault `{start}`, whose effect was observed in {landed} of {} turns",
                turns.len()
            );

            match fault.kind {
                _ if turns.is_empty() => {
                    recorder.not_checked(format!("the fault `{start}`, because --duration is too short"));
                }
                _ if landed * 2 >= turns.len() => {}
                // A correct member shows no sign of a change to its wall clock.
                FaultKind::Clock => recorder.not_checked(seen),
                // A store may hide a fault from its clients.
                _ if !sees_members => {
                    recorder.not_checked(format!("{seen}; make sure that it reaches the store"))
                }
                _ => recorder.void(format!("{seen}, may not reach the members; see {}", self.log.display())),
            }
        }
    }

    /// Opens the log, and notes in it that a fault begins.
    pub(in crate::torture) fn open_log(&self, fault: &UserFault, recorder: &Recorder) -> io::Result<File> {
        let mut log = File::options().create(true).append(true).open(&self.log)?;
        writeln!(log, "--- at {:.1?}: {}", recorder.elapsed(), fault.start)?;
        Ok(log)
    }

    /// Starts, ends and records a fault. Returns whether its effect was observed.
    async fn inject_one(
        &self,
        fault: &UserFault,
        leader: u64,
        observer: Observer<'_>,
        recorder: &Recorder,
        heal: &CancellationToken,
    ) -> io::Result<bool> {
        let log = self.open_log(fault, recorder)?;
        let shell = |script: &str, text: &str| {
            let mut command = Command::new("sh");
            command
                .args(["-c", script, "sh", text])
                .env("TORTURE_LEADER", leader.to_string())
                .process_group(0);
            command.stdout(log.try_clone()?).stderr(log.try_clone()?);
            io::Result::Ok(command)
        };

        let (closed, open) = io::pipe()?;
        let mut ending = shell(END_SCRIPT, &fault.end)?.stdin(closed).spawn()?;
        let from = recorder.now();
        let starting = shell(START_SCRIPT, &fault.start)?.stdin(open.try_clone()?).spawn()?;

        let lasting = async {
            let started = finish_start(starting, heal).await;
            if started.is_ok() {
                heal.run_until_cancelled(sleep(self.time)).await;
            }

            drop(open);
            let ended = success(&mut ending).await;
            Course { from, started, ended, to: recorder.now() }
        };
        let (course, effect) = observer.during(lasting).await;
        fault.record(course, effect, Vec::new(), recorder)
    }
}

/// Waits for a start command, and kills it if it takes too long.
pub async fn finish_start(mut command: Child, heal: &CancellationToken) -> Result<(), String> {
    let outcome = tokio::select! {
        outcome = success(&mut command) => outcome,
        () = async { heal.cancelled().await; sleep(START_GRACE).await } => Err("it did not exit".to_owned()),
    };
    if let Some(group) = command.id().and_then(|pid| Pid::from_raw(pid.cast_signed())) {
        let _ = kill_process_group(group, Signal::KILL);
    }
    outcome
}

/// Waits for a command, and says why it has failed.
pub async fn success(command: &mut Child) -> Result<(), String> {
    match timeout(COMMAND_TIME_MAX, command.wait()).await {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => Err(status.to_string()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("it did not exit within {COMMAND_TIME_MAX:?}")),
    }
}
