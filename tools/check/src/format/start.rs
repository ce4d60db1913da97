//! Detects a file's compression and syntax from its first bytes.

use std::io::{self, BufRead, Cursor, Read};

use encoding_rs::{Encoding, UTF_8};
use flate2::read::MultiGzDecoder;
use quorate_types::input::text;

use super::{Malformed, ReadError, jepsen::Syntax, line_ends::LineEnds};

/// Number of bytes that are examined.
const START_BYTES: u64 = 1 << 16;

/// Number of bytes that identify a gzip archive or a byte order mark.
const MAGIC_BYTES: u64 = 3;

const GZIP: &[u8] = b"\x1f\x8b";

/// Returns the syntax of a Jepsen history, or `None` for Quorate's own format. Also returns the input,
/// decompressed and as UTF-8 with LF at the ends of lines.
///
/// # Errors
/// Fails if the input cannot be read, or is another kind of file.
pub(super) fn recognize<'a>(input: impl Read + 'a) -> Result<(Option<Syntax>, impl BufRead + 'a), ReadError> {
    let (mut input, mut start) = (LineEnds::new(decoded(decompressed(input)?)?), Vec::new());
    input.by_ref().take(START_BYTES).read_to_end(&mut start)?;
    let syntax = syntax_of(&start).map_err(|what| Malformed::new(1, 1, what))?;
    Ok((syntax, io::BufReader::new(Cursor::new(start).chain(input))))
}

fn decompressed<'a>(input: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let (magic, input) = peek(input)?;
    Ok(if magic.starts_with(GZIP) { Box::new(Gzip(MultiGzDecoder::new(input))) } else { Box::new(input) })
}

/// Decodes a file that an editor has saved with a byte order mark. A file that a program has written can be huge, so it is
/// streamed, and the parsers validate it.
fn decoded<'a>(input: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let (magic, mut input) = peek(input)?;
    if Encoding::for_bom(&magic).is_none() {
        return Ok(Box::new(input));
    }

    let mut bytes = Vec::new();
    input.read_to_end(&mut bytes)?;
    let (text, encoding, is_malformed) = UTF_8.decode(&bytes);
    if is_malformed {
        let why =
            format!("it begins as {} text, but does not continue so: save it as UTF-8", encoding.name());
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    }
    Ok(Box::new(Cursor::new(text.into_owned())))
}

/// Returns the first bytes, and a reader that begins with them.
fn peek<R: Read>(mut input: R) -> io::Result<(Vec<u8>, impl Read + use<R>)> {
    let mut magic = Vec::new();
    input.by_ref().take(MAGIC_BYTES).read_to_end(&mut magic)?;
    Ok((magic.clone(), Cursor::new(magic).chain(input)))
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
