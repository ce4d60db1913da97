//! Records the history of a run, with one clock for all clients.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use quorate_check::{
    History,
    coverage::Guarantee,
    format::jsonl,
    history::{About, Delivery, FINAL_READS, Fault, FinalState, Leadership, Nanos, Operation, nanos},
    verdict::Violation,
};
use quorate_types::{Level, Revision};

type HistoryFile = jsonl::Writer<io::BufWriter<std::fs::File>>;

/// Records events in memory and in a file.
pub struct Recorder {
    /// The history file.
    path: PathBuf,
    start: Instant,
    next_index: AtomicU64,
    next_process: AtomicU64,
    /// The highest revision that any client has received in an answer.
    acknowledged: AtomicU64,
    /// Whether the headers of answers are recorded.
    keeps_headers: bool,
    inner: Mutex<Inner>,
}

struct Inner {
    history: History,
    file: HistoryFile,
    /// The first write error. Once it is set, nothing more is written to the file.
    file_error: Option<io::Error>,
    live: LiveStats,
    tally: Tally,
    /// When the current period of overtime began.
    overtime_from: Option<Instant>,
}

/// What a run observes beyond its history and its [`LiveStats`].
#[derive(Clone, Debug, Default)]
pub struct Tally {
    /// For each name of a fault or drill, how many were injected and how many had an effect.
    pub faults: BTreeMap<&'static str, (u64, u64)>,
    /// Drills that did not have their required outcome.
    pub violations: Vec<String>,
    /// Violations that clients have found themselves, because the history cannot express them.
    pub findings: Vec<Violation>,
    /// The chances that those guarantees had to fail.
    pub chances: BTreeMap<Guarantee, u64>,
    /// The answers to random requests that were compared with a model.
    pub replayed: u64,
    /// Why the run proves nothing.
    pub void: Vec<String>,
    /// What the verdict does not cover.
    pub not_checked: Vec<String>,
    /// Whether the run ended early, because the user's client broke the protocol.
    pub is_aborted: bool,
    /// Whether the run ended early, because another store did not recover from a fault.
    pub is_silent: bool,
    /// Whether another store was seen to fail over during a partition.
    pub has_failed_over: bool,
    /// How many of the faults were the user's commands, and how many of those had an effect.
    pub commands: (u64, u64),
}

/// The number of warnings to keep. Later ones are usually repeats.
const WARNINGS_MAX: usize = 20;

/// Counts that are available while a run is in progress.
#[derive(Clone, Debug, Default)]
pub struct LiveStats {
    /// The time since the clients started.
    pub elapsed: Duration,
    /// The part of that time which does not count towards the run's duration.
    pub overtime: Duration,
    /// Successful operations.
    pub ok: u64,
    /// Operations that failed and had no effect.
    pub failed: u64,
    /// Operations whose outcome is unknown.
    pub unknown: u64,
    /// Stale `linearizable` and `log` reads, whose answer is older than a revision acknowledged before the
    /// read began. The checker finds other violations at the end.
    pub stale: u64,
    /// Faults that have ended.
    pub faults: u64,
    /// Faults that had a visible effect.
    pub landed: u64,
    /// Members that exited on their own.
    pub crashes: Vec<String>,
    /// Problems with the run itself, such as a fault that could not be injected.
    pub warnings: Vec<String>,
    /// The latest leader and its term.
    pub leader: Option<(u64, u64)>,
    /// The highest memory use observed on any member, in MiB.
    pub peak_mib: u64,
}

impl Recorder {
    /// Creates the history file and starts the clock.
    ///
    /// # Errors
    /// Fails if the file cannot be created.
    pub fn create(path: &Path, about: About) -> io::Result<Recorder> {
        let file = io::BufWriter::new(std::fs::File::create(path)?);
        let file = jsonl::Writer::new(file, &about)?;

        let history = History { about, ..History::default() };
        let inner = Inner {
            history,
            file,
            file_error: None,
            live: LiveStats::default(),
            tally: Tally::default(),
            overtime_from: None,
        };

        Ok(Recorder {
            path: path.to_owned(),
            start: Instant::now(),
            next_index: AtomicU64::new(0),
            next_process: AtomicU64::new(0),
            acknowledged: AtomicU64::new(0),
            keeps_headers: true,
            inner: Mutex::new(inner),
        })
    }

    /// Leaves out the headers of all answers. The checker needs revisions in every answer, or in none.
    pub fn without_headers(self) -> Recorder {
        Recorder { keeps_headers: false, ..self }
    }

