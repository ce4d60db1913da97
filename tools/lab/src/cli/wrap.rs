//! Breaks lines of prose between words. A terminal would break them in mid-word.

use std::io::{self, Write};

use quorate_commands::output;

/// Passes on what `write` prints, fitted to standard output if that is a terminal. A pipe gets each line whole.
pub fn print(out: &mut dyn Write, write: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> io::Result<()> {
    let Some(width) = output::width().map(usize::from) else { return write(out) };
    let mut text = Vec::new();
    write(&mut text)?;
    String::from_utf8_lossy(&text).lines().try_for_each(|line| writeln!(out, "{}", wrapped(line, width)))
}

/// Continuation lines are indented by two more spaces than the first. A word that is too long stays whole.
fn wrapped(line: &str, width: usize) -> String {
    let indent = line.len() - line.trim_start_matches(' ').len() + 2;
    let mut text = String::new();
    let mut column = 0;

    for word in line.split_inclusive(' ') {
        if column > indent && column + word.trim_end().chars().count() > width {
            text.truncate(text.trim_end().len());
            text += &format!("\n{:indent$}", "");
            column = indent;
        }

        text += word;
        column += word.chars().count();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::wrapped;

    #[test]
    fn a_line_breaks_only_between_words() {
        assert_eq!(wrapped("a  table   row", 14), "a  table   row");
        assert_eq!(
            wrapped("  not checked: a/very/long/path here", 14),
            "  not checked:\n    a/very/long/path\n    here"
        );
    }
}
