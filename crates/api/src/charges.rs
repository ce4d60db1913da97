//! The memory that calls take of their port's [`Room`](quorate_transport::Room), in addition to the fixed charge of every call
//! and the charges for their watches. `tests/it/process/memory/charges.rs` compares these figures with a member's heap.

/// The charge for a stream of watches.
pub const WATCH_STREAM_BYTES: usize = 1 << 10;

/// The charge for a call that observes an election.
pub const OBSERVER_BYTES: usize = 4 << 10;

/// The charge for a pipeline without requests.
pub const PIPELINE_BYTES: usize = 4 << 10;

/// The charge for a call that waits for a lock or an election.
pub const WAITER_BYTES: usize = 12 << 10;

/// The charge for a JSON request over HTTP/2, in addition to that for the gRPC call which it makes. An HTTP/1.1 connection is
/// smaller than its charge, and the difference covers its request.
pub const JSON_BYTES: usize = 12 << 10;
