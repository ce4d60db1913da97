//! Quotes the words of commands that are printed for the user to run.

use quorate_types::terminal::is_control;

/// Quotes a word for a shell, if it needs quotes. Control characters and invalid UTF-8 are written as `$'\xff'`.
pub fn shell_word(word: &[u8]) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "/._-+:,@".contains(c);
    match str::from_utf8(word) {
        Ok(text) if !text.is_empty() && text.chars().all(is_plain) => text.to_owned(),
        Ok(text) if !text.contains(is_control) => format!("'{}'", text.replace('\'', r"'\''")),
        _ => format!("$'{}'", word.escape_ascii()),
    }
}
