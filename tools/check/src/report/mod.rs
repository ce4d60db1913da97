//! The HTML report: a single self-contained file.
//!
//! Rust code computes all numbers, and the page's scripts only display them. The data is embedded
//! as JSON in which every `<` is escaped, so no value can close the element that contains it. The
//! scripts insert values only as text, never as markup.

mod chances;
mod column;
mod comparison;
mod data;
mod glossary;
mod lock_answers;
mod rows;
mod text;
mod timeline;
mod tradeoff;

#[cfg(test)]
mod tests;

use std::{
    fs::File,
    io::{self, BufWriter, Write},
    path::Path,
};

use quorate_types::json;

use super::{
    Findings, History, assumptions,
    history::{Operation, Outcome},
    recording::INITIAL,
};

/// The style sheet that the report shares with the console and the playground.
pub const THEME: &str = include_str!("theme.css");

const BODY: &str = include_str!("page.html");
/// The place in [`BODY`] of the picture of latency against staleness.
const PICTURE: &str = "<!-- picture -->";
/// The place in [`BODY`] of the status of each guarantee.
const CHANCES: &str = "<!-- chances -->";
const STYLE: &str = include_str!("style.css");
const SCRIPTS: [&str; 5] = [
    include_str!("base.js"),
    include_str!("tables.js"),
    include_str!("staleness.js"),
    include_str!("timeline.js"),
    include_str!("main.js"),
];

const HEAD: &str = "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
    <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
    <meta name=\"color-scheme\" content=\"light dark\">\n<title>Quorate report</title>\n<style>\n";

/// Describes an operation and its result in one line.
pub fn in_words(operation: &Operation) -> String {
    let (verb, subject) = (text::verb(&operation.action), text::subject(&operation.action));
    let outcome = match &operation.outcome {
        Outcome::Ok if operation.part.as_deref() == Some(INITIAL) => format!(" ({INITIAL})"),
        Outcome::Ok => String::new(),
        Outcome::Fail(why) => format!(" (not applied: {why})"),
        Outcome::Unknown(why) => format!(" (outcome unknown: {why})"),
    };
    let text = format!("{verb} {subject} {}", text::detail(operation));
    format!("{}{outcome}", text.trim_end())
}

/// Returns the question that a tier answers.
pub fn tier_meaning(name: &str) -> &'static str {
    glossary::tier(name)
}

/// Writes the report to a file.
pub fn save(history: &History, findings: &Findings, path: &Path) -> io::Result<()> {
    save_assuming(history, findings, &assumptions(history, findings), path)
}

/// Like [`save`], with the assumptions of a [`Recording`](crate::Recording).
pub fn save_assuming(
    history: &History,
    findings: &Findings,
    assumed: &[String],
    path: &Path,
) -> io::Result<()> {
    let mut file = BufWriter::new(File::create(path)?);
    write_page(&data::Page::new(history, findings, assumed), &mut file)?;
    file.flush()
}

/// Writes the report for a history and its findings.
pub fn write(history: &History, findings: &Findings, out: &mut impl Write) -> io::Result<()> {
    write_page(&data::Page::new(history, findings, &assumptions(history, findings)), out)
}

fn write_page(page: &data::Page<'_>, out: &mut impl Write) -> io::Result<()> {
    let body = BODY.replace(PICTURE, &tradeoff::figure(&page.comparison));
    let body = body.replace(CHANCES, &chances::section(page.coverage, page.verdict));
    write!(out, "{HEAD}{THEME}{STYLE}</style>\n</head>\n{body}")?;

    out.write_all(b"<script type=\"application/json\" id=\"data\">")?;
    json::write(Escaped(&mut *out), page)?;
    out.write_all(b"</script>\n")?;

    for script in SCRIPTS {
        write!(out, "<script>\n{script}</script>\n")?;
    }
    out.write_all(b"</body>\n</html>\n")
}

/// Escapes `<` in JSON, so that it can be embedded in an HTML element. In JSON, `<` occurs only in
/// strings.
struct Escaped<W>(W);

impl<W: Write> Write for Escaped<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        for (at, part) in bytes.split(|byte| *byte == b'<').enumerate() {
            if at > 0 {
                self.0.write_all(b"\\u003c")?;
            }
            self.0.write_all(part)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}
