//! Detects a file's compression and syntax from its first bytes.

use std::io::{self, BufRead, Cursor, Read};

use flate2::read::MultiGzDecoder;
use quorate_types::input::text;

use super::{Malformed, ReadError, jepsen::Syntax};

/// Number of bytes that are examined.
const START_BYTES: u64 = 1 << 16;

const GZIP: &[u8] = b"\x1f\x8b";

/// Returns the syntax of a Jepsen history, or `None` for Quorate's own format. Also returns the input,
/// decompressed and as UTF-8 with LF at the ends of lines.
///
/// # Errors
/// Fails if the input cannot be read, or is another kind of file.
pub(super) fn recognize<'a>(input: impl Read + 'a) -> Result<(Option<Syntax>, impl BufRead + 'a), ReadError> {
    let (mut input, mut start) = (text::Reader::new(decompressed(input)?), Vec::new());
    input.by_ref().take(START_BYTES).read_to_end(&mut start)?;
    let syntax = syntax_of(&start).map_err(|what| Malformed::new(1, 1, what))?;
    Ok((syntax, io::BufReader::new(Cursor::new(start).chain(input))))
}

fn decompressed<'a>(mut input: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let mut magic = Vec::new();
    input.by_ref().take(GZIP.len() as u64).read_to_end(&mut magic)?;
    let is_gzip = magic == GZIP;
    let input = Cursor::new(magic).chain(input);
    Ok(if is_gzip { Box::new(Gzip(MultiGzDecoder::new(input))) } else { Box::new(input) })
}

/// A decoder whose errors name the archive as their cause.
struct Gzip<R>(MultiGzDecoder<R>);

impl<R: Read> Read for Gzip<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.0.read(into).map_err(|error| {
            io::Error::new(error.kind(), format!("the gzip archive is damaged or incomplete: {error}"))
        })
    }
}

fn syntax_of(start: &[u8]) -> Result<Option<Syntax>, String> {
    if let Some(found) = text::archive(start).or(binary(start)) {
        return Err(format!("expected UTF-8 text, found {found}"));
    }

    // Jepsen's rows can be JSON too, so only the names of the fields tell the two formats apart.
    let start = String::from_utf8_lossy(start);
    let has = |field: &str| start.contains(&format!("\"{field}\""));
    let is_own = || has("quorate_history") || has("outcome") && !has("type");

    // Comments may precede the first row, and say nothing about its syntax.
    let lines = start.lines().filter(|line| !is_blank_or_comment(line.as_bytes()) || is_tagged(line));
    let lines = lines.filter(|line| !line.trim_start().starts_with(';'));
    let first: Vec<u8> =
        lines.flat_map(str::bytes).filter(|byte| !byte.is_ascii_whitespace()).take(3).collect();

    match first[..] {
        [b'[', b'{', b'"'] if is_own() => Err(
            "expected JSON Lines, found a JSON array: put each element on its own line, with `jq -c '.[]'`"
                .into(),
        ),
        [b'{', b'"', ..] if is_own() => Ok(None),
        [b'[', b'{', b'"'] | [b'{', b'"', ..] => Ok(Some(Syntax::Json)),
        // A log line may begin with a time or a level in brackets.
        [b'[', next, ..] if next.is_ascii_alphanumeric() => Ok(Some(Syntax::Log)),
        [] | [b'{' | b'[' | b'(' | b'#' | b',', ..] => Ok(Some(Syntax::Edn)),
        _ => Ok(Some(Syntax::Log)),
    }
}

/// Describes a binary file that may contain a history.
fn binary(start: &[u8]) -> Option<&'static str> {
    if start.starts_with(b"JEPSEN") {
        return Some("Jepsen's binary format: use history.edn from the same run");
    }
    (start.get(256..262) == Some(b"\0ustar")).then_some("a tar archive: unpack it first")
}

/// Whether a line begins with an EDN record or a discarded form, although it looks like a comment.
fn is_tagged(line: &str) -> bool {
    let Some(rest) = line.trim_start().strip_prefix('#') else { return false };
    rest.starts_with('_') || rest.split_once('{').is_some_and(|(tag, _)| !tag.trim_end().contains(' '))
}

/// Whether a line of JSON Lines or of a text log is to be skipped.
pub(super) fn is_blank_or_comment(line: &[u8]) -> bool {
    matches!(line.trim_ascii_start(), [] | [b'#', ..] | [b'/', b'/', ..])
}
