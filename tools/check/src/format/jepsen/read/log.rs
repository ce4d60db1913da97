//! Jepsen's text log: a line `PROCESS TYPE F VALUE [ERROR]` for each row.
//!
//! In `history.txt`, the rows are all there is. In `jepsen.log`, each follows a logger's prefix, and other
//! messages lie between them.

use std::io::{BufRead, Read};

use super::row::TYPES;
use crate::format::{
    Malformed, ROW_BYTES_MAX, ReadError,
    edn::{Edn, Node, Reader},
    start::is_blank_or_comment,
};
use crate::recording::Caveats;

const EXPECTED: &str = "a row of Jepsen's text log, such as `0 :invoke :write 3`";

/// Messages with which Jepsen begins a test.
const TEST_STARTS: [&str; 2] = ["Running test", "Relative time begins now"];

/// Passes on each row as a map.
pub(super) fn rows(
    mut input: impl BufRead,
    mut add: impl FnMut(Node) -> Result<(), Malformed>,
) -> Result<Caveats, ReadError> {
    let mut log = Log::default();
    let mut line = Vec::new();
    let mut ends_in_a_row = false;

    for number in 1.. {
        line.clear();
        match input.by_ref().take(ROW_BYTES_MAX as u64 + 1).read_until(b'\n', &mut line)? {
            0 => break,
            1..=ROW_BYTES_MAX => {
                let row = log.line(line.trim_ascii_end(), number)?;
                ends_in_a_row = row.is_some() && !line.ends_with(b"\n");
                if let Some(row) = row {
                    add(row)?;
                }
            }
            _ => {
                let what = format!("expected a line of at most {ROW_BYTES_MAX} bytes");
                return Err(Malformed::new(number, ROW_BYTES_MAX, what).into());
            }
        }
    }

    // Any text can pass for a logger's messages, so a file without a single row is not a log.
    if log.has_prefixes.is_none() {
        return Err(Malformed::new(1, 1, format!("expected JSON, EDN, or {EXPECTED}")).into());
    }

    let is_cut_off = log.is_running && !log.in_analysis;
    Ok(Caveats { is_cut_off, ends_in_a_row, ..Caveats::default() })
}

#[derive(Default)]
struct Log {
    /// Whether the first row followed a logger's prefix.
    has_prefixes: Option<bool>,
    /// Whether the last row ended with an error, which may continue on the following lines.
    in_error: bool,
    /// Whether the analysis has begun. It quotes rows without a prefix.
    in_analysis: bool,
    /// Whether the log has announced a test, but not its end.
    is_running: bool,
}

impl Log {
    fn line(&mut self, line: &[u8], number: usize) -> Result<Option<Node>, ReadError> {
        if is_blank_or_comment(line) || line.starts_with(b";") {
            return Ok(None);
        }
        let Some(start) = row_start(line) else {
            self.message(&String::from_utf8_lossy(line)).map_err(|what| Malformed::new(number, 1, what))?;
            return Ok(None);
        };

        // The analysis quotes rows without their prefix. Reading them would count their operations twice.
        let has_prefix = !line[..start].trim_ascii().is_empty();
        if *self.has_prefixes.get_or_insert(has_prefix) && !has_prefix && self.in_analysis {
            return Ok(None);
        }

        let row = row(&line[start..], Node { line: number, column: start + 1, edn: Edn::Nil })?;
        self.in_error = row.get("error").is_some();
        Ok(Some(row))
    }

    /// Skips a line that is not a row, unless that could change the verdict.
    fn message(&mut self, text: &str) -> Result<(), String> {
        let is_start = TEST_STARTS.iter().any(|start| text.contains(start));
        self.is_running = (self.is_running || is_start) && !text.contains("Run complete");
        if self.has_prefixes.is_some() && is_start {
            return Err("a second test begins here: check the log of each test by itself".into());
        }

        self.in_analysis |=
            self.has_prefixes.is_some() && (text.contains("Analyzing") || text.contains("Analysis"));

        // A log without prefixes has no other messages, except for the rest of an error.
        let is_damaged_row =
            !self.in_analysis && TYPES.iter().any(|kind| text.contains(&format!(":{kind}\t")));
        if (self.has_prefixes != Some(false) || self.in_error) && !is_damaged_row {
            Ok(())
        } else {
            Err(format!("expected {EXPECTED}"))
        }
    }
}

/// Returns where the row begins: at a process and a keyword, first in the line or after a logger's name.
fn row_start(line: &[u8]) -> Option<usize> {
    let mut rest = line.trim_ascii_start();
    let mut may_begin = true;

    while let Some(end) = rest.iter().position(u8::is_ascii_whitespace) {
        let (word, after) = (&rest[..end], rest[end..].trim_ascii_start());
        let is_process =
            word.iter().all(u8::is_ascii_digit) || word == b":nemesis" && after.starts_with(b":in");
        if may_begin && is_process && after.starts_with(b":") {
            return Some(line.len() - rest.len());
        }

        may_begin = word == b"-" || word.starts_with(b"jepsen.");
        rest = after;
    }
    None
}

/// Parses a row that begins at the position of `start`.
fn row(text: &[u8], start: Node) -> Result<Node, ReadError> {
    let mut reader = Reader::at(text, &start);
    let mut next = |name: &str| match reader.form()? {
        Some(node) => Ok(node),
        None => Err(reader.error(format!("expected the {name} of the row, found the end of the line"))),
    };
    let process = next("process")?;
    let kind = next("type")?;
    let f = next("function")?;

    // The value of an `:info` has no effect on the verdict, and may be any printed Java object.
    let value = match next("value") {
        Err(_) if kind.word() == Some("info") => start.clone(),
        value => value?,
    };
    if is_abridged(&value) && kind.word() != Some("info") {
        return Err(value.error("the log abridges this value: use history.edn from the same run").into());
    }

    // The rest of the line is the error. After a call or a success, it may instead be the rest of a misread value.
    let error = String::from_utf8_lossy(reader.rest().trim_ascii()).into_owned();
    let is_separate = reader.rest().starts_with(b"\t") || error.starts_with(':');
    if !error.is_empty() && (kind.word() == Some("invoke") || kind.word() == Some("ok") && !is_separate) {
        return Err(reader.error("expected the end of the line after the value"));
    }

    let error = (!error.is_empty()).then(|| ("error", start.with(Edn::Text(error))));
    let fields = [("process", process), ("type", kind), ("f", f), ("value", value)].into_iter().chain(error);
    let pairs = fields.map(|(name, node)| (node.with(Edn::Keyword(name.into())), node)).collect();
    Ok(start.with(Edn::Map(pairs)))
}

/// Returns whether Clojure's printer has replaced the end of a collection with `...`.
fn is_abridged(value: &Node) -> bool {
    match &value.edn {
        Edn::Symbol(name) => name == "...",
        Edn::Seq(elements) => elements.iter().any(is_abridged),
        _ => false,
    }
}
