//! Parses the transactions of `quorate txn`: a small language for people (`text`), JSON for
//! programs (`json`).

pub mod json;
mod lexer;
pub mod text;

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
}

impl ParseError {
    /// Creates an error at an offset in the transaction's text.
    fn new(text: &str, offset: usize, why: impl Into<String>) -> ParseError {
        let before = &text[..offset];
        let line_start = before.rfind('\n').map_or(0, |end| end + 1);
        let column = before[line_start..].chars().count() + 1;
        ParseError { line: before.matches('\n').count() + 1, column, why: why.into() }
    }
}

#[cfg(test)]
mod tests;
