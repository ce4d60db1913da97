//! Estimates the memory of the lease table, so that the leader can reject a command before a member runs out of it.
//!
//! Apply never reads these estimates, so they are not a part of the log format.

use quorate_types::SessionSeq;

use super::Leases;

/// The memory of a lease on the leader, which also tracks its deadline. Other members need less than half of it.
const LEASE_BYTES: u64 = 288;

/// The memory of a session with its lease and one response of [`SMALL_PAIRS_BYTES_MAX`].
pub const SESSION_BYTES: u64 = 1 << 10;

/// A session may always store one response whose key-value pairs take no more than this.
pub const SMALL_PAIRS_BYTES_MAX: u64 = 512;

/// The memory of the lease table, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TableUse {
    /// The leases that are not sessions.
    pub leases: u64,
    pub sessions: u64,
    /// The claims on entries in the queues of locks.
    pub claims: u64,
    /// The users and roles.
    pub auth: u64,
}

impl TableUse {
    pub fn total(&self) -> u64 {
        self.leases + self.sessions + self.claims + self.auth
    }
}

/// The memory of the stored responses, as a new request of a session finds it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResponseUse {
    /// What all other sessions store.
    pub of_others: u64,
    /// What the request's session still stores once the request is applied, apart from its own response.
    pub kept: u64,
    /// What the request frees by acknowledging earlier responses.
    pub freed: u64,
    /// Whether the client has acknowledged all earlier requests of the session.
    pub is_oldest: bool,
}

impl Leases {
    pub fn memory(&self) -> TableUse {
        TableUse {
            leases: (self.count() as u64 - self.sessions) * LEASE_BYTES,
            sessions: self.sessions * SESSION_BYTES,
            claims: self.claims.bytes(),
            auth: self.auth.bytes(),
        }
    }

    /// Returns `None` if the request cannot store a new response, because it is a retry or its session has ended.
    pub fn response_use(&self, request: &SessionSeq) -> Option<ResponseUse> {
        let session = self.session(request.id)?;
        if request.seq < session.acknowledged_below || session.responses.contains_key(&request.seq) {
            return None;
        }

        let mut acknowledged = session.clone();
        acknowledged.acknowledge(request.ack_below.min(request.seq));
        Some(ResponseUse {
            of_others: self.response_bytes - session.bytes,
            kept: acknowledged.bytes,
            freed: session.bytes - acknowledged.bytes,
            is_oldest: request.seq == acknowledged.acknowledged_below.max(1),
        })
    }
}
