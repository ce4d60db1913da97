//! A history from a file, together with what its rows mean.

mod doubts;
mod initial;
mod timing;

use std::{collections::BTreeSet, time::Instant};

pub(crate) use self::timing::Timing;
use crate::{
    Findings, History, Isolation, Job, Options, Progress, Standard, Verdict, assumptions,
    linear::{
        self,
        accumulate::{self, counter, string},
    },
    verdict::Tier,
    wellformed,
};

/// The label of the writes that stand for initial values.
pub(crate) const INITIAL: &str = "initial value";

/// A history as [`format::load`](crate::format::load) reads it. It can describe more than the store's own
/// operations: counters, and strings that grow by appends.
#[derive(Clone, Debug)]
pub struct Recording {
    pub(crate) history: History,
    pub(crate) accumulator: Option<Accumulator>,
    /// What the keys hold, in the plural, if the rows leave that open.
    pub(crate) model: Option<&'static str>,
    pub(crate) timing: Timing,
    pub(crate) caveats: Caveats,
}

/// What the reader has noticed about a file.
#[derive(Clone, Debug, Default)]
pub(crate) struct Caveats {
    /// The unknown fields that were skipped.
    pub skipped_fields: BTreeSet<String>,
    /// Whether the file shows the start of a test, but not its end.
    pub is_cut_off: bool,
    /// Whether a text log lacks its last line break.
    pub ends_in_a_row: bool,
    /// The number of calls without a completion.
    pub open_calls: usize,
}

impl Caveats {
    fn add_to(&self, tier: &mut Tier, verdict: Verdict) {
        if self.is_cut_off {
            tier.undecided("the log is cut off before the end of its test");
        } else if self.open_calls > 0 {
            tier.add_note(format!("{} call(s) never ended, so the file may be cut off", self.open_calls));
        }
        if self.ends_in_a_row && verdict == Verdict::Violated {
            tier.add_note("the last row has no line break, so its value may be cut off");
        }
        if !self.skipped_fields.is_empty() {
            let names: Vec<_> =
                self.skipped_fields.iter().map(|name| format!(":{}", name.escape_debug())).collect();
            tier.add_note(format!("unknown fields were skipped: {}", names.join(", ")));
        }
    }
}

/// What the keys hold if `Step::Append` does not append to a list.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Accumulator {
    Counter,
    String,
}

impl From<History> for Recording {
    fn from(history: History) -> Recording {
        Recording {
            history,
            accumulator: None,
            model: None,
            timing: Timing::Clock,
            caveats: Caveats::default(),
        }
    }
}

impl Recording {
    /// Returns the history, to display it. Use [`Recording::check`] to check it.
    pub fn history(&self) -> &History {
        &self.history
    }

