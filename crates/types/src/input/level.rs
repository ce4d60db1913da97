//! The names of consistency levels, and tips for the words that other stores and textbooks use.
//!
//! A tip that leads to a level weaker than `linearizable` always says what that level gives up.

use std::time::Duration;

use crate::{Consistency, Level, Route};

/// The names that are accepted besides those of [`Level::name`]. Output never contains them.
pub const ALIASES: [(&str, Level); 1] = [("leader-lease", Level::Lease)];

/// Writes a level and its route as the user of an interface has to type them.
pub type Spelling = fn(Consistency) -> String;

/// Returns every accepted name with its level. `max_age` and `min_revision` are 0.
pub fn names() -> impl Iterator<Item = (&'static str, Level)> {
    Level::ALL.into_iter().map(|level| (level.name(), level)).chain(ALIASES)
}

/// Parses the name of a level. `max_age` and `min_revision` are 0.
///
/// # Errors
/// Returns a message with the [`tip`] for the name, or else with the names of all levels.
pub fn parse(name: &str, spell: Spelling) -> Result<Level, String> {
    named(name).ok_or_else(|| {
        let all = || format!("use {}", Level::ALL.map(Level::name).join(", "));
        format!("{name:?} is not a consistency level: {}", tip(name, spell).unwrap_or_else(all))
    })
}

fn named(name: &str) -> Option<Level> {
    names().find(|(known, _)| *known == name).map(|(_, level)| level)
}

/// The [`Spelling`] for an interface that has no syntax of its own.
pub fn in_words(read: Consistency) -> String {
    match read.route {
        Route::Any => read.level.to_string(),
        route => format!("{} with the route {route}", read.level),
    }
}

/// Returns how to get the kind of read that `word` stands for, if the word is known.
pub fn tip(word: &str, spell: Spelling) -> Option<String> {
    let word = word.trim().to_ascii_lowercase().replace(['_', ' '], "-");
    let word = word.strip_suffix("-read").or(word.strip_suffix("-reads")).unwrap_or(&word);
    let at = |level, route| offer(Consistency { level, route }, spell);
    let (current, eventual) = (at(Level::Linearizable, Route::Any), at(Level::Eventual, Route::Any));
    let bounded = at(Level::Bounded { max_age: Duration::ZERO }, Route::Any);

    Some(match word {
        "follower" | "followers" | "replica" | "secondary" | "standby" => format!(
            "for a follower read, use {}; or {}",
            at(Level::Linearizable, Route::Follower),
            at(Level::Eventual, Route::Follower)
        ),
        "leader" | "primary" | "master" => format!(
            "for a read at the leader, use {}; or {}",
            at(Level::Linearizable, Route::Leader),
            at(Level::Lease, Route::Any)
        ),
        "strong"
        | "strict"
        | "consistent"
        | "quorum"
        | "majority"
        | "read-index"
        | "readindex"
        | "latest"
        | "current"
        | "default"
        | "strict-serializable"
        | "linearisable"
        | "l" => format!("use {current}"),
        "stale" | "weak" | "none" | "local" | "any" | "nearest" | "relaxed" | "eventually-consistent" => {
            format!("use {eventual}; or {bounded}")
        }
        // In databases this word promises much more than in etcd.
        "serializable" | "s" => {
            format!("etcd's serializable reads are called eventual here: use {eventual}; or {current}")
        }
        "bounded-staleness" | "max-staleness" => format!("use {bounded}"),
        "causal" | "sequential" | "monotonic" | "read-your-writes" => {
            format!("use {}", at(Level::Session { min_revision: 0 }, Route::Any))
        }
        "lease-based" | "leased" | "leaderlease" | "leader-leases" => {
            format!("use {}", at(Level::Lease, Route::Any))
        }
        _ => format!("use {}", at(named(word)?, Route::Any)),
    })
}

/// Spells a read, and says whether it can be stale.
fn offer(read: Consistency, spell: Spelling) -> String {
    let risk = match read.level {
        Level::Linearizable | Level::Log => "is never stale",
        Level::Lease | Level::LeaseOrIndex => "may return stale data only if clocks drift",
        Level::LeaderLocal => "may return stale data in a partition",
        Level::Bounded { .. } => "may return stale data up to a maximum age",
        Level::Session { .. } => "may return stale data, but none from before a given revision",
        Level::Eventual => "may return stale data of any age",
    };
    format!("{}, which {risk}", spell(read))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_lease_is_the_level_lease() {
        assert_eq!("leader-lease".parse(), Ok(Level::Lease));
    }

    #[test]
    fn a_foreign_word_is_refused_with_the_level_that_it_means_and_its_risk() {
        for (word, tip) in [
            ("follower", "linearizable with the route follower, which is never stale"),
            ("Follower_Reads", "eventual with the route follower, which may return stale data"),
            ("strong", "use linearizable, which is never stale"),
            ("stale-read", "use eventual, which may return stale data"),
            ("serializable", "use eventual, which may return stale data"),
            ("LEADER_LEASE", "use lease, which may return stale data only if clocks drift"),
            ("leader_local", "use leader-local, which may return stale data"),
            ("perfect", "use linearizable, log, lease,"),
        ] {
            let said = word.parse::<Level>().expect_err(word).to_string();
            assert!(said.contains(tip), "{said}");
        }
    }
}
