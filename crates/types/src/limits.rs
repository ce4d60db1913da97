use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::input::duration_field;

/// The maximum number of parts in one message: calls, operations, compares, guards and log entries. Limiting
/// the message's size is not enough, because an empty part takes two bytes on the wire but 150 in memory.
pub const MESSAGE_PARTS_MAX: usize = 64 << 10;

/// The names that [`Error::TooLarge`](crate::Error::TooLarge) reports for the limits on the work of one
/// write. These limits are not configurable, because all members must refuse the same writes.
pub mod work {
    use crate::Limit;

    /// The limit on existing keys visited by a transaction's compares and reads.
    pub const KEYS_VISITED: &str = Limit::KeysVisited.name();
    /// The limit on keys removed by one delete or transaction.
    pub const KEYS_DELETED: &str = Limit::KeysDeleted.name();
    /// The limit on bytes of keys and values read by one write.
    pub const BYTES_READ: &str = Limit::BytesRead.name();
}

/// Limits on requests, part of a member's configuration. Sizes are in bytes.
///
/// `quorate status` shows them. A request that exceeds one fails with an error that names the
/// limit, its value and the actual size.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::Limits;
///
/// let limits = Limits { value_bytes_max: 64 << 10, ..Limits::default() };
/// assert_eq!(limits.validate(), Ok(()));
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// The maximum size of a key. Every member keeps all keys in memory. Default: 1.5 MiB, as in etcd.
    pub key_bytes_max: usize,
    /// The maximum size of a value. Default: 1.5 MiB, as in etcd.
    pub value_bytes_max: usize,
    /// The maximum size of an encoded request. It is below the message size limit between members, so that
    /// every log entry can be replicated. Default: 2 MiB.
    pub request_bytes_max: usize,
    /// The maximum length of each list in a transaction: the compares and the two branches. A nested
    /// transaction gets what its parent's longest list leaves over. Default: 128, as in etcd.
    pub txn_ops_max: usize,
    /// The maximum nesting depth of transactions. A transaction without nested ones has depth 1.
    /// Default: 32, which is the most that the log can hold.
    pub txn_depth_max: usize,
    /// The maximum number of pairs that a range read returns. A longer result is truncated and has
    /// `more` set. A scan has no such limit. Default: 10,000.
    pub range_pairs_max: usize,
    /// The maximum size of the keys and values that a range read returns. A longer result is
    /// truncated and has `more` set. Default: 3 MiB.
    pub range_bytes_max: usize,
    /// The maximum number of writes in flight on one member. The member lowers the limit while write latency
    /// is high. Above the limit, writes fail with [`Error::Overloaded`](crate::Error::Overloaded), unless
    /// their client is using less than its fair share. Those of etcd's clients wait instead. Default: 4,096.
    pub inflight_writes_max: usize,
    /// The maximum number of reads in flight on one member. Works like
    /// [`inflight_writes_max`](Limits::inflight_writes_max). Default: 8,192.
    pub inflight_reads_max: usize,
    /// The maximum number of bytes that a member buffers across all client calls: requests that are arriving
    /// or in progress, and answers that have not been sent yet. Above it, new calls fail with
    /// [`Error::Overloaded`](crate::Error::Overloaded), and stalled ones are aborted. Default: a quarter of
    /// the memory available to the process, capped at 128 MiB. `quorate serve` uses an eighth of the memory if that is more.
    pub client_bytes_max: Option<usize>,
    /// The maximum number of client connections on one member. Further ones cannot watch, wait for a lock or grant a
    /// lease. The limit on open files lowers it. Default: one per 32 KiB of `client_bytes_max`, and 4,096 or more if
    /// the process has 512 MiB.
    pub connections_max: Option<usize>,
    /// The maximum number of guards on one write. Default: 32.
    pub guards_max: usize,
    /// The shortest time to live of a lease. It should outlast a few elections: otherwise a lease
    /// can expire before its client finds the new leader. Default: 500 ms.
    #[serde(with = "duration_field")]
    pub lease_ttl_min: Duration,
    /// The longest time to live of a lease. Default: 9,000,000,000 s, as in etcd.
    #[serde(with = "duration_field")]
    pub lease_ttl_max: Duration,
    /// The maximum number of leases in the cluster, including sessions. Above it, grants fail with
    /// [`Error::Overloaded`](crate::Error::Overloaded). A small member may reach
    /// [`Limit::LeaseBytes`](crate::Limit::LeaseBytes) first. Default: 1,000,000.
    pub leases_max: usize,
    /// The maximum number of sessions in the cluster. Above it, grants fail with
    /// [`Error::Overloaded`](crate::Error::Overloaded). A member that is short of memory allows fewer. Default: 20,000.
    pub sessions_max: usize,
    /// The maximum number of watches on one stream. Above it, new watches are cancelled. Default:
    /// 100,000.
    pub watches_per_stream_max: usize,
    /// The maximum number of watches on one member. Above it, new watches are cancelled. A member also allows only
    /// one per 32 KiB of its memory, or one per 8 KiB of `client_bytes_max` if that is more. Default: 100,000.
    pub watches_max: usize,
    /// The maximum number of permits per lock. Default: 100,000.
    pub lock_permits_max: u32,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            key_bytes_max: 1536 << 10,
            value_bytes_max: 1536 << 10,
            request_bytes_max: 2 << 20,
            txn_ops_max: 128,
            txn_depth_max: 32,
            range_pairs_max: 10_000,
            range_bytes_max: 3 << 20,
            inflight_writes_max: 4096,
            inflight_reads_max: 8192,
            client_bytes_max: None,
            connections_max: None,
            guards_max: 32,
            lease_ttl_min: Duration::from_millis(500),
            lease_ttl_max: Duration::from_secs(9_000_000_000),
            leases_max: 1_000_000,
            sessions_max: 20_000,
            watches_per_stream_max: 100_000,
            watches_max: 100_000,
            lock_permits_max: 100_000,
        }
    }
}