    /// Returns the history, to export it or to pass it to [`check`](crate::check).
    ///
    /// # Errors
    /// Fails for counters and strings, which a plain history would present as lists, and for a file without calls.
    pub fn into_history(self) -> Result<History, &'static str> {
        match self.accumulator {
            None if self.timing == Timing::CompletionsOnly => {
                Err("a history without :invoke rows can be checked, but not converted")
            }
            None => Ok(self.history),
            Some(_) => Err("a history of counters or appended strings can be checked, but not converted"),
        }
    }

    /// Checks the history. If the recording or initial values are the likely cause of a violation, its explanation says so.
    pub fn check(&self, options: &Options) -> Findings {
        self.check_with_progress(options, &Progress::default())
    }

    /// Checks the history like [`Recording::check`], and counts the operations that the searches have put in order.
    pub fn check_with_progress(&self, options: &Options, progress: &Progress) -> Findings {
        let job = Job { options: options.clone(), progress: progress.clone() };
        let mut findings = self.check_each_order(&job);

        // What is known about the recording can only weaken a pass. A violation stands.
        let verdict = findings.verdict();
        let is_unit_doubtful = timing::rests_on_doubtful_unit(&self.history, &findings);
        let tier = findings.tier(wellformed::TIER);
        if verdict == Verdict::Ok && doubts::shows_no_write(&self.history) {
            tier.verdict = Verdict::Void;
            tier.add_note("no write succeeded, so no read could go wrong");
        }
        self.caveats.add_to(tier, verdict);

        match self.timing {
            Timing::Clock if is_unit_doubtful => tier.undecided(
                "stale reads pass only if the times are nanoseconds, and they look like a coarser unit: convert them",
            ),
            Timing::CompletionsOnly if options.standard.is_strict() => {
                tier.undecided("the file has no :invoke rows, so the order in real time was not checked");
            }
            _ => {}
        }

        // No standard may be claimed beyond what the recording can show.
        if findings.verdict() == Verdict::Void {
            findings.isolation.leave_open(Standard::ReadCommitted);
        } else if self.timing == Timing::CompletionsOnly {
            findings.isolation.leave_open(Standard::StrictSerializability);
        }

        for violation in &mut findings.violations {
            if let Some(cause) = doubts::likely_cause(&self.history, violation) {
                violation.why += &format!(". {cause}");
            }
        }
        if verdict == Verdict::Violated
            && let Some(flags) = self.likely_initial()
        {
            let hint = format!(". If the store had initial values, check again with {flags}");
            for violation in &mut findings.violations {
                violation.why += &hint;
            }
        }
        findings
    }

    /// Returns what the findings of [`Recording::check`] rely on, as one phrase for each assumption.
    pub fn assumptions(&self, findings: &Findings) -> Vec<String> {
        let model = self.model.map(|model| format!("the rows describe {model}"));
        let time = self.timing.assumption().to_owned();
        model.into_iter().chain([time]).chain(assumptions::apart_from_time(&self.history, findings)).collect()
    }

    /// If the times contradict the order of the rows, either may be right. No tolerance can tell which, because the
    /// unit of the times is not certain. So the verdict is unknown if it depends on the choice.
    fn check_each_order(&self, job: &Job) -> Findings {
        let began = Instant::now();
        let mut by_rows = self.check_history(&self.history, job);
        let Timing::DisorderedRows(places) = &self.timing else { return by_rows };

        let reordered = timing::reordered(&self.history, places);
        let mut by_time = self.check_history(&reordered, &job.remaining(began));

        // Either order may be the true one, so a standard is met only if both meet it.
        by_rows.isolation.limit_to(&by_time.isolation);
        by_time.isolation.limit_to(&by_rows.isolation);

        let (mut findings, why) = match (by_rows.verdict(), by_time.verdict()) {
            (Verdict::Violated, Verdict::Ok) => {
                (by_time, "the order of the rows shows a violation, and :time none")
            }
            (Verdict::Ok, Verdict::Violated) => {
                (by_rows, ":time shows a violation, and the order of the rows none")
            }
            (Verdict::Ok, Verdict::Unknown) => (by_rows, "the check in the order of :time did not finish"),
            _ => return by_rows,
        };

        let remedy = "sort the rows by :time, or pass --ignore-field time if their order is right";
        findings.tier(wellformed::TIER).undecided(format!("{why}: {remedy}"));
        findings
    }

    fn check_history(&self, history: &History, job: &Job) -> Findings {
        let (judge, note): (accumulate::Judge, _) = match self.accumulator {
            None => return crate::run(history, job),
            Some(Accumulator::Counter) => (counter::judge, "the keys are counters"),
            Some(Accumulator::String) => (string::judge, "the keys are strings"),
        };

        // An update of a counter or a string is stored as a transaction, but is a single operation.
        let isolation = Isolation::without_transactions(job.options.standard);
        let mut findings = Findings { isolation, ..Findings::default() };

        crate::timed(&mut findings, wellformed::TIER, |findings| wellformed::check_rows(history, findings));
        crate::timed(&mut findings, linear::TIER, |findings| {
            accumulate::check(history, judge, job, findings)
        });

        findings.tier(linear::TIER).add_note(note);
        crate::coverage::keys::count(history, &mut findings);
        findings
    }
}
