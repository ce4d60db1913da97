//! Standard output, when a person reads it.

use std::io::{self, IsTerminal, Write};

use quorate_types::terminal::escape;

/// Whether a person reads standard output.
pub fn is_terminal() -> bool {
    io::stdout().is_terminal()
}

/// The number of columns, if standard output is a terminal.
pub fn width() -> Option<u16> {
    let columns = rustix::termios::tcgetwinsize(io::stdout()).ok()?.ws_col;
    Some(if columns == 0 { u16::MAX } else { columns })
}

/// Keeps stored text from controlling a terminal. A pipe or a file gets all bytes as they are.
///
/// Each write must consist of whole characters.
pub struct Escaping<'a> {
    out: &'a mut dyn Write,
    is_terminal: bool,
}

impl<'a> Escaping<'a> {
    /// Wraps standard output.
    pub fn on_terminal(out: &'a mut dyn Write) -> Self {
        Escaping { out, is_terminal: is_terminal() }
    }
}

impl Write for Escaping<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.is_terminal {
            true => self.out.write_all(escape(bytes).as_bytes()).map(|()| bytes.len()),
            false => self.out.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// Formats a text as a comment: one line for a pipe, and as many as needed for a terminal.
pub fn comment(text: &str) -> String {
    wrap_comment(text, width().map_or(usize::MAX, usize::from))
}

/// Breaks lines after commas, and between words only if a clause is longer than a line.
pub(super) fn wrap_comment(text: &str, width: usize) -> String {
    let fits = |line: &str, part: &str| line.chars().count() + part.trim_end().chars().count() <= width;
    let parts = text.split_inclusive(", ").flat_map(|clause| match fits("# ", clause) {
        true => vec![clause],
        false => clause.split_inclusive(' ').collect(),
    });
    let mut lines = Vec::<String>::new();
    for part in parts {
        match lines.last_mut() {
            Some(line) if fits(line, part) => line.push_str(part),
            _ => lines.push(format!("# {part}")),
        }
    }
    lines.iter().map(|line| line.trim_end()).collect::<Vec<_>>().join("\n")
}
