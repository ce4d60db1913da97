//! Asks for a password on the terminal, without showing what is typed.

use std::{
    fs::File,
    io::{self, IsTerminal, Read, Write},
};

use rustix::{
    process::{Signal, getpid, kill_process},
    termios::{LocalModes, OptionalActions, SpecialCodeIndex, tcgetattr, tcsetattr},
};

/// Returns the typed line.
///
/// # Errors
/// Fails if the command is not interactive, so that a script fails instead of waiting.
pub(super) fn ask(question: &str) -> io::Result<Vec<u8>> {
    if !io::stdin().is_terminal() && !io::stderr().is_terminal() {
        return Err(io::ErrorKind::NotConnected.into());
    }
    let mut terminal = File::options().read(true).write(true).open("/dev/tty")?;
    let usual = tcgetattr(&terminal)?;
    // Ctrl-C ends the line instead of the process, which would leave the terminal without its echo.
    let (mut silent, interrupt) = (usual.clone(), usual.special_codes[SpecialCodeIndex::VINTR]);
    silent.local_modes.remove(LocalModes::ECHO | LocalModes::ISIG);
    silent.local_modes.insert(LocalModes::ICANON);
    silent.special_codes[SpecialCodeIndex::VEOL] = interrupt;
    tcsetattr(&terminal, OptionalActions::Now, &silent)?;
    let line = read_answer(&mut terminal, question);
    tcsetattr(&terminal, OptionalActions::Now, &usual)?;
    writeln!(terminal)?;
    let line = line?;
    if line.last() == Some(&interrupt) {
        kill_process(getpid(), Signal::INT)?;
        return Err(io::ErrorKind::Interrupted.into());
    }
    Ok(line)
}

fn read_answer(terminal: &mut File, question: &str) -> io::Result<Vec<u8>> {
    terminal.write_all(question.as_bytes())?;
    // A terminal returns one whole line per read.
    let mut line = vec![0; super::LINE_BYTES_MAX];
    let length = terminal.read(&mut line)?;
    line.truncate(length);
    Ok(line)
}
