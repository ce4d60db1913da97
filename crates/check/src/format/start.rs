//! Detects a file's format from its first bytes.

use std::io::{BufRead, Read};

use quorate_types::input::text;

use super::{Format, Malformed, ReadError};

/// Number of bytes that are examined.
const START_BYTES: u64 = 1 << 12;

/// Returns the format of the input, and the input as UTF-8 with LF at the ends of lines.
///
/// # Errors
/// Fails if the input cannot be read, or is another kind of file.
pub(super) fn recognize(input: impl BufRead) -> Result<(Format, impl BufRead), ReadError> {
    let (mut input, mut start) = (text::Reader::new(input), Vec::new());
    input.by_ref().take(START_BYTES).read_to_end(&mut start)?;
    let format = format_of(&start).map_err(|what| Malformed::new(1, 1, what))?;
    Ok((format, std::io::Cursor::new(start).chain(input)))
}

/// Detects the format of a text from its start. A JSON Lines file begins with an object whose keys are strings.
fn format_of(start: &[u8]) -> Result<Format, String> {
    let binary =
        start.starts_with(b"JEPSEN").then_some("Jepsen's binary format: use history.edn from the same run");
    if let Some(found) = text::archive(start).or(binary) {
        return Err(format!("expected UTF-8 text, found {found}"));
    }
    let lines = start.split(|byte| *byte == b'\n').skip_while(|line| is_blank_or_comment(line));
    let first: Vec<u8> =
        lines.flatten().copied().filter(|byte| !byte.is_ascii_whitespace()).take(3).collect();
    match first[..] {
        [b'[', b'{', b'"'] => Err(
            "expected JSON Lines, found a JSON array: put each element on its own line, with `jq -c '.[]'`"
                .into(),
        ),
        [b'{', b'"', ..] => Ok(Format::Jsonl),
        _ => Ok(Format::Edn),
    }
}

/// Whether a line of JSON Lines is to be skipped.
pub(super) fn is_blank_or_comment(line: &[u8]) -> bool {
    matches!(line.trim_ascii_start(), [] | [b'#', ..] | [b'/', b'/', ..])
}
