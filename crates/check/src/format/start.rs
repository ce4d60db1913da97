//! Detects a file's format from its first bytes.

use std::io::{BufRead, Read};

use super::{Format, Malformed, ReadError};

/// Number of bytes that are examined.
const START_BYTES: u64 = 1 << 12;

/// The byte order mark that some editors write at the start of a UTF-8 file.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// Magic numbers of files that are not UTF-8 text, each with a description and a remedy.
const MAGIC_NUMBERS: [(&[u8], &str, &str); 7] = [
    (b"\x1f\x8b", "a gzip archive", "decompress it first"),
    (b"\x28\xb5\x2f\xfd", "a zstd archive", "decompress it first"),
    (b"\xfd7zXZ", "an xz archive", "decompress it first"),
    (b"PK\x03\x04", "a zip archive", "unpack it first"),
    (b"\xff\xfe", "UTF-16 text", "convert it to UTF-8 first"),
    (b"\xfe\xff", "UTF-16 text", "convert it to UTF-8 first"),
    (b"JEPSEN", "Jepsen's binary format", "use history.edn from the same run"),
];

/// Returns the format of the input, and the input without its byte order mark.
///
/// # Errors
/// Fails if the input cannot be read or is not UTF-8 text.
pub(super) fn recognize(mut input: impl BufRead) -> Result<(Format, impl BufRead), ReadError> {
    let mut start = Vec::new();
    input.by_ref().take(START_BYTES).read_to_end(&mut start)?;
    if let Some((_, found, remedy)) = MAGIC_NUMBERS.iter().find(|(first, ..)| start.starts_with(first)) {
        let what = format!("expected UTF-8 text, found {found}: {remedy}");
        return Err(Malformed::new(1, 1, what).into());
    }
    if start.starts_with(BYTE_ORDER_MARK) {
        start.drain(..BYTE_ORDER_MARK.len());
    }
    let format = format_of(&start);
    Ok((format, std::io::Cursor::new(start).chain(input)))
}

/// Detects the format of `text`. A JSON Lines file begins with an object whose keys are strings.
fn format_of(text: &[u8]) -> Format {
    let object = text.trim_ascii_start().strip_prefix(b"{");
    match object.is_some_and(|object| object.trim_ascii_start().starts_with(b"\"")) {
        true => Format::Jsonl,
        false => Format::Edn,
    }
}
