//! Identifies the limit that a request has exceeded.

use std::fmt;

/// Defines [`Limit`] from one list, so that no limit lacks a name or is missing from [`Limit::ALL`].
macro_rules! limits {
    ($($(#[$doc:meta])* $limit:ident = $name:literal,)*) => {
        /// A limit that [`Error::TooLarge`](crate::Error::TooLarge) can report. In the repository,
        /// `docs/limits.md` has the values.
        ///
        /// ```
        /// # use quorate_types as quorate;
        /// use quorate::{Error, Limit};
        ///
        /// let error = Error::too_large(Limit::KeyBytes, 8192, 10_000);
        /// assert_eq!(error.limit(), Some(Limit::KeyBytes));
        /// assert_eq!(error.to_string(), "the key is 10000 bytes; limits.key_bytes_max is 8192");
        /// ```
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[non_exhaustive]
        pub enum Limit {
            $($(#[$doc])* $limit,)*
        }

        impl Limit {
            /// Every limit.
            pub const ALL: &[Limit] = &[$(Limit::$limit,)*];

            /// The name that errors carry. It never changes, because clients compare it and sessions store it.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Limit::$limit => $name,)*
                }
            }
        }
    };
}

limits! {
    /// The size of a key.
    KeyBytes = "limits.key_bytes_max",
    /// The size of a value.
    ValueBytes = "limits.value_bytes_max",
    /// The size of an encoded request.
    RequestBytes = "limits.request_bytes_max",
    /// The operations in a transaction.
    TxnOps = "limits.txn_ops_max",
    /// The nesting of transactions.
    TxnDepth = "limits.txn_depth_max",
    /// The guards of a write.
    Guards = "limits.guards_max",
    /// The permits of a semaphore.
    LockPermits = "limits.lock_permits_max",
    /// The memory that the stored keys take.
    IndexBytes = "index_bytes_max",
    /// The existing keys that a transaction's compares and reads visit.
    KeysVisited = "of keys visited by one write",
    /// The keys that one delete or transaction removes.
    KeysDeleted = "of keys deleted by one write",
    /// The bytes of keys and values that one write reads.
    BytesRead = "of bytes read by one write",
    /// The bytes of stored values that one write puts again.
    BytesCopied = "of bytes copied by one write",
    /// The size of one answer, as encoded.
    AnswerBytes = "of an answer",
    /// The size of the answer to a call in a pipeline.
    PipelinedAnswerBytes = "the answer to a pipelined call",
    /// The pairs in one answer that are not in key order.
    SortedPairs = "of sorted pairs in an answer",
    /// The size of the previous pairs that a write returns.
    PrevKvAnswerBytes = "the answer with prev_kv",
    /// The calls, operations, compares and guards in one message.
    MessageParts = "of a message",
    /// The calls in one message of a pipeline.
    PipelineCalls = "the calls of a pipeline message",
    /// The size of one revision's events, for a watch that must get them in one message.
    UnfragmentedRevisionBytes = "of a watch without fragment",
    /// The size of one revision's events with their previous pairs.
    PrevKvRevisionBytes = "of a watch with prev_kv",
    /// The memory that a client or an embedded node collects for a range without a limit.
    WholeRangeBytes = "of a whole range",
    /// The members of a cluster.
    Members = "members",
    /// The length of a member's address.
    MemberAddressBytes = "member address",
    /// The endpoints of a client.
    Endpoints = "endpoints",
    /// The length of a request id in the options of a call.
    RequestIdOption = "request id",
    /// The length of a request id in the metadata of a call.
    RequestIdHeader = "x-request-id",
    /// The length of the request id of a pipelined call.
    RequestIdField = "request_id",
    /// The bytes that a command reads from standard input.
    StandardInputBytes = "standard input",
    /// The memory that leases, sessions, the claims of lock calls, users and roles take together.
    LeaseBytes = "the memory for leases",
}

impl Limit {
    /// The limit with this name. `None` if only a newer version has it.
    pub fn named(name: &str) -> Option<Limit> {
        Limit::ALL.iter().copied().find(|limit| limit.name() == name)
    }

    /// Whether the limit is on what the cluster stores. The same request can then succeed once there is room.
    pub const fn is_on_stored_data(self) -> bool {
        matches!(self, Limit::IndexBytes | Limit::LeaseBytes)
    }

    /// Says that `actual` exceeds `max`, with the unit. `None` if the limit's name says it all.
    pub(crate) fn excess(self, max: u64, actual: u64) -> Option<String> {
        let found = match self {
            Limit::KeyBytes => format!("the key is {actual} bytes"),
            Limit::ValueBytes => format!("the value is {actual} bytes"),
            Limit::RequestBytes => format!("the request is {actual} bytes"),
            Limit::TxnOps => format!("the transaction has {actual} operations"),
            Limit::TxnDepth => format!("the transaction is nested {actual} deep"),
            Limit::IndexBytes => {
                format!(
                    "the stored keys take {actual} bytes of memory with their history (delete keys and compact, or lower history_kept)"
                )
            }
            Limit::LeaseBytes => {
                format!("leases, locks and users take {actual} bytes (revoke leases, or add memory)")
            }
            Limit::KeysVisited => format!("the write visits at least {actual} keys"),
            Limit::KeysDeleted => format!("the write deletes at least {actual} keys and must be split up"),
            Limit::BytesRead => format!("the write reads at least {actual} bytes"),
            Limit::BytesCopied => {
                format!("the write copies at least {actual} bytes of stored values and must be split up")
            }
            Limit::AnswerBytes => format!("the answer has at least {actual} bytes: ask for less"),
            Limit::SortedPairs => format!("the answer has at least {actual} sorted pairs: set a limit"),
            Limit::WholeRangeBytes => {
                format!("the range takes at least {actual} bytes of memory: stream it, or set a limit")
            }
            Limit::PrevKvAnswerBytes if self.is_lifted_by_upgrade(max) => {
                format!("the answer to the write has at least {actual} bytes")
            }
            Limit::MessageParts => format!("the message has at least {actual} operations"),
            Limit::UnfragmentedRevisionBytes | Limit::PrevKvRevisionBytes => {
                format!("one revision has at least {actual} bytes")
            }
            _ => return None,
        };
        let remedy = if self.is_lifted_by_upgrade(max) { " until `quorate upgrade` is run" } else { "" };
        Some(format!("{found}; {} is {max}{remedy}", self.title()))
    }

    /// Whether `max` is the value that this limit has in log format 2, and in no later one.
    fn is_lifted_by_upgrade(self, max: u64) -> bool {
        let in_format_2 = [
            (Limit::KeysVisited, 100_000),
            (Limit::KeysDeleted, 10_000),
            (Limit::BytesRead, 8 << 20),
            (Limit::PrevKvAnswerBytes, 3 << 20),
        ];
        in_format_2.contains(&(self, max))
    }

    /// The limit as the subject of a sentence.
    fn title(self) -> &'static str {
        match self {
            Limit::KeysVisited => "the limit on keys visited by one write",
            Limit::KeysDeleted => "the limit on keys deleted by one write",
            Limit::BytesRead => "the limit on bytes read by one write",
            Limit::BytesCopied => "the limit on bytes copied by one write",
            Limit::AnswerBytes => "the limit on an answer",
            Limit::SortedPairs => "the limit on sorted pairs in an answer",
            Limit::WholeRangeBytes => "the limit on a whole range",
            Limit::PrevKvAnswerBytes => "the limit on the answer with prev_kv",
            Limit::MessageParts => "the limit on a message",
            Limit::UnfragmentedRevisionBytes => "the limit on a watch without fragment",
            Limit::PrevKvRevisionBytes => "the limit on a watch with prev_kv",
            _ => self.name(),
        }
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl From<Limit> for String {
    fn from(limit: Limit) -> String {
        limit.name().to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_two_limits_share_a_name() {
        for &limit in Limit::ALL {
            assert_eq!(Limit::named(limit.name()), Some(limit));
        }
        assert_eq!(Limit::named("limits.of_a_newer_version"), None);
    }
}
