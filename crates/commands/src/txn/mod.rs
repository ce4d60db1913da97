//! Parses the transactions of `quorate txn`: a small language for people (`text`), JSON for
//! programs (`json`).

pub mod json;
mod lexer;
pub mod text;

use quorate_types::{Txn, input};

use crate::{note, text_file};

/// Reads a transaction, however it was saved. JSON is recognized even without `is_json`.
///
/// # Errors
/// Fails if the transaction is malformed, or empty. An empty one usually means that its generator has failed.
pub fn read(bytes: &[u8], is_json: bool) -> Result<Txn, String> {
    let text = text_file::decode_keeping_line_ends(bytes).map_err(|why| format!("transaction: {why}"))?;
    let is_object = text.trim_start().starts_with('{');
    if is_object {
        let text = text.replace("\r\n", "\n").replace('\r', "\n");
        return json::parse(&text).map_err(|error| explain(&error, &text));
    }
    match text::parse(&text) {
        Ok(txn) if txn == Txn::default() => {
            Err("the transaction is empty: give at least one statement".to_owned())
        }
        Ok(_) if is_json => Err("the transaction is not JSON: leave out --json".to_owned()),
        Err(_) if is_json => json::parse(&text).map_err(|error| explain(&error, &text)),
        Ok(txn) => {
            if let Some(word) = lexer::wrongly_quoted(&text) {
                note(format_args!(
                    "the quotes of {word} are taken as data: only \"straight double quotes\" enclose text"
                ));
            }
            Ok(txn)
        }
        Err(error) => Err(explain(&error, &text)),
    }
}

/// Adds the likely cause to a syntax error.
fn explain(error: &ParseError, text: &str) -> String {
    let line = lines(text).nth(error.line - 1).unwrap_or_default();
    match input::text::lookalike(line) {
        Some(hint) => format!("{error}; {hint}"),
        None if line.trim_start().starts_with(['/', '`']) => {
            format!("{error}; remove this line: JSON has no comments, and other comments begin with #")
        }
        None if error.lacks_keyword => {
            format!("{error}; unlike in etcdctl, write `if value(a) = 1; then put a 2`")
        }
        None => error.to_string(),
    }
}

/// Splits a text at LF, CRLF and CR.
fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.split("\r\n").flat_map(|part| part.split(['\n', '\r']))
}

/// A syntax error in a transaction, with its position. Lines and columns start at 1; columns count
/// characters.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("transaction, line {line}, column {column}: {why}")]
pub struct ParseError {
    /// The line.
    pub line: usize,
    /// The column.
    pub column: usize,
    /// What is wrong.
    pub why: String,
    /// Whether a statement does not begin with `if`, `then` or `else`.
    lacks_keyword: bool,
}

impl ParseError {
    /// Creates an error at an offset in the transaction's text.
    fn new(text: &str, offset: usize, why: impl Into<String>) -> ParseError {
        let (index, line) = lines(&text[..offset]).enumerate().last().unwrap_or_default();
        ParseError {
            line: index + 1,
            column: line.chars().count() + 1,
            why: why.into(),
            lacks_keyword: false,
        }
    }
}

#[cfg(test)]
mod tests;
