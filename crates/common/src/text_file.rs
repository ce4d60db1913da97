//! Text as editors and shells save it: UTF-8, or UTF-16 with a byte order mark, and with LF, CRLF or CR at the ends of
//! lines.
//!
//! The values of keys are bytes, and never pass through here.

use std::{borrow::Cow, path::Path};

use encoding_rs::UTF_8;
use quorate_types::{
    Secret,
    input::text::{archive, read_bytes},
};

/// Reads a text file.
///
/// # Errors
/// Fails with the cause and the remedy. The caller adds the name of the file.
pub fn read(path: &Path) -> Result<String, String> {
    decode(&read_bytes(path)?)
}

/// Decodes a text, and ends its lines with LF.
///
/// # Errors
/// Fails with the cause and the remedy if `bytes` is not text in one of the encodings.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let text = decode_keeping_line_ends(bytes)?;

    // Other encodings can pass for UTF-8, and a password would then be misread silently.
    if text.contains('\0') {
        return Err("it contains zero bytes, so it is not UTF-8 text: save it as UTF-8".to_owned());
    }
    Ok(if text.contains('\r') { text.replace("\r\n", "\n").replace('\r', "\n") } else { text.into_owned() })
}

/// Decodes a text in a format in which a CR can be data.
///
/// # Errors
/// The same as for [`decode`].
pub fn decode_keeping_line_ends(bytes: &[u8]) -> Result<Cow<'_, str>, String> {
    if let Some(archive) = archive(bytes) {
        return Err(format!("expected text, found {archive}"));
    }

    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    if is_malformed {
        let line =
            text.chars().take_while(|c| *c != char::REPLACEMENT_CHARACTER).filter(|c| *c == '\n').count() + 1;
        let name = encoding.name();
        return Err(format!(
            "line {line} is not {name} text: check that this is the right file, and save it as UTF-8"
        ));
    }
    Ok(text)
}

/// Removes the blank lines around a secret. Spaces may be part of it.
///
/// # Errors
/// Fails unless exactly one line is left. The message never has the text.
pub fn single_line(text: &str) -> Result<Secret, String> {
    let mut lines = text.lines().filter(|line| !line.trim().is_empty());
    match (lines.next(), lines.next()) {
        (None, _) => Err("it is empty".into()),
        (Some(line), None) => Ok(line.into()),
        (Some(_), Some(_)) => Err("it has several lines: leave only the secret itself".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_the_same_however_it_was_saved() {
        let meant = "ab\u{1f600}c\n\nd\n";
        for line_end in ["\n", "\r\n", "\r"] {
            let text = meant.replace('\n', line_end);
            let marked = format!("\u{feff}{text}");
            let little_endian = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big_endian = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();

            for saved in [text.into_bytes(), marked.into_bytes(), little_endian, big_endian] {
                assert_eq!(decode(&saved).as_deref(), Ok(meant));
            }
        }
    }

    #[test]
    fn a_secret_keeps_its_spaces_and_loses_what_an_editor_adds() {
        let read = |bytes: &[u8]| decode(bytes).and_then(|text| single_line(&text));
        for saved in
            [&b" a b"[..], b" a b\n", b" a b\r\n \r\n", b"\xef\xbb\xbf a b\n", b"\xff\xfe \0a\0 \0b\0"]
        {
            assert_eq!(read(saved), Ok(" a b".into()), "{}", saved.escape_ascii());
        }
        assert_eq!(read(b"\n"), Err("it is empty".into()));
        assert!(read(b"user\nsesame\n").is_err_and(|why| why.contains("several") && !why.contains("sesame")));
    }

    #[test]
    fn what_is_not_text_is_named() {
        for (bytes, cause) in [
            (&b"\x1f\x8b\x08"[..], "gzip"),
            (b"a\n\xe9", "line 2 is not UTF-8"),
            (b"\xff\xfea", "line 1 is not UTF-16"),
            (b"\xff\xfe\n\0\0\xd8a\0", "line 2 is not UTF-16"),
            (b"a\0b\0", "zero bytes"),
            (b"\xff\xfe\0\0a\0\0\0", "zero bytes"),
        ] {
            assert!(decode(bytes).unwrap_err().contains(cause), "{cause}");
        }
    }
}
