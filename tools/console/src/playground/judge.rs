//! Runs the checker on the journal, again and again.
//!
//! Reads that the journal is about to drop get a last check, whose result stays in the verdict. The verdict
//! therefore covers every read since the start, although only the last minutes can be saved.

use std::{collections::BTreeMap, panic::resume_unwind, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_check::{Findings, Options, Verdict, headline::Conclusion};
use serde::{Serialize, Serializer};
use tokio::{
    sync::Notify,
    task::spawn_blocking,
    time::{Instant, timeout},
};

use super::{
    journal::{Excerpt, SECOND, SharedJournal},
    workload::LEVELS,
};

/// The shortest pause between two checks.
const PAUSE_MIN: Duration = Duration::from_millis(500);

/// A pause lasts this many times as long as the check before it, which bounds the checker's share of a processor.
const PAUSE_FACTOR: u32 = 9;

/// What the checker has found.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Ruling {
    /// `None` while there has been nothing to judge.
    pub verdict: Option<Verdict>,
    /// The first violation, or why the check was inconclusive.
    pub why: Option<String>,
    /// The page gets the same headline as `quorate check` and the report.
    #[serde(rename = "headline", serialize_with = "headline")]
    pub conclusion: Conclusion,
    pub levels: BTreeMap<&'static str, Counts>,
    /// The number of reads whose value was too old to be checked.
    pub unchecked: u64,
    /// How many seconds of reads a saved history has, if it does not have all of them.
    pub saves_last_s: Option<u64>,
    /// Whether the saved history is an earlier part, which has the first violation.
    pub saves_violation: bool,
}

/// The answered reads at one level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Counts {
    pub reads: u64,
    /// Reads that were not linearizable, whether or not their level promises it.
    pub stale: u64,
    /// Those of them that broke their level's promise while a clock was slow.
    pub excused: u64,
    pub worst_ms: u64,
}

/// An excerpt, and what the checker found in it.
pub struct Checked {
    pub excerpt: Excerpt,
    pub findings: Findings,
}

/// The checker's results so far.
#[derive(Default)]
pub struct Judge {
    latest: Mutex<Ruling>,
    /// The ruling on the reads that the journal has dropped.
    earlier: Mutex<Option<Ruling>>,
    /// The first dropped excerpt with a violation.
    evidence: Mutex<Option<Arc<Checked>>>,
    restart: Notify,
}

impl Judge {
    pub fn ruling(&self) -> Ruling {
        self.latest.lock().clone()
    }

    /// Asks the judge to forget all reads so far.
    pub fn start_over(&self) {
        self.restart.notify_one();
    }

    /// Returns the history to save.
    pub async fn history(&self, journal: &SharedJournal) -> Arc<Checked> {
        let evidence = self.evidence.lock().clone();
        match evidence {
            Some(evidence) => evidence,
            None => {
                let excerpt = journal.lock().excerpt();
                Arc::new(check(excerpt).await)
            }
        }
    }

    /// Keeps the ruling current, forever.
    pub async fn run(&self, journal: &SharedJournal) {
        loop {
            let began = Instant::now();
            self.rule(journal).await;
            let pause = PAUSE_MIN.max(began.elapsed() * PAUSE_FACTOR);
            if timeout(pause, self.restart.notified()).await.is_ok() {
                journal.lock().clear();
                (*self.earlier.lock(), *self.evidence.lock()) = (None, None);
            }
        }
    }

    /// Checks the journal once, and keeps it within its bound.
    pub async fn rule(&self, journal: &SharedJournal) {
        let retired = journal.lock().retire();
        if let Some(retired) = retired {
            let checked = check(retired).await;
            self.earlier.lock().get_or_insert_default().add(&checked);
            if checked.findings.verdict() == Verdict::Violated {
                self.evidence.lock().get_or_insert(Arc::new(checked));
            }
        }
        let excerpt = journal.lock().excerpt();
        let checked = check(excerpt).await;
        let earlier = self.earlier.lock().clone();
        let saves_last_s = earlier.is_some().then_some(checked.excerpt.span / SECOND);
        let saves_violation = self.evidence.lock().is_some();
        let mut ruling = Ruling { saves_last_s, saves_violation, ..earlier.unwrap_or_default() };
        ruling.add(&checked);
        *self.latest.lock() = ruling;
    }
}

impl Ruling {
    fn add(&mut self, Checked { excerpt, findings }: &Checked) {
        self.unchecked += excerpt.unchecked;
        // A span in which no member answered neither confirms nor refutes the others.
        let verdict = Some(findings.verdict()).filter(|verdict| *verdict != Verdict::Void);
        if verdict > self.verdict {
            let violation = findings.witness().map(|violation| violation.why.clone());
            self.why = violation.or_else(|| findings.inconclusive().map(str::to_owned));
            self.verdict = verdict;
        }

        // The headline has no count of operations, because it would then change with every check.
        let Conclusion { violations, excused, .. } = Conclusion::new(&excerpt.history, findings);
        self.conclusion.verdict = self.verdict.unwrap_or(Verdict::Void);
        self.conclusion.violations += violations;
        self.conclusion.excused.add(excused);

        for level in LEVELS.map(|(level, _)| level.name()) {
            let total = self.levels.entry(level).or_default();
            let Some(counts) = findings.guarantees.get(level).and_then(|all| all.get("linearizable")) else {
                continue;
            };
            total.reads += counts.checked;
            total.stale += counts.violations;
            total.excused += counts.excused;
            total.worst_ms = total.worst_ms.max(counts.worst.as_ref().map_or(0, |worst| worst.stale_ms));
        }
    }
}

fn headline<S: Serializer>(conclusion: &Conclusion, serializer: S) -> Result<S::Ok, S::Error> {
    conclusion.headline().serialize(serializer)
}

async fn check(excerpt: Excerpt) -> Checked {
    let options = Options {
        deadline: Duration::from_secs(20),
        memory_bytes_max: 32 << 20,
        threads: 1,
        ..Options::default()
    };
    off_thread(move || Checked { findings: quorate_check::check(&excerpt.history, &options), excerpt }).await
}

/// Computes on another thread, so that the workload's latencies stay true.
pub async fn off_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    spawn_blocking(work).await.unwrap_or_else(|error| resume_unwind(error.into_panic()))
}
