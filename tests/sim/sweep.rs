//! Runs many seeds on all cores, each in its own process. After a failure, looks for a smaller run
//! that still fails.

use std::{
    collections::BTreeMap,
    io::IsTerminal,
    process::{Command, ExitCode, Stdio},
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
    time::Instant,
};

use crate::{
    limits::refusals::{self, REFUSED_BY},
    nemesis::WIPE,
    world::DURING,
};

/// Events that a large sweep must cover, in addition to every fault.
const CELLS: [&str; 50] = [
    "lease ok",
    "put ok",
    "put unknown",
    "put failed",
    "put stored",
    "delete ok",
    "txn ok",
    "compact ok",
    "read linearizable ok",
    "read log ok",
    "read lease ok",
    "read lease-or-index ok",
    "read leader-local ok",
    "read bounded ok",
    "read bounded failed",
    "read session ok",
    "read eventual ok",
    "read from the leader's lease",
    "read from a grant",
    "grant recalled",
    "lock ok",
    "lock by Recipe ok",
    "lock by Service ok",
    "lock by Etcd ok",
    "large put ok",
    "graceful shutdown",
    "stray refused",
    "add ok",
    "add failed",
    "late refused",
    "watch ok",
    "revocation checked",
    "snapshot installed",
    "log purged",
    "crash that lost writes",
    "crash that tore an append",
    "fail-stop",
    "state rebuilt",
    "start refused",
    "write refused for space",
    "members changed",
    "member removed",
    "member moved",
    "waiter of a silent member withdrawn",
    "transfer ok",
    "transfer failed",
    "register write ok",
    "register cas ok",
    "register delete ok",
    "register read ok",
];

const FAULTS: [&str; 27] = [
    "isolated",
    "pair",
    "one-way",
    "mute",
    "deaf",
    "halves",
    "clients",
    "held",
    "latent",
    "loss",
    "stalled",
    "hung",
    "starved",
    "down",
    "restart",
    "drifting",
    "suspended",
    "paused",
    "transfer",
    "swapped",
    "failing-log",
    "failing-engine",
    "full",
    "flip-log",
    "flip-engine",
    "flip-snapshot",
    "lying",
];

/// Calls that must succeed at least once during each kind of fault in a large sweep.
const CALLS: [&str; 13] = [
    "put",
    "delete",
    "txn",
    "read linearizable",
    "read log",
    "read lease",
    "read lease-or-index",
    "read leader-local",
    "read bounded",
    "read session",
    "read eventual",
    "lock",
    "lease",
];

/// Parts of the workload that can be disabled.
const PARTS: [&str; 5] = ["kv", "locks", "leases", "watches", "registers"];

/// The parameters of a sweep.
pub struct Sweep {
    pub first: u64,
    pub seeds: u64,
    /// Additional arguments for every run.
    pub arguments: Vec<String>,
}

struct RunResult {
    held: bool,
    /// Whether the simulator rejected its arguments, so that nothing ran.
    is_usage_error: bool,
    output: String,
}

impl Sweep {
    fn has(&self, flag: &str) -> bool {
        self.arguments.iter().any(|argument| argument == flag)
    }

    /// Runs one seed in a new process. Any exit code but 0 is a failure: 1 means a violation,
    /// 2 a usage error, and any other code means that the simulator crashed.
    fn one(&self, seed: u64, more: &[String]) -> RunResult {
        let mut command = Command::new(std::env::current_exe().expect("the path of this executable"));
        command
            .arg("run")
            .arg("--cells")
            .arg("--seed")
            .arg(seed.to_string())
            .args(&self.arguments)
            .args(more);
        let output = command.stdin(Stdio::null()).output().expect("the simulator starts");
        RunResult {
            held: output.status.success(),
            is_usage_error: output.status.code() == Some(2),
            output: String::from_utf8_lossy(&output.stdout).into_owned(),
        }
    }

    /// Runs all seeds until one fails. Returns exit code 1 after a failure, and prints the command
    /// that reproduces it.
    pub fn run(&self) -> ExitCode {
        let (next, stop) = (AtomicU64::new(self.first), AtomicBool::new(false));
        let (done, failed) = (AtomicU64::new(0), Mutex::new(None));
        let coverage: Mutex<BTreeMap<String, u64>> = Mutex::default();
        let began = Instant::now();
        let threads = thread::available_parallelism().map_or(1, usize::from);
        thread::scope(|scope| {
            for _ in 0..threads {
                scope.spawn(|| {
                    while !stop.load(Ordering::Relaxed) {
                        let seed = next.fetch_add(1, Ordering::Relaxed);
                        if seed >= self.first + self.seeds {
                            return;
                        }
                        let ran = self.one(seed, &[]);
                        count(&mut coverage.lock().unwrap_or_else(PoisonError::into_inner), &ran.output);
                        progress(done.fetch_add(1, Ordering::Relaxed) + 1, self.seeds, began);
                        if !ran.held {
                            stop.store(true, Ordering::Relaxed);
                            *failed.lock().unwrap_or_else(PoisonError::into_inner) = Some((seed, ran.output));
                        }
                    }
                });
            }
        });
        eprintln!();
        let coverage = coverage.into_inner().unwrap_or_else(PoisonError::into_inner);
        let plain =
            coverage.iter().filter(|(cell, _)| !cell.contains(DURING) && !cell.starts_with(REFUSED_BY));
        plain.for_each(|(cell, count)| println!("  {cell:<28} {count}"));
        // Replicas and lasting outages have other calls and faults, which cannot be disabled one by one.
        let has_workload = !self.has("--replicas") && !self.has("--lasting");
        if self.has("--limits") {
            refusals::show(&coverage);
        } else if has_workload {
            show_gaps(&coverage);
        }
        let (done, took) = (done.into_inner(), began.elapsed().as_secs_f64());
        println!("{done} seeds in {took:.0} s, {:.0} per minute", done as f64 * 60.0 / took);
        match failed.into_inner().unwrap_or_else(PoisonError::into_inner) {
            None => {
                println!("held");
                ExitCode::SUCCESS
            }
            Some((seed, output)) => {
                output
                    .lines()
                    .filter(|line| line.starts_with("VIOLATED"))
                    .for_each(|line| println!("{line}"));
                println!("reproduce: make sim SEED={seed} TRACE=1 ARGS='{}'", self.arguments.join(" "));
                if has_workload {
                    self.shrink(seed);
                }
                ExitCode::from(1)
            }
        }
    }

