//! What a sick member reports about itself.

use std::{fmt, time::Duration};

/// Why a member is sick: it is stuck, or much slower than a majority of the voters.
///
/// A sick member hands over leadership, is not ready, and sends reads to the other members. It is healthy again
/// as soon as it keeps up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Sickness {
    /// What is slow.
    pub cause: SicknessCause,
    /// How long the slow part makes work wait.
    pub delay: Duration,
    /// Whether the slow part has stopped altogether.
    pub is_stuck: bool,
}

/// The part of a member that makes it [sick](Sickness).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SicknessCause {
    /// Syncs of the log.
    Disk,
    /// Applying entries to the state, usually because its files cannot be read or written.
    State,
    /// The process does not get to run when it wants to.
    Processor,
}

impl SicknessCause {
    /// All causes.
    pub const ALL: &[SicknessCause] = &[SicknessCause::Disk, SicknessCause::State, SicknessCause::Processor];

    /// The name in `status` and in the metrics.
    pub fn name(self) -> &'static str {
        match self {
            SicknessCause::Disk => "disk",
            SicknessCause::State => "state",
            SicknessCause::Processor => "processor",
        }
    }
}

impl Sickness {
    #[doc(hidden)]
    pub fn new(cause: SicknessCause, delay: Duration, is_stuck: bool) -> Sickness {
        Sickness { cause, delay, is_stuck }
    }
}

impl fmt::Display for Sickness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = self.delay.as_millis();
        match (self.cause, self.is_stuck) {
            (SicknessCause::Disk, true) => write!(f, "its disk hangs: a sync has not returned for {ms} ms"),
            (SicknessCause::Disk, false) => write!(f, "its disk is slow: a sync takes {ms} ms"),
            (SicknessCause::State, true) => write!(f, "its state hangs: nothing was applied for {ms} ms"),
            (SicknessCause::State, false) => write!(f, "its state is slow: applying entries takes {ms} ms"),
            (SicknessCause::Processor, _) => write!(f, "it is starved: it waits {ms} ms for a processor"),
        }
    }
}
