//! History file formats: Quorate's JSON lines ([`jsonl`]) and Jepsen's rows ([`jepsen`]).
//!
//! Files are read in one pass. Equal strings share memory, so a million operations take a few
//! hundred megabytes. Errors name the line, the column, and what was expected. A history that
//! contradicts itself, for example with a process that runs two operations at once, is an error
//! too.

mod edn;
pub mod jepsen;
pub mod jsonl;
mod line_ends;
mod order;
mod start;
mod text;

use std::{
    fmt,
    io::{self, BufRead},
};

use self::jepsen::Syntax;
use crate::{
    History, Model, Recording,
    history::FINAL_READS,
    recording::{Caveats, Timing},
};

/// File format of a history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
pub enum Format {
    /// Quorate's JSON Lines format, which preserves everything that the recorder captures.
    #[default]
    Jsonl,
    /// Jepsen's EDN.
    Edn,
}

/// Maximum size of a JSON line or an EDN form, in bytes. The limit prevents malformed input from
/// exhausting memory.
pub const ROW_BYTES_MAX: usize = 16 << 20;

/// What the user says about a file.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Hints {
    /// The format. `None` detects it from the first bytes. Jepsen's JSON is detected in any case.
    pub format: Option<Format>,
    /// The data model, for rows that could belong to several.
    pub model: Option<Model>,
    /// Unknown fields of Jepsen's rows that do not change what the rows mean.
    pub ignored_fields: Vec<String>,
}

impl Hints {
    fn ignores(&self, field: &str) -> bool {
        self.ignored_fields.iter().any(|ignored| ignored.trim_start_matches(':') == field)
    }
}

/// Reads a history of any supported form and model. It may be compressed with gzip.
///
/// # Errors
/// Fails if the input cannot be read, or is not a valid history.
pub fn load(input: impl BufRead, hints: &Hints) -> Result<Recording, ReadError> {
    let (syntax, input) = start::recognize(input)?;
    match (hints.format, syntax) {
        (None, Some(syntax)) | (_, Some(syntax @ Syntax::Json)) => jepsen::load(input, syntax, hints),
        (Some(Format::Edn), _) => jepsen::load(input, syntax.unwrap_or(Syntax::Edn), hints),
        _ => {
            let history = jsonl::read(input)?;
            let caveats = Caveats { is_cut_off: is_cut_off(&history), ..Caveats::default() };
            Ok(Recording { history, accumulator: None, model: None, timing: Timing::Clock, caveats })
        }
    }
}

/// Whether this is a run of `torture` that lacks its end: the members' states, or the final reads.
fn is_cut_off(history: &History) -> bool {
    let parts = || history.operations.iter().map(|operation| operation.part.as_deref());
    let has_end = !history.finals.is_empty() || parts().any(|part| part == Some(FINAL_READS));

    // Another store has no known members, and its locks leave no key to read.
    let has_only_locks = !history.operations.is_empty() && parts().all(|part| part == Some("lock"));
    let needs_end = history.about.nodes.is_some() || !has_only_locks;

    history.about.title.starts_with("torture") && needs_end && !has_end
}

/// Reads a history of the store's own operations. If `format` is `None`, it is detected from the first bytes.
///
/// # Errors
/// Fails if the input cannot be read, is not a valid history, or needs [`load`].
pub fn read(input: impl BufRead, format: impl Into<Option<Format>>) -> Result<History, ReadError> {
    plain(load(input, &Hints { format: format.into(), ..Hints::default() })?)
}

fn plain(recording: Recording) -> Result<History, ReadError> {
    recording.into_history().map_err(|what| Malformed::new(1, 1, what).into())
}

/// An error from reading a history.
#[derive(Debug)]
pub enum ReadError {
    /// Reading the input failed.
    Io(io::Error),
    /// The input is not a valid history.
    Malformed(Malformed),
}

/// An error in a history file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Malformed {
    /// Line number, starting at 1.
    pub line: usize,
    /// Column in bytes, starting at 1.
    pub column: usize,
    /// What was expected, and what was found.
    pub what: String,
}

impl Malformed {
    fn new(line: usize, column: usize, what: impl Into<String>) -> Malformed {
        Malformed { line, column, what: what.into() }
    }
}

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}, column {}: {}", self.line, self.column, self.what)
    }
}

impl fmt::Display for ReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ReadError::Io(error) => write!(f, "cannot read the history: {error}"),
            ReadError::Malformed(malformed) => malformed.fmt(f),
        }
    }
}

impl std::error::Error for ReadError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            ReadError::Io(error) => Some(error),
            ReadError::Malformed(_) => None,
        }
    }
}

impl From<io::Error> for ReadError {
    fn from(error: io::Error) -> ReadError {
        ReadError::Io(error)
    }
}

impl From<Malformed> for ReadError {
    fn from(malformed: Malformed) -> ReadError {
        ReadError::Malformed(malformed)
    }
}

#[cfg(test)]
mod tests;
