//! Keeps stored text from controlling the terminal that shows it.

use std::fmt::Write;

/// Whether a terminal may act on a character, reorder the text around it, or hide it. Joiners do not count, because
/// emoji and several scripts need them.
pub fn is_control(c: char) -> bool {
    let sets_direction =
        matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{206f}');
    let is_invisible =
        matches!(c, '\u{200b}' | '\u{2060}'..='\u{2064}' | '\u{feff}' | '\u{fff9}'..='\u{fffb}');
    c.is_control() || sets_direction || is_invisible || matches!(c, '\u{2028}' | '\u{2029}')
}

/// Escapes control characters and invalid UTF-8, as `\x1b`. Tabs and line ends stay.
pub fn escape(bytes: &[u8]) -> String {
    let mut escaped = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for (at, c) in chunk.valid().char_indices() {
            let rest = &chunk.valid().as_bytes()[at..];
            if is_control(c) && !matches!(rest, [b'\t' | b'\n', ..] | [b'\r', b'\n', ..]) {
                let _ = write!(escaped, "{}", rest[..c.len_utf8()].escape_ascii());
            } else {
                escaped.push(c);
            }
        }
        let _ = write!(escaped, "{}", chunk.invalid().escape_ascii());
    }
    escaped
}

/// Escapes control characters, line ends included, so that a text can be quoted within one line.
pub fn escape_line(text: &str) -> String {
    text.chars().map(|c| if is_control(c) { c.escape_default().to_string() } else { c.into() }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_controls_a_terminal_is_escaped() {
        let plain = "häuser\t👩\u{200d}🔧 \\ \"\r\nשלום\n";
        assert_eq!(escape(plain.as_bytes()), plain);
        assert_eq!(escape("\x1b[2J\r\u{9b}\u{202e}".as_bytes()), r"\x1b[2J\r\xc2\x9b\xe2\x80\xae");
        assert_eq!(escape(b"a\x9b\xffb"), r"a\x9b\xffb");
    }

    #[test]
    fn a_quoted_text_can_neither_end_its_line_nor_reverse_it() {
        assert_eq!(escape_line("ä\n\x1b[2J\u{202e}"), r"ä\n\u{1b}[2J\u{202e}");
    }
}
