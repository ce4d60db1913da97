//! Requests as builders: `client.get("greeting").at(Level::Lease).await?`.
//!
//! [`Client`](crate::Client) and the embedded `quorate::Node` have the same methods, so that a program can
//! switch from one to the other.

/// Defines the builder methods shared by reads and writes.
macro_rules! call_methods {
    () => {
        /// Fails with [`Error::Deadline`](crate::Error::Deadline) after this time, which includes all steps
        /// and retries. The default is 5 s, unless the client or the member is configured otherwise.
        pub fn timeout(mut self, timeout: std::time::Duration) -> Self {
            self.options.timeout = Some(timeout);
            self
        }

        /// Sets the id that identifies the request in the members' logs: 1 to 64 printable ASCII characters
        /// without spaces. Default: a random id.
        pub fn request_id(mut self, id: impl Into<String>) -> Self {
            self.options.request_id = Some(id.into());
            self
        }
    };
}

/// Defines the builder method shared by all writes.
macro_rules! guard_method {
    () => {
        /// Protects the write with a lock or leadership. If the lock is no longer held when the write is
        /// applied, the write fails with [`Error::LockLost`](crate::Error::LockLost) and changes nothing. Call
        /// this several times to require several locks.
        pub fn guarded(mut self, guard: impl Into<crate::Guard>) -> Self {
            self.options.guards.push(guard.into());
            self
        }
    };
}

mod answer;
pub(crate) mod cut_reads;
mod leader;
mod lease;
mod list;
mod lock;
mod methods;
mod mirror;
mod read;
mod ready;
mod register;
mod steps;
mod ttl;
pub(crate) mod ttl_put;
#[cfg(feature = "serde")]
pub mod typed;
mod update;
mod watch;
mod write;

pub use self::{
    leader::LeaderRequest,
    lease::LeaseRequest,
    list::PairStream,
    lock::{AcquireRequest, ElectRequest, JobRequest, LockRequest},
    methods::Store,
    mirror::MirrorRequest,
    read::{GetAnswer, GetRequest, RangeRequest, ReadRequest},
    ready::ReadyRequest,
    register::RegisterRequest,
    ttl::TtlPutRequest,
    update::{TryUpdateRequest, UpdateManyRequest, UpdateRequest},
    watch::WatchRequest,
    write::{DeleteRequest, PutRequest, TxnRequest, WriteRequest},
};
