//! A history from a file, together with what its rows mean.

mod initial;

use crate::{
    Findings, History, Options, Verdict,
    linear::{
        self,
        accumulate::{self, counter, string},
    },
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

    /// Checks the history. If initial values are the likely cause of the violations, their explanations say so.
    pub fn check(&self, options: &Options) -> Findings {
        let mut findings = match self.accumulator {
            None => crate::check(&self.history, options),
            Some(Accumulator::Counter) => self.check_with(counter::judge, "the keys are counters", options),
            Some(Accumulator::String) => self.check_with(string::judge, "the keys are strings", options),
        };
        let verdict = findings.verdict();
        let tier = findings.tier(wellformed::TIER);
        match self.timing {
            Timing::RowOrder if verdict == Verdict::Violated => {
                tier.add_note("the rows have no :time, so each counts as 1 ms");
            }
            Timing::CompletionsOnly => {
                tier.undecided("the file has no :invoke rows, so the order in real time was not checked");
            }
            _ => {}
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
