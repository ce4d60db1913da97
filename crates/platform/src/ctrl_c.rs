//! Tells Ctrl-C from a SIGINT that a program has sent.

use std::io;

use signal_hook::{
    consts::SIGINT,
    iterator::{SignalsInfo, exfiltrator::WithRawSiginfo},
};

use crate::system::KEYBOARD_SIGNAL_CODE;

/// A listener for Ctrl-C. Once it is created, SIGINT no longer terminates the process.
#[derive(Debug)]
pub struct CtrlC(SignalsInfo<WithRawSiginfo>);

impl CtrlC {
    /// Starts to listen.
    pub fn listen() -> io::Result<CtrlC> {
        SignalsInfo::new([SIGINT]).map(CtrlC)
    }

    /// Whether the terminal has sent SIGINT since the last call. On macOS, every SIGINT counts.
    pub fn was_pressed(&mut self) -> bool {
        self.0.pending().any(|signal| KEYBOARD_SIGNAL_CODE.is_none_or(|code| signal.si_code == code))
    }
}
