//! Limits the lines that one client can cause without changing anything. A stranger could otherwise fill the disk,
//! or crowd out the lines that matter.

use std::{
    collections::HashMap,
    mem,
    net::IpAddr,
    time::{Duration, Instant},
};

/// The maximum number of such lines for one sender in a period. The rest are only counted.
pub(super) const LINES_PER_SENDER_MAX: u64 = 100;
const PERIOD: Duration = Duration::from_secs(10);

/// The maximum number of senders that are told apart in a period. Further ones count as one.
const SENDERS_MAX: usize = 256;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Sender {
    pub address: Option<IpAddr>,
    /// The user, if the sender has proved to be one.
    pub user: Option<String>,
    /// Calls about users and roles have their own count, so that refused reads cannot hide them.
    pub concerns_users: bool,
}

#[derive(Debug, Default)]
pub(super) struct Flood {
    began: Option<Instant>,
    lines: HashMap<Sender, u64>,
}

impl Flood {
    /// Counts a line, and returns whether it may be written.
    pub fn allows(&mut self, sender: Sender) -> bool {
        self.began.get_or_insert_with(Instant::now);
        let has_room = self.lines.len() < SENDERS_MAX || self.lines.contains_key(&sender);
        let lines = self.lines.entry(if has_room { sender } else { Sender::default() }).or_default();
        *lines += 1;
        *lines <= LINES_PER_SENDER_MAX
    }

    /// Whether the period is over.
    pub fn is_due(&self) -> bool {
        self.began.is_some_and(|began| began.elapsed() >= PERIOD)
    }

    /// Ends the period. Returns the senders whose lines were suppressed, each with their number.
    pub fn restart(&mut self) -> impl Iterator<Item = (Sender, u64)> + use<> {
        let over = mem::take(self).lines.into_iter().filter(|(_, lines)| *lines > LINES_PER_SENDER_MAX);
        over.map(|(sender, lines)| (sender, lines - LINES_PER_SENDER_MAX))
    }
}
