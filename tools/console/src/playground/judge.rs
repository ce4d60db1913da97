//! Runs the checker on the journal, again and again.
//!
//! Reads that the journal is about to drop get a last check, whose result stays in the verdict. The verdict
//! therefore covers every read since the start, although a saved history has only the last minutes, and the
//! earlier ones that decide the verdict.

use std::{collections::BTreeMap, panic::resume_unwind, time::Duration};

use parking_lot::Mutex;
use quorate_check::{
    Findings, History, Options, Verdict,
    headline::{Conclusion, Label},
};
use serde::{Serialize, Serializer};
use tokio::{
    sync::{Mutex as AsyncMutex, Notify},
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

/// The number of dropped excerpts to keep for a saved history, besides the one that has made the verdict worse. Each
/// takes a few megabytes. A history that lacks further ones says so.
const EVIDENCE_MAX: usize = 4;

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
    /// What a saved history has, if it does not have all reads. Its title has the same words.
    pub saves: Option<String>,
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
    /// Locked while reads move here from the journal, so that a saved history finds them in one of the two.
    dropped: AsyncMutex<Dropped>,
    restart: Notify,
}

/// What remains of the reads that the journal has dropped.
#[derive(Default)]
struct Dropped {
    /// `None` if no read has been dropped.
    ruling: Option<Ruling>,
    /// The excerpts that have left a mark on the headline, oldest first.
    evidence: Vec<History>,
    lacks_evidence: bool,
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
    pub async fn history(&self, journal: &SharedJournal) -> Checked {
        let dropped = self.dropped.lock().await;
        let mut excerpt = journal.lock().excerpt();
        excerpt.prepare_to_save(&dropped.evidence);
        if let Some(words) = dropped.describe_saved(&excerpt) {
            excerpt.history.about.title = format!("An excerpt from the playground: {words}");
        }
        drop(dropped);

        check(excerpt).await
    }

    /// Keeps the ruling current, forever.
    pub async fn run(&self, journal: &SharedJournal) {
        loop {
            let began = Instant::now();
            self.rule(journal).await;
            let pause = PAUSE_MIN.max(began.elapsed() * PAUSE_FACTOR);
            if timeout(pause, self.restart.notified()).await.is_ok() {
                let mut dropped = self.dropped.lock().await;
                journal.lock().clear();
                *dropped = Dropped::default();
            }
        }
    }

    /// Checks the journal once, and keeps it within its bound.
    pub async fn rule(&self, journal: &SharedJournal) {
        let mut dropped = self.dropped.lock().await;
        let retired = journal.lock().retire();
        if let Some(retired) = retired {
            dropped.add(check(retired).await);
        }

        let excerpt = journal.lock().excerpt();
        let saves = dropped.describe_saved(&excerpt);
        let mut ruling = Ruling { saves, ..dropped.ruling.clone().unwrap_or_default() };
        drop(dropped);

        ruling.add(&check(excerpt).await);
        *self.latest.lock() = ruling;
    }
}

impl Dropped {
    fn add(&mut self, checked: Checked) {
        let ruling = self.ruling.get_or_insert_default();
        let before = ruling.verdict;
        ruling.add(&checked);

        let label = Conclusion::new(&checked.excerpt.history, &checked.findings).headline().label;
        if matches!(label, Label::Ok | Label::Void) {
            return;
        }
        if self.evidence.len() < EVIDENCE_MAX || ruling.verdict > before {
            self.evidence.push(checked.excerpt.history);
        } else {
            self.lacks_evidence = true;
        }
    }

    /// Says what a history has that is saved from the journal's `latest` reads. Returns `None` if it has all reads.
    fn describe_saved(&self, latest: &Excerpt) -> Option<String> {
        let earlier = match (self.evidence.is_empty(), self.lacks_evidence) {
            (true, _) => "",
            (false, false) => ", and the earlier minutes that decide the verdict",
            (false, true) => ", and only some of the earlier minutes that decide the verdict",
        };
        self.ruling.is_some().then(|| format!("the last {} s{earlier}", latest.span / SECOND))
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
