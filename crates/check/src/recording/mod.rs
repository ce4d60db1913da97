//! A history from a file, together with what its rows mean.

mod doubts;
mod initial;

use std::collections::BTreeSet;

use crate::{
    Findings, History, Options, Verdict,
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

/// What a file says about time.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Timing {
    Clock,
    /// Only the order of calls and completions is known.
    RowOrder,
    /// The file has no calls, so all operations count as concurrent.
    CompletionsOnly,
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
        let mut findings = match self.accumulator {
            None => crate::check(&self.history, options),
            Some(Accumulator::Counter) => self.check_with(counter::judge, "the keys are counters", options),
            Some(Accumulator::String) => self.check_with(string::judge, "the keys are strings", options),
        };
        let verdict = findings.verdict();
        let tier = findings.tier(wellformed::TIER);
        if verdict == Verdict::Ok && doubts::shows_no_write(&self.history) {
            tier.verdict = Verdict::Void;
            tier.add_note("no write succeeded, so no read could go wrong");
        }
        self.caveats.add_to(tier, verdict);
        match self.timing {
            Timing::RowOrder if verdict == Verdict::Violated => {
                tier.add_note("the rows have no :time, so each counts as 1 ms");
            }
            Timing::CompletionsOnly => {
                tier.undecided("the file has no :invoke rows, so the order in real time was not checked");
            }
            _ => {}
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
            findings.violations.iter_mut().for_each(|violation| violation.why += &hint);
        }
        findings
    }

    fn check_with(&self, judge: accumulate::Judge, note: &str, options: &Options) -> Findings {
        let (history, mut findings) = (&self.history, Findings::default());
        crate::timed(&mut findings, wellformed::TIER, |findings| wellformed::check_rows(history, findings));
        crate::timed(&mut findings, linear::TIER, |findings| {
            accumulate::check(history, judge, options, findings)
        });
        findings.tier(linear::TIER).add_note(note);
        findings
    }
}
