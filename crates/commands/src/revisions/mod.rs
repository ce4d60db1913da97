//! Lists of revisions, such as `9..14,16,18..20`. The commands that write several revisions print such a list
//! (`written`), and `undo` accepts it.

#[cfg(test)]
mod tests;
mod written;

use std::{fmt, str::FromStr};

use quorate_types::{Revision, input::unquote};
use serde::{Serialize, Serializer};

pub(crate) use self::written::Written;

/// A set of revisions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Revisions {
    /// The first and the last revision of each run, in ascending order. There is a gap between any two runs.
    runs: Vec<(Revision, Revision)>,
}

impl Revisions {
    /// Returns the revisions `first..=last`.
    pub fn run(first: Revision, last: Revision) -> Revisions {
        Revisions { runs: vec![(first, last)] }
    }

    /// Merges runs that are in any order, and may overlap.
    fn from_runs(mut runs: Vec<(Revision, Revision)>) -> Revisions {
        runs.sort_unstable();

        let mut revisions = Revisions::default();
        for (first, last) in runs {
            revisions.push_run(first, last);
        }
        revisions
    }

    /// Adds a revision that is not below any other.
    pub fn push(&mut self, revision: Revision) {
        debug_assert!(self.last() <= revision, "revisions are added in ascending order");
        self.push_run(revision, revision);
    }

    fn push_run(&mut self, first: Revision, last: Revision) {
        match self.runs.last_mut() {
            Some((_, end)) if first <= end.saturating_add(1) => *end = last.max(*end),
            _ => self.runs.push((first, last)),
        }
    }

    pub fn union(&self, other: &Revisions) -> Revisions {
        Revisions::from_runs([&self.runs[..], &other.runs[..]].concat())
    }

    pub fn contains(&self, revision: Revision) -> bool {
        let index = self.runs.partition_point(|(_, last)| *last < revision);
        self.runs.get(index).is_some_and(|(first, _)| *first <= revision)
    }

    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Returns the lowest revision, or 0 if there is none.
    pub fn first(&self) -> Revision {
        self.runs.first().map_or(0, |(first, _)| *first)
    }

    /// Returns the highest revision, or 0 if there is none.
    pub fn last(&self) -> Revision {
        self.runs.last().map_or(0, |(_, last)| *last)
    }

    /// Formats the revisions as an argument of `undo`.
    pub fn list(&self) -> String {
        let run = |(first, last): &(Revision, Revision)| {
            if first == last { first.to_string() } else { format!("{first}..{last}") }
        };
        Vec::from_iter(self.runs.iter().map(run)).join(",")
    }
}

impl From<Revision> for Revisions {
    fn from(revision: Revision) -> Revisions {
        Revisions::run(revision, revision)
    }
}

/// Parses revisions and ranges that are separated by commas or white space. The result is never empty.
impl FromStr for Revisions {
    type Err = String;

    fn from_str(text: &str) -> Result<Revisions, String> {
        let text = unquote(text.trim());
        let items = text.split(|c: char| c == ',' || c.is_whitespace()).filter(|item| !item.is_empty());
        let runs: Vec<_> = items.map(parse_run).collect::<Result<_, _>>()?;
        if runs.is_empty() {
            return Err(EXPECTED.to_owned());
        }
        Ok(Revisions::from_runs(runs))
    }
}

const EXPECTED: &str = "expected a revision such as 57, a range such as 57..60, or a list such as 57..60,63: \
                        `quorate history` shows the revisions";

fn parse_run(text: &str) -> Result<(Revision, Revision), String> {
    let (first, last) = text.split_once("..").or_else(|| text.split_once('-')).unwrap_or((text, text));

    let revision = |text: &str| text.parse::<Revision>().ok().filter(|revision| *revision > 0);
    match (revision(first), revision(last)) {
        (Some(first), Some(last)) if first <= last => Ok((first, last)),
        (Some(first), Some(last)) => Err(format!("the lower revision comes first: write {last}..{first}")),
        _ => Err(EXPECTED.to_owned()),
    }
}

/// Formats the revisions for a sentence, as in `revision 9` or `revisions 9..14,16`.
impl fmt::Display for Revisions {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let noun = if self.first() == self.last() { "revision" } else { "revisions" };
        write!(out, "{noun} {}", self.list())
    }
}

/// In JSON, the list is a string that `undo` accepts, or `null` if it is empty.
impl Serialize for Revisions {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (!self.is_empty()).then(|| self.list()).serialize(serializer)
    }
}