    /// Looks for a smaller run that still fails: a shorter duration, fewer parts of the workload, and fewer
    /// kinds of faults.
    fn shrink(&self, seed: u64) {
        println!("looking for a smaller run that fails…");
        let mut kept: Vec<String> = Vec::new();
        let mut try_more = |more: Vec<String>| {
            let tried: Vec<String> = kept.iter().cloned().chain(more).collect();
            let ran = self.one(seed, &tried);
            let fails = !ran.held && !ran.is_usage_error;
            if fails {
                kept = tried;
            }
            fails
        };
        for part in PARTS {
            try_more(vec!["--leave-out".to_owned(), part.to_owned()]);
        }
        for fault in FAULTS.into_iter().chain([WIPE]) {
            try_more(vec!["--without".to_owned(), fault.to_owned()]);
        }
        try_more(vec!["--bandwidth".to_owned(), "0".to_owned()]);
        // `--seconds` cannot be given twice, so do not shorten the run if the sweep already sets it.
        let has_seconds = self.arguments.iter().any(|argument| argument.starts_with("--seconds"));
        for seconds in [5, 10, 15, 20, 25] {
            if has_seconds || try_more(vec!["--seconds".to_owned(), seconds.to_string()]) {
                break;
            }
        }
        let arguments = [self.arguments.clone(), kept].concat().join(" ");
        println!("smallest failing run: make sim SEED={seed} TRACE=1 ARGS='{arguments}'");
    }
}

/// Adds the coverage counts that a run printed.
fn count(coverage: &mut BTreeMap<String, u64>, output: &str) {
    for line in output.lines().filter_map(|line| line.strip_prefix("  ")) {
        if let Some((cell, count)) = line.rsplit_once(' ')
            && let Ok(count) = count.parse::<u64>()
        {
            *coverage.entry(cell.trim_end().to_owned()).or_default() += count;
        }
    }
}

fn show_gaps(coverage: &BTreeMap<String, u64>) {
    show_calls(coverage);
    let faults = FAULTS.map(|fault| format!("fault {fault}"));
    let during = CALLS.into_iter().flat_map(|call| FAULTS.map(|fault| format!("{call} ok{DURING}{fault}")));
    let cells = CELLS.into_iter().map(str::to_owned).chain(faults).chain(during);
    let missed: Vec<String> = cells.filter(|cell| !coverage.contains_key(cell)).collect();
    if !missed.is_empty() {
        println!("NOT REACHED: {}", missed.join(", "));
    }
}

/// Prints, for each kind of fault, how many calls completed during it, and how many of those succeeded.
fn show_calls(coverage: &BTreeMap<String, u64>) {
    println!("\n  calls during a fault (answered/total)");
    println!("  {:<15}{}", "", CALLS.map(|call| format!("{:>15}", short(call))).concat());
    for fault in FAULTS {
        let cell = |call: &str| {
            let of = |outcome: &str| {
                coverage.get(&format!("{call} {outcome}{DURING}{fault}")).copied().unwrap_or(0)
            };
            let answered = of("ok") + of("stored");
            format!("{:>15}", format!("{answered}/{}", answered + of("failed") + of("unknown")))
        };
        println!("  {fault:<15}{}", CALLS.map(cell).concat());
    }
}

/// Shortens a call's name to its last word, so that it fits in a column.
fn short(call: &str) -> &str {
    call.rsplit_once(' ').map_or(call, |(_, last)| last)
}

/// Redraws the progress bar. If standard error is not a terminal, prints a line every 100 seeds instead.
fn progress(done: u64, seeds: u64, began: Instant) {
    let width = 40;
    let full = (done * width / seeds.max(1)) as usize;
    let bar: String = (0..width as usize).map(|at| if at < full { '#' } else { '.' }).collect();
    let rate = done as f64 * 60.0 / began.elapsed().as_secs_f64().max(0.001);
    let line = format!("[{bar}] {done} of {seeds}, {rate:.0} per minute");
    if std::io::stderr().is_terminal() {
        eprint!("\r{line} ");
    } else if done.is_multiple_of(100) {
        eprintln!("{line}");
    }
}