impl Limits {
    /// Checks that the limits are usable and consistent. For example, `key_bytes_max` must not be 0, and
    /// `lease_ttl_min` must not exceed `lease_ttl_max`. The error names the field and its value.
    pub fn validate(&self) -> Result<(), crate::Error> {
        self.check().map_err(crate::Error::Invalid)
    }

    fn check(&self) -> Result<(), String> {
        for (field, value) in [
            ("key_bytes_max", self.key_bytes_max),
            ("value_bytes_max", self.value_bytes_max),
            ("request_bytes_max", self.request_bytes_max),
            ("txn_ops_max", self.txn_ops_max),
            ("txn_depth_max", self.txn_depth_max),
            ("range_pairs_max", self.range_pairs_max),
            ("range_bytes_max", self.range_bytes_max),
            ("inflight_writes_max", self.inflight_writes_max),
            ("inflight_reads_max", self.inflight_reads_max),
            ("connections_max", self.connections_max.unwrap_or(1)),
            ("leases_max", self.leases_max),
            ("sessions_max", self.sessions_max),
            ("watches_per_stream_max", self.watches_per_stream_max),
            ("watches_max", self.watches_max),
            ("lock_permits_max", self.lock_permits_max as usize),
        ] {
            if value == 0 {
                return Err(format!("limits.{field} is 0: it must be at least 1"));
            }
        }
        let parts = self.txn_ops_max.saturating_add(self.guards_max);
        if parts > MESSAGE_PARTS_MAX {
            return Err(format!(
                "limits.txn_ops_max and limits.guards_max allow {parts} parts per request: the sum must \
                 not exceed {MESSAGE_PARTS_MAX}"
            ));
        }
        let minimum = self.client_bytes_min();
        if let Some(bytes) = self.client_bytes_max.filter(|bytes| *bytes < minimum) {
            return Err(format!(
                "limits.client_bytes_max is {bytes}: it must be at least {minimum}, because one connection \
                 gets half of it, which must hold two of the largest requests or ranges"
            ));
        }
        let (min, max) = (self.lease_ttl_min, self.lease_ttl_max);
        if min.is_zero() || max < min {
            return Err(format!(
                "limits.lease_ttl_min is {min:?} and limits.lease_ttl_max is {max:?}: the minimum must be \
                 above 0 and must not exceed the maximum"
            ));
        }
        Ok(())
    }

    /// Returns the smallest valid [`request_bytes_max`](Limits::request_bytes_max): room for the largest value
    /// with a key of up to 8 KiB. A longer key shares the request with its value.
    ///
    /// ```
    /// # use quorate_types as quorate;
    /// let limits = quorate::Limits::default();
    /// assert!(limits.request_bytes_min() <= limits.request_bytes_max);
    /// ```
    pub fn request_bytes_min(&self) -> usize {
        self.value_bytes_max.saturating_add(self.key_bytes_max.min(8 << 10))
    }

    /// Returns the smallest valid [`client_bytes_max`](Limits::client_bytes_max). A connection can use half
    /// of that budget, and that half must be able to hold two of the largest requests or ranges at once. The
    /// minimum is therefore four times the larger of `request_bytes_max` and `range_bytes_max`.
    ///
    /// ```
    /// # use quorate_types as quorate;
    /// use quorate::Limits;
    ///
    /// let mut limits = Limits::default();
    /// limits.client_bytes_max = Some(limits.client_bytes_min());
    /// assert_eq!(limits.validate(), Ok(()));
    /// ```
    pub fn client_bytes_min(&self) -> usize {
        self.request_bytes_max.max(self.range_bytes_max).saturating_mul(4)
    }
}
