//! What a caller chooses about a lock or an election.

use std::{process, time::Duration};

use bytes::Bytes;
use nix::unistd::gethostname;
use quorate_common::env::is_simulated;
use quorate_types::{IntoBytes, LockMode};

/// Options for acquiring a lock or campaigning in an election.
///
/// ```
/// # use std::time::Duration;
/// # use quorate_client as quorate;
/// use quorate::{LockMode, recipes::LockOptions};
///
/// let reader = LockOptions { mode: LockMode::Shared, ..LockOptions::new("schema") };
/// assert_eq!(reader.ttl, Duration::from_secs(10));
/// assert_eq!(reader.wait, None);
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockOptions {
    /// The name of the lock or election. Must not be empty.
    pub name: Bytes,
    /// How many sessions can hold the lock at the same time. Ignored by elections, which are exclusive.
    pub mode: LockMode,
    /// The time to live of the lease. If the holder dies, the lock is released after about this long.
    /// Default: 10 s.
    pub ttl: Duration,
    /// How long to wait for the lock, also during an outage. `None` waits forever, once the call has joined the queue.
    /// The call returns at most a second later. Zero makes a single attempt, like
    /// [`Recipes::try_lock`](super::Recipes::try_lock).
    pub wait: Option<Duration>,
    /// A value that describes the holder. Shown when the lock is inspected, and to observers of an
    /// election. If it is empty, a lock names its host and process, as in `web-1:pid=4242`. An election's stays empty.
    pub value: Bytes,
}

impl LockOptions {
    /// Options for an exclusive lock with a 10 s lease and no wait timeout.
    pub fn new(name: impl IntoBytes) -> LockOptions {
        LockOptions {
            name: name.into_bytes(),
            mode: LockMode::Exclusive,
            ttl: Duration::from_secs(10),
            wait: None,
            value: Bytes::new(),
        }
    }

    /// Replaces an empty value with this host and process, so that an operator can find the holder.
    #[doc(hidden)]
    #[must_use]
    pub fn naming_this_process(self) -> LockOptions {
        // A simulation must send the same bytes in every process.
        if !self.value.is_empty() || is_simulated() {
            return self;
        }

        let host = gethostname().unwrap_or_default();
        LockOptions { value: format!("{}:pid={}", host.display(), process::id()).into(), ..self }
    }
}
