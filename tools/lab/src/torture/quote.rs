//! Quotes what the user's programs have printed.

use std::{
    fs::File,
    io::{Read, Seek, SeekFrom},
    path::Path,
};

/// How much of a program's text a message quotes.
const QUOTED_CHARS_MAX: usize = 200;

/// How much of a log is searched for its last line.
const TAIL_BYTES_MAX: u64 = 64 << 10;

/// Decodes output, without a byte order mark and the white space around it.
pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).trim_start_matches('\u{feff}').trim().to_owned()
}

/// Shortens a text, and escapes its control characters.
pub fn printable(text: &str) -> String {
    let mut chars = text.chars();
    let start: String = chars.by_ref().take(QUOTED_CHARS_MAX).collect();
    quorate_types::terminal::escape_line(&start) + chars.next().map_or("", |_| "…")
}

/// Returns a sentence to append to a message, with the last line of a log. It is empty if there is no such line.
pub fn last_words(log: &Path) -> String {
    let mut tail = Vec::new();
    let _ = File::open(log).and_then(|mut log| {
        log.seek(SeekFrom::Start(log.metadata()?.len().saturating_sub(TAIL_BYTES_MAX)))?;
        log.take(TAIL_BYTES_MAX).read_to_end(&mut tail)
    });
    text(&tail)
        .lines()
        .last()
        .map_or(String::new(), |line| format!(". Its log ends with `{}`", printable(line)))
}
