//! The versions of the rules by which commands are applied.
//!
//! An entry must have the same effect on every member, and again when a later release replays it. So the rules
//! are part of the log format. The log says which ones are in force: each membership entry carries the format
//! of the entries after it. To change a rule or one of its constants, add a version here and a log format that
//! selects it. Never change what an existing version does.

/// A version of the rules. The number is that of the log format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rules {
    /// A command may do any amount of work, and a lease ends in one revision.
    V1,
    /// The work of a command is bounded, and a large lease ends in steps. The memory for stored responses is
    /// smaller, and a write whose response does not fit is rolled back.
    V2,
    /// The guards of a lease fail from the first step of its end, and a revocation counts the keys of all
    /// steps. The holder that a failed guard reports may be an etcd client. A write may delete and compare
    /// millions of keys, and a large answer is deferred instead of refused. There are users and roles.
    V3,
    /// Deleting a user ends its sessions and locks. Each user has room for stored responses. Removing a member
    /// discards the signing key, and disabling authentication voids the tokens of open streams too. A permission
    /// replaces the one for the same range, however that is spelled.
    #[default]
    V4,
}

impl Rules {
    /// Returns the rules of a log format, or `None` if the format is newer than this version.
    pub fn of_format(format: u32) -> Option<Rules> {
        match format {
            0 | 1 => Some(Rules::V1),
            2 => Some(Rules::V2),
            3 => Some(Rules::V3),
            4 => Some(Rules::V4),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests;
