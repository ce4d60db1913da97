//! The limits that can be full, and what a client does about each.
//!
//! A [`Limit`] bounds the size of one request. A [`Capacity`] bounds what all requests use together, so the same request
//! can succeed later. `clients/go/limit.go` has the same list.

use crate::{Error, Limit};

/// Says what a caller should do about a limit that is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LimitKind {
    /// The limit is on work in progress, so room returns by itself. Wait as advised, and retry.
    Load,
    /// The limit is on something that lasts at one member, such as watches. Try the other members.
    Member,
    /// The limit is on something that the cluster stores, such as leases. Fail soon, because waiting may not help.
    Cluster,
    /// The limit is on the responses that sessions store. Acknowledge them, and retry with a new sequence number.
    Session,
}

/// Defines [`Capacity`] from one list, so that no limit lacks a name or a kind, or is missing from [`Capacity::ALL`].
macro_rules! capacities {
    ($($(#[$doc:meta])* $capacity:ident: $kind:ident = $name:expr,)*) => {
        /// A limit that a member can report as full. In the repository, `docs/limits.md` has the values.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Capacity {
            $($(#[$doc])* $capacity,)*
        }

        impl Capacity {
            /// Every limit that can be full.
            pub const ALL: &[Capacity] = &[$(Capacity::$capacity,)*];

            /// The name that errors carry. It never changes, because clients compare it and sessions store it.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Capacity::$capacity => $name,)*
                }
            }

            /// What a client does when the limit is full.
            pub const fn kind(self) -> LimitKind {
                match self {
                    $(Capacity::$capacity => LimitKind::$kind,)*
                }
            }
        }
    };
}

capacities! {
    /// The reads in progress at a member.
    InflightReads: Load = "limits.inflight_reads_max",
    /// The writes in progress at a member.
    InflightWrites: Load = "limits.inflight_writes_max",
    /// The memory for the calls of the client port. A member that has no room for a stream reports this limit too.
    ClientBytes: Load = "limits.client_bytes_max",
    /// The memory for the calls of the peer port.
    PeerBytes: Load = "the memory for peers",
    /// The memory for the requests of the port for health checks and metrics.
    ProbeBytes: Load = "the memory for probes",
    /// The backups that a member is streaming.
    Backups: Load = "concurrent backups per member",
    /// The recent failed logins from one address.
    FailedLogins: Load = "the number of failed logins from this address",
    /// The queue of passwords to hash.
    PasswordHashes: Load = "the number of passwords that wait to be hashed",

    /// The connections of a port.
    Connections: Member = "limits.connections_max",
    /// The memory for the calls that wait at a member for a lock or an election.
    WaiterBytes: Member = "the memory for waiters",
    /// The watches of a member, as configured.
    Watches: Member = "limits.watches_max",
    /// The watches that fit into a member's memory.
    WatchBytes: Member = "the memory for watches",
    /// The memory for the keys of watches, beyond each watch's allowance.
    WatchKeyBytes: Member = "the memory for long watch keys",
    /// The watches of one stream.
    WatchesPerStream: Member = "limits.watches_per_stream_max",

    /// The leases, including sessions.
    Leases: Cluster = "limits.leases_max",
    /// The sessions, as configured.
    Sessions: Cluster = "limits.sessions_max",
    /// The sessions that fit into the smallest voter's memory.
    SessionBytes: Cluster = "the memory for sessions",
    /// The calls that wait for the same lock with the same lease.
    Claims: Cluster = "calls that wait for one lock with one lease",
    /// The alarms of etcd's API.
    Alarms: Cluster = "raised alarms",
    /// The memory for the stored keys. It is reported as `TooLarge`, or as `Overloaded` while a compaction makes room.
    IndexBytes: Cluster = Limit::IndexBytes.name(),
    /// The memory for leases, locks and users. It is reported as `TooLarge`.
    LeaseBytes: Cluster = Limit::LeaseBytes.name(),

    /// The number of responses that one session stores.
    SessionResponses: Session = "unacknowledged responses of a session",
    /// The size of the responses that one session stores.
    SessionResponseBytes: Session = "bytes of unacknowledged responses of a session",
    /// The size of the responses that all sessions store.
    AllResponseBytes: Session = "bytes of unacknowledged responses of all sessions",
    /// The stored responses that fit into the smallest voter's memory.
    ResponseMemory: Session = "the memory for stored responses",
}

impl Capacity {
    /// The limit with exactly this name. `None` if only a newer version has it, or if it is a client's own.
    pub fn named(name: &str) -> Option<Capacity> {
        Capacity::ALL.iter().copied().find(|capacity| capacity.name() == name)
    }

    /// The limit that `error` reports as full, if this version knows it.
    pub fn of(error: &Error) -> Option<Capacity> {
        match error {
            Error::Overloaded { what, .. } | Error::TooLarge { what, .. } => Capacity::named(what),
            _ => None,
        }
    }
}

impl Error {
    /// The kind of the limit that is full, if that is the error. A limit that this version does not know counts as load.
    #[doc(hidden)]
    pub fn limit_kind(&self) -> Option<LimitKind> {
        match (self, Capacity::of(self)) {
            // The index is only overloaded while a compaction makes room.
            (Error::Overloaded { .. }, None | Some(Capacity::IndexBytes)) => Some(LimitKind::Load),
            (_, capacity) => capacity.map(Capacity::kind),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn overloaded(what: &str) -> Error {
        Error::Overloaded { what: what.to_owned(), limit: 1, retry_after: Duration::ZERO }
    }

    #[test]
    fn no_two_limits_share_a_name() {
        for &capacity in Capacity::ALL {
            assert_eq!(Capacity::named(capacity.name()), Some(capacity));
        }
    }

    #[test]
    fn only_an_exact_name_has_a_kind_other_than_load() {
        assert_eq!(overloaded("limits.watches_max").limit_kind(), Some(LimitKind::Member));
        assert_eq!(
            overloaded("the number of unanswered calls to watches:1").limit_kind(),
            Some(LimitKind::Load)
        );
        assert_eq!(Error::NoLeader.limit_kind(), None);
    }

    #[test]
    fn a_full_index_is_load_only_while_a_compaction_makes_room() {
        assert_eq!(overloaded("index_bytes_max").limit_kind(), Some(LimitKind::Load));
        assert_eq!(Error::too_large(Limit::IndexBytes, 1, 2).limit_kind(), Some(LimitKind::Cluster));
    }

    #[test]
    fn a_request_that_is_too_large_has_a_kind_only_if_room_can_return() {
        for &limit in Limit::ALL {
            let expected = limit.is_on_stored_data().then_some(LimitKind::Cluster);
            assert_eq!(Error::too_large(limit, 1, 2).limit_kind(), expected, "{limit}");
        }
    }
}