    /// Keeps the numbers up to `last` for the sessions of the user's clients.
    pub fn reserving_sessions(self, last: u64) -> Recorder {
        Recorder { next_process: AtomicU64::new(last + 1), ..self }
    }

    /// The time since the run started, as a history timestamp.
    pub fn now(&self) -> Nanos {
        nanos(self.start.elapsed())
    }

    /// The time since the run started.
    pub fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    /// Returns a unique index for an operation that starts now.
    pub fn next_index(&self) -> u64 {
        self.next_index.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns a unique number for a session or a process. As in Jepsen, a process is a logical client that
    /// runs one operation at a time.
    pub fn next_process(&self) -> u64 {
        self.next_process.fetch_add(1, Ordering::Relaxed)
    }

    /// The highest revision that any client has received so far.
    pub fn acknowledged(&self) -> Revision {
        self.acknowledged.load(Ordering::SeqCst)
    }

    /// Records a completed operation. `acknowledged` is the value of [`Recorder::acknowledged`]
    /// before the call.
    pub fn operation(&self, mut operation: Operation, acknowledged: Revision) {
        // A final read of the user's client has no revision, but names the server that it asks.
        let names_server = operation.part.as_deref() == Some(FINAL_READS) && operation.revision() == 0;
        operation.seen = operation.seen.filter(|_| self.keeps_headers || names_server);
        if operation.is_ok() {
            self.acknowledged.fetch_max(operation.revision(), Ordering::SeqCst);
        }
        let mut inner = self.inner.lock();
        inner.live.count(&operation, acknowledged);
        inner.write(|file| file.operation(&operation));
        inner.history.operations.push(operation);
    }

    /// Calls `inspect` with the operations that have ended since `from`, roughly in that order. Clients wait meanwhile.
    pub fn since<T>(&self, from: Nanos, inspect: impl FnOnce(&[Operation]) -> T) -> T {
        let inner = self.inner.lock();
        let operations = &inner.history.operations;
        inspect(&operations[operations.partition_point(|operation| operation.ret < from)..])
    }

    /// Records an update that a watch has received.
    pub fn delivery(&self, delivery: Delivery) {
        let mut inner = self.inner.lock();
        inner.write(|file| file.delivery(&delivery));
        inner.history.deliveries.push(delivery);
    }

    /// Records a fault that has ended. `name` is that of its kind, or of a special case.
    pub fn fault(&self, name: &'static str, mut fault: Fault) {
        if name != fault.kind.name() {
            fault.what = format!("{name}: {}", fault.what);
        }
        debug_assert_eq!(fault.name(), name, "the checker knows every special case");

        let mut inner = self.inner.lock();
        let (injected, landed) = inner.tally.faults.entry(name).or_default();
        *injected += 1;
        *landed += u64::from(fault.landed);
        inner.live.faults += 1;
        inner.live.landed += u64::from(fault.landed);
        inner.write(|file| file.fault(&fault));
        inner.history.faults.push(fault);
    }

    /// Like [`Recorder::fault`], for a fault that the user's commands have made.
    pub fn user_fault(&self, fault: Fault) {
        let landed = u64::from(fault.landed);
        self.fault(fault.kind.name(), fault);

        let commands = &mut self.inner.lock().tally.commands;
        *commands = (commands.0 + 1, commands.1 + landed);
    }

    /// Returns the faults that began at `from` or later, and have ended.
    pub fn faults_since(&self, from: Nanos) -> Vec<Fault> {
        self.inner.lock().history.faults.iter().filter(|fault| fault.from >= from).cloned().collect()
    }

    /// Begins or ends a period that does not count towards the run's duration.
    pub fn set_overtime(&self, is_overtime: bool) {
        let mut inner = self.inner.lock();
        if let Some(from) = inner.overtime_from {
            inner.live.overtime += from.elapsed();
        }
        inner.overtime_from = is_overtime.then(Instant::now);
    }

    /// Notes that another store has failed over.
    pub fn failover(&self) {
        self.inner.lock().tally.has_failed_over = true;
    }

    /// Records the current leader, unless it is the same as before.
    pub fn leader(&self, leader: u64, term: u64) {
        let at = self.now();
        let mut inner = self.inner.lock();
        if inner.live.leader == Some((leader, term)) {
            return;
        }
        inner.live.leader = Some((leader, term));
        let leadership = Leadership { at, leader, term };
        inner.write(|file| file.leader(&leadership));
        inner.history.leaders.push(leadership);
    }

    /// Records the hash of a member's state at the end of the run.
    pub fn final_state(&self, state: FinalState) {
        let mut inner = self.inner.lock();
        inner.write(|file| file.final_state(&state));
        inner.history.finals.push(state);
    }

    /// Records the peak memory use of a member, in MiB.
    pub fn memory(&self, peak_mib: u64) {
        let mut inner = self.inner.lock();
        inner.live.peak_mib = inner.live.peak_mib.max(peak_mib);
    }

    /// Reports a member that exited on its own.
    pub fn crash(&self, description: String) {
        self.inner.lock().live.crashes.push(description);
    }

    /// Reports a drill that did not have its required outcome.
    pub fn violation(&self, description: String) {
        self.inner.lock().tally.violations.push(description);
    }

    /// Reports a violation that the checker cannot see in the history.
    pub fn finding(&self, violation: Violation) {
        self.inner.lock().tally.findings.push(violation);
    }

    /// Saves the evidence for such a violation beside the history, and returns the file.
    pub fn save_evidence(&self, name: &str, text: &str) -> io::Result<PathBuf> {
        let path = self.path.with_file_name(name);
        std::fs::write(&path, text)?;
        Ok(path)
    }

    /// Counts answers that were compared with a model.
    pub fn replayed(&self, count: u64) {
        self.inner.lock().tally.replayed += count;
    }

    /// Counts the chances that such a guarantee had to fail.
    pub fn chances(&self, guarantee: Guarantee, count: u64) {
        *self.inner.lock().tally.chances.entry(guarantee).or_default() += count;
    }

    /// Records that a client of the workloads was refused, which its role should have ruled out.
    pub fn refusal(&self, error: &quorate_types::Error) {
        let description = format!("a permitted request was refused: {}", error.reason());
        let violations = &mut self.inner.lock().tally.violations;
        if !violations.contains(&description) {
            violations.push(description);
        }
    }

    /// Reports why the run proves nothing.
    pub fn void(&self, why: String) {
        self.inner.lock().tally.void.push(why);
    }

    /// Reports that the run is void, because the store has not recovered from a fault.
    pub fn silence(&self, why: String) {
        self.void(why);
        self.inner.lock().tally.is_silent = true;
    }

    /// Reports something that the verdict does not cover.
    pub fn not_checked(&self, what: String) {
        let not_checked = &mut self.inner.lock().tally.not_checked;
        if !not_checked.contains(&what) {
            not_checked.push(what);
        }
    }

    pub fn tally(&self) -> Tally {
        self.inner.lock().tally.clone()
    }

    /// Reports a problem with the run itself, to be shown in the summary.
    pub fn warn(&self, warning: String) {
        let mut inner = self.inner.lock();
        if inner.live.warnings.len() < WARNINGS_MAX {
            inner.live.warnings.push(warning);
        }
    }

    /// The current counts.
    pub fn live(&self) -> LiveStats {
        let inner = self.inner.lock();
        let current = inner.overtime_from.map_or(Duration::ZERO, |from| from.elapsed());
        LiveStats { elapsed: self.elapsed(), overtime: inner.live.overtime + current, ..inner.live.clone() }
    }

    /// Flushes the file and returns the history, in the order in which the file would be read back.
    ///
    /// # Errors
    /// Fails if any part of the file could not be written.
    pub fn finish(self) -> io::Result<History> {
        let inner = self.inner.into_inner();
        if let Some(error) = inner.file_error {
            return Err(error);
        }
        inner.file.end()?;

        // Events were recorded when they ended, but a history is ordered by when they began.
        let mut history = inner.history;
        history.operations.sort_by_key(|operation| (operation.call, operation.index));
        history.deliveries.sort_by_key(|delivery| delivery.at);
        history.faults.sort_by_key(|fault| fault.from);
        Ok(history)
    }
}

impl Inner {
    fn write(&mut self, row: impl FnOnce(&mut HistoryFile) -> io::Result<()>) {
        if self.file_error.is_none() {
            self.file_error = row(&mut self.file).err();
        }
    }
}

impl LiveStats {
    fn count(&mut self, operation: &Operation, acknowledged: Revision) {
        if operation.is_unknown() {
            self.unknown += 1;
        } else if !operation.is_ok() {
            self.failed += 1;
        } else {
            self.ok += 1;
            let is_recent = operation.level.is_some_and(Level::is_linearizable);
            self.stale += u64::from(is_recent && operation.revision() < acknowledged);
        }
    }
}
