//! The kinds of read that are compared.

use std::time::Duration;

use quorate_types::Level;

/// A level, and the role of the members that serve it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Read {
    /// The name of its row.
    pub(super) name: &'static str,
    pub(super) level: Level,
    /// Whether the leader serves it. Otherwise the followers do.
    pub(super) is_for_leader: bool,
}

impl Read {
    /// The reads that are compared by default.
    pub const MAIN: [Read; 4] = [
        Read::at_leader("linearizable", Level::Linearizable),
        Read::at_leader("leader lease", Level::Lease),
        Read::at_followers("follower", Level::Linearizable),
        Read::at_followers("eventual follower", Level::Eventual),
    ];

    /// One read for each remaining level. A `session` read gets its revision when it is sent.
    pub const OTHERS: [Read; 5] = [
        Read::at_leader("log", Level::Log),
        Read::at_leader("lease-or-index", Level::LeaseOrIndex),
        Read::at_leader("leader-local", Level::LeaderLocal),
        Read::at_followers("bounded follower", Level::Bounded { max_age: Duration::from_millis(500) }),
        Read::at_followers("session follower", Level::Session { min_revision: 0 }),
    ];

    const fn at_leader(name: &'static str, level: Level) -> Read {
        Read { name, level, is_for_leader: true }
    }

    const fn at_followers(name: &'static str, level: Level) -> Read {
        Read { name, level, is_for_leader: false }
    }
}

/// Says what a caller relies on when it reads at `level`, in few enough letters for a narrow table.
pub(super) fn assumption(level: Level) -> &'static str {
    match level {
        Level::Linearizable | Level::Log => "a quorum",
        Level::Lease | Level::LeaseOrIndex | Level::Bounded { .. } => "clock rates",
        Level::Session { .. } => "a revision",
        Level::LeaderLocal | Level::Eventual => "stale is ok",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_level_has_a_read() {
        let names: Vec<_> = Read::MAIN.iter().chain(&Read::OTHERS).map(|read| read.level.name()).collect();
        for level in Level::ALL {
            assert!(names.contains(&level.name()), "{level}");
        }
    }
}
