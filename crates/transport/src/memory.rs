//! Accounts for the memory held by calls: requests being received or processed, and unsent answers.
//!
//! The limit applies to all connections on a port together. Three quarters of it form a shared pool, but no
//! single connection may hold more than half of the limit. The last quarter is divided evenly among the
//! connections, so a client with small requests is served even if others hold all the rest.
//!
//! Only the fixed charges of new calls can take a connection beyond its half, because HTTP/2 limits their number.
//! A response that has already been produced may exceed these shares, but is dropped if the whole limit is used.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicIsize, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use quorate_types::Error;
use tokio::time::Instant;
use tonic::Status;

use super::{
    buffers::Buffers,
    connections::Connection,
    long_lived::{BURST_CALLS_MAX, CallLimits, LongLived},
    room::{Allowance, Room},
    stall,
};

/// The fixed charge for each open call, covering its task, buffers and headers. Messages up to this
/// size are not charged separately.
pub const CALL_BYTES: usize = 8 << 10;

/// A connection updates the total in units of this size. Otherwise all threads would contend on one
/// counter for every call.
const BLOCK_BYTES: usize = 16 << 10;

/// A large request leaves `1 / REQUEST_HEADROOM_FRACTION` of the budget for renewals and other small calls. Answers leave
/// more, so a burst of reads does not get writes refused.
const REQUEST_HEADROOM_FRACTION: usize = 16;

/// Suggested delay before a client retries a refused request. Most calls have released their memory by
/// then, but aborting stalled ones takes longer.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Remembers how much memory recently refused calls needed, so that it can be freed before they retry.
#[derive(Debug, Default)]
struct Demand(Mutex<Option<(Instant, usize)>>);

impl Demand {
    fn record(&self, bytes: usize) {
        if bytes >= self.bytes() {
            *self.0.lock() = Some((Instant::now(), bytes));
        }
    }

    /// Returns the largest recent demand. A demand expires after two stall intervals, so that every waiting
    /// call is checked over at least one full interval.
    fn bytes(&self) -> usize {
        self.0.lock().filter(|(at, _)| at.elapsed() <= 2 * stall::INTERVAL).map_or(0, |(_, bytes)| bytes)
    }
}

/// The memory budget for the calls on one port.
#[derive(Debug)]
pub struct Memory {
    /// The name of the limit, for errors.
    limit_name: &'static str,
    bytes_max: usize,
    /// The total that the connections have reported. Reports from different threads may arrive in
    /// any order, so the total can briefly be negative.
    blocks: AtomicIsize,
    connections: AtomicUsize,
    /// The number of watch streams on all connections.
    watches: AtomicUsize,
    /// The number of waiters on all connections.
    waiters: AtomicUsize,
    room: Room,
    /// Demand from calls that were refused because they did not fit in the shared pool.
    demand: Demand,
    /// The number of calls that wait for memory, on all connections.
    pub(super) waiting: AtomicUsize,
    /// The bytes of answers that were admitted as an [overdraft](super::waiting).
    pub(super) overdraft: AtomicUsize,
}

impl Memory {
    pub fn new(limit_name: &'static str, bytes_max: usize) -> Memory {
        Memory {
            limit_name,
            bytes_max,
            blocks: AtomicIsize::new(0),
            connections: AtomicUsize::new(0),
            watches: AtomicUsize::new(0),
            waiters: AtomicUsize::new(0),
            room: Room::default(),
            demand: Demand::default(),
            waiting: AtomicUsize::new(0),
            overdraft: AtomicUsize::new(0),
        }
    }

    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Returns the memory for the connections themselves, which is not a part of this budget.
    pub fn room(&self) -> &Room {
        &self.room
    }

    /// Returns the bytes held by all calls, rounded down to whole blocks for each connection.
    pub fn held(&self) -> usize {
        self.blocks.load(Relaxed).max(0) as usize * BLOCK_BYTES
    }

    /// Whether the shared pool is used up, or still has no room for a call that it refused.
    pub(super) fn is_short(&self) -> bool {
        self.held() + self.demand.bytes() > self.shared_bytes_max()
    }

    /// Whether so many watch streams are open that a new connection could not get its full number.
    pub(super) fn is_short_of_watches(&self) -> bool {
        let limits = CallLimits::within(self.bytes_max);
        self.watches.load(Relaxed) + limits.watches > limits.port_watches
    }

    fn shared_bytes_max(&self) -> usize {
        self.bytes_max / 4 * 3
    }

    fn connections(&self) -> usize {
        self.connections.load(Relaxed).max(1)
    }

    /// Records that a connection held `before` bytes and now holds `after`.
    fn record(&self, before: usize, after: usize) {
        let blocks = (after / BLOCK_BYTES) as isize - (before / BLOCK_BYTES) as isize;
        if blocks != 0 {
            self.blocks.fetch_add(blocks, Relaxed);
        }
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        // Every call and connection keeps the budget alive, so all of them have returned what they took.
        debug_assert_eq!(*self.blocks.get_mut(), 0, "memory stays charged to a closed port");
        debug_assert_eq!(*self.watches.get_mut(), 0, "a closed port counts watches");
        debug_assert_eq!(*self.waiters.get_mut(), 0, "a closed port counts waiters");
        debug_assert_eq!(*self.waiting.get_mut(), 0, "a closed port counts waiting calls");
        debug_assert_eq!(*self.overdraft.get_mut(), 0, "a closed port has an overdraft");
    }
}

/// The memory that the calls of one connection hold.
#[derive(Debug)]
pub struct Share {
    memory: Arc<Memory>,
    held: AtomicUsize,
    /// Demand from calls that were refused because they exceeded this connection's own limit.
    demand: Demand,
}

impl Share {
    pub fn new(memory: Arc<Memory>) -> Share {
        memory.connections.fetch_add(1, Relaxed);
        Share { memory, held: AtomicUsize::new(0), demand: Demand::default() }
    }

    pub(super) fn memory(&self) -> &Memory {
        &self.memory
    }

    /// The bytes that the connection's calls hold. 0 means that no call is open.
    pub fn held(&self) -> usize {
        self.held.load(Relaxed)
    }

    fn hold(&self, bytes: usize) {
        let before = self.held.fetch_add(bytes, Relaxed);
        self.memory.record(before, before + bytes);
    }

    fn release(&self, bytes: usize) {
        let before = self.held.fetch_sub(bytes, Relaxed);
        debug_assert!(before >= bytes, "a connection releases {bytes} of {before} bytes");
        self.memory.record(before, before - bytes);
    }

    /// Returns whether another `bytes` fit, and records the demand if they do not.
    fn admits(&self, bytes: usize) -> bool {
        if self.fits(bytes) || self.fits_reserve(bytes) {
            return true;
        }
        self.record_demand(bytes);
        false
    }

    /// Records that a call needs `bytes`, unless they would not fit even if all other calls freed their memory.
    pub(super) fn record_demand(&self, bytes: usize) {
        if self.could_fit(bytes) {
            let demand = if self.fits_pool(bytes) { &self.demand } else { &self.memory.demand };
            demand.record(bytes);
        }
    }

    /// Whether a call could hold `bytes` if it were the only one.
    pub(super) fn could_fit(&self, bytes: usize) -> bool {
        bytes + CALL_BYTES <= self.memory.bytes_max / 2
    }

    /// Whether another `bytes` fit in the shared pool, and within this connection's limit.
    pub(super) fn fits(&self, bytes: usize) -> bool {
        self.fits_pool(bytes) && self.held() + bytes <= self.memory.bytes_max / 2
    }

    fn fits_pool(&self, bytes: usize) -> bool {
        self.memory.held() + bytes <= self.memory.shared_bytes_max()
    }

    /// Whether another `bytes` would fit if waiting calls had no fixed charge. `waiting` of them are this connection's.
    pub(super) fn fits_without_waiting(&self, bytes: usize, waiting: usize) -> bool {
        let memory = &*self.memory;
        let own = self.held().saturating_sub(waiting * CALL_BYTES);
        let all = memory.held().saturating_sub(memory.waiting.load(Relaxed) * CALL_BYTES);
        own + bytes <= memory.bytes_max / 2 && all + bytes <= memory.shared_bytes_max()
    }

    /// Whether another `bytes` fit in the part of the budget that is reserved for this connection.
    pub(super) fn fits_reserve(&self, bytes: usize) -> bool {
        self.held() + bytes <= self.memory.bytes_max / 4 / self.memory.connections()
    }

    /// Whether memory is short, and this connection holds at least an average share.
    pub fn is_greedy(&self) -> bool {
        let is_short =
            self.memory.is_short() || self.held() + self.demand.bytes() > self.memory.bytes_max / 2;
        is_short && self.held() >= self.memory.held() / self.memory.connections()
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        debug_assert_eq!(self.held(), 0, "memory stays charged to a connection without calls");
        self.memory.connections.fetch_sub(1, Relaxed);
    }
}

/// The memory held by one call. It is released once the call has completed and its answer has been sent.
#[derive(Debug)]
pub struct CallMemory {
    connection: Arc<Connection>,
    held: AtomicUsize,
    pub(super) buffers: Buffers,
    is_paged: AtomicBool,
    is_write: AtomicBool,
    /// Whether the whole request has arrived.
    is_received: AtomicBool,
    has_deadline: AtomicBool,
    /// The call's part of the port's overdraft.
    pub(super) overdraft: AtomicUsize,
    /// Whether the call counts as each kind of [`LongLived`]. An HTTP request can make several gRPC calls.
    claimed: [AtomicBool; LongLived::ALL.len()],
    /// The bytes that the call takes of the port's [`Room`].
    room_bytes: AtomicUsize,
    /// The limit for new waiters that had been reached when the call arrived.
    crowding: OnceLock<Box<Error>>,
}

impl CallMemory {
    /// Charges a new call to the budget, even if the budget is exhausted. It is up to the service to check
    /// the budget and refuse the call.
    pub fn new(connection: Arc<Connection>) -> Arc<CallMemory> {
        connection.calls.all.fetch_add(1, Relaxed);
        let memory = CallMemory {
            connection,
            held: AtomicUsize::new(0),
            buffers: Buffers::default(),
            is_paged: AtomicBool::new(false),
            is_write: AtomicBool::new(false),
            is_received: AtomicBool::new(false),
            has_deadline: AtomicBool::new(false),
            overdraft: AtomicUsize::new(0),
            claimed: Default::default(),
            room_bytes: AtomicUsize::new(0),
            crowding: OnceLock::new(),
        };
        memory.hold(CALL_BYTES);
        Arc::new(memory)
    }

    /// Creates a call on its own connection, with no memory limit. For tests.
    pub fn unlimited() -> Arc<CallMemory> {
        CallMemory::limited(usize::MAX)
    }

    /// Creates a call on the only connection of a port whose budget is `bytes_max`. For tests.
    pub fn limited(bytes_max: usize) -> Arc<CallMemory> {
        let memory = Arc::new(Memory::new("limits.test", bytes_max));
        CallMemory::new(Arc::new(Connection::new(memory, None)))
    }

    /// Counts the call as a long-lived one until it ends.
    ///
    /// # Errors
    /// `Overloaded` if that would leave too little room for short calls, or for other connections.
    pub fn claim(&self, kind: LongLived) -> Result<(), Error> {
        let claimed = &self.claimed[kind as usize];
        if claimed.load(Relaxed) {
            return Ok(());
        }
        self.check_room_for(kind, Allowance::All)?;

        // Decide this on arrival, because the later calls of a burst would make the earlier ones look like an excess.
        if kind == LongLived::Waiter
            && let Err(error) = self.check_room_for(kind, Allowance::NewWaiters)
        {
            self.crowding.get_or_init(|| Box::new(error));
        }

        if !claimed.swap(true, Relaxed) {
            for count in self.counts_of(kind) {
                count.fetch_add(1, Relaxed);
            }
        }
        Ok(())
    }

    /// Checks that a waiter was admitted without the reserve. If not, the service must refuse it, unless the call does not make
    /// a queue longer.
    ///
    /// # Errors
    /// `Overloaded`, with the limit that was reached.
    pub fn check_new_waiter(&self) -> Result<(), Error> {
        self.crowding.get().map_or(Ok(()), |error| Err(Error::clone(error)))
    }

    /// Charges `bytes` to the port's [`Room`] until the call ends.
    pub fn take_room(&self, bytes: usize) {
        self.room_bytes.fetch_add(bytes, Relaxed);
        self.connection.share.memory.room.call_bytes.fetch_add(bytes, Relaxed);
    }

    /// Whether this is a short call, on a connection that has more of them than [`BURST_CALLS_MAX`].
    pub fn is_in_burst(&self) -> bool {
        self.connection.calls.short() > BURST_CALLS_MAX && !self.is_long_lived()
    }

    fn is_long_lived(&self) -> bool {
        self.claimed.iter().any(|kind| kind.load(Relaxed))
    }

    /// Records that the service ends the call at a deadline, unless it turns out to be a long-lived one.
    pub fn note_deadline(&self) {
        self.has_deadline.store(true, Relaxed);
    }

    /// Whether the call frees its memory soon by itself.
    pub(super) fn is_short_lived(&self) -> bool {
        self.has_deadline.load(Relaxed) && !self.is_long_lived()
    }

    /// Records that the whole request has arrived.
    pub(super) fn note_received(&self) {
        self.is_received.store(true, Relaxed);
    }

    pub(super) fn is_received(&self) -> bool {
        self.is_received.load(Relaxed)
    }

    fn check_room_for(&self, kind: LongLived, allowance: Allowance) -> Result<(), Error> {
        let memory = &self.connection.share.memory;
        let is_waiter = kind == LongLived::Waiter;

        if !self.fits_budget(kind, allowance) {
            return Err(if is_waiter { self.too_many_waiters() } else { self.exhausted() });
        }

        // Leases depend on these streams.
        if kind == LongLived::Requests {
            return Ok(());
        }

        if !memory.room.fits_call(memory.connections(), allowance) {
            return Err(if is_waiter { self.too_many_waiters() } else { self.connection.port_is_full() });
        }
        self.connection.check_occupancy(allowance)
    }

    /// Whether the fixed charge of another long-lived call leaves enough of the budget for short calls.
    fn fits_budget(&self, kind: LongLived, allowance: Allowance) -> bool {
        let Connection { calls, share, .. } = &*self.connection;
        let limits = CallLimits::within(share.memory.bytes_max);
        let watches = share.memory.watches.load(Relaxed);
        let waiters = share.memory.waiters.load(Relaxed);

        // Whatever the others do, a connection can use half of its own reserve.
        let fits_port = |count, limit| {
            (count < limit && watches + waiters < allowance.of(limits.port_calls))
                || share.fits_reserve(share.held())
        };
        match kind {
            LongLived::Watch => {
                calls.long_lived() < limits.watches && fits_port(watches, limits.port_watches)
            }
            LongLived::Waiter => {
                calls.long_lived() < limits.waiters && fits_port(waiters, allowance.of(limits.port_watches))
            }
            LongLived::Requests => calls.long_lived() < limits.long_lived,
        }
    }

    /// Returns the counters that include a call of this kind.
    fn counts_of(&self, kind: LongLived) -> impl Iterator<Item = &AtomicUsize> {
        let memory = &self.connection.share.memory;
        let of_port = match kind {
            LongLived::Watch => Some(&memory.watches),
            LongLived::Waiter => Some(&memory.waiters),
            LongLived::Requests => None,
        };
        let occupied = (of_port.is_some() && self.connection.is_http1()).then_some(&memory.room.occupied);

        [Some(self.connection.calls.of(kind)), of_port, occupied].into_iter().flatten()
    }

    /// Returns the bytes that are charged to the call.
    pub fn charged_bytes(&self) -> usize {
        self.held.load(Relaxed)
    }

    /// Returns the call's connection.
    pub fn connection(&self) -> &Connection {
        &self.connection
    }

    /// Returns the size of the largest answer that a call should build: a quarter of the budget. A much larger
    /// one would be refused even on an idle member.
    pub fn answer_bytes_max(&self) -> usize {
        self.connection.share.memory.bytes_max / 4
    }

    /// Checks that another `bytes` would fit in the budget.
    ///
    /// # Errors
    /// `Overloaded`, with the name and the value of the limit.
    pub fn check(&self, bytes: usize) -> Result<(), Error> {
        if self.connection.share.admits(bytes) { Ok(()) } else { Err(self.exhausted()) }
    }

    /// Checks that the port has room for the call's fixed charge. The limit of the connection does not apply, because
    /// the first calls of a burst may have reached it.
    ///
    /// # Errors
    /// `Overloaded`, with the name and the value of the limit.
    pub fn check_new_call(&self) -> Result<(), Error> {
        if self.connection.share.fits_pool(0) { Ok(()) } else { self.check(0) }
    }

    /// Reserves `bytes` if they fit in the budget.
    ///
    /// # Errors
    /// `Overloaded`, with the name and the value of the limit.
    pub fn try_hold(&self, bytes: usize) -> Result<(), Error> {
        self.check(bytes)?;
        self.hold(bytes);
        Ok(())
    }

    /// Reserves `bytes` for a buffer that the call keeps until it ends.
    ///
    /// # Errors
    /// `Overloaded`, with the name and the value of the limit.
    pub fn try_hold_buffer(&self, bytes: usize) -> Result<(), Error> {
        if self.is_short_lived() {
            self.check_request(bytes)?;
        } else {
            self.check(bytes)?;
        }

        self.hold(bytes);
        self.buffers.grow(bytes);
        Ok(())
    }

    /// Checks that another `bytes` of a short call's request fit, with headroom if the request is large.
    fn check_request(&self, bytes: usize) -> Result<(), Error> {
        let share = &self.connection.share;
        if self.charged_bytes() + bytes <= 2 * CALL_BYTES || share.fits_reserve(bytes) {
            return self.check_new_call();
        }

        let with_headroom = bytes + share.memory.bytes_max / REQUEST_HEADROOM_FRACTION;
        self.check(if share.could_fit(with_headroom) { with_headroom } else { bytes })
    }

    /// Charges a response until the returned guard is dropped. A small response is covered by the call's
    /// fixed charge. The last response that is admitted may overshoot the limit, so size alone never keeps a
    /// response from being sent.
    ///
    /// # Errors
    /// [`CallMemory::aborted`] if the whole budget is used.
    pub fn charge(self: &Arc<Self>, bytes: usize) -> Result<Charge, Status> {
        if bytes <= CALL_BYTES {
            return Ok(Charge { memory: self.clone(), bytes: 0 });
        }

        let share = &self.connection.share;
        if share.memory.held() >= share.memory.bytes_max && !share.fits_reserve(bytes) {
            return Err(self.aborted());
        }

        self.hold(bytes);
        Ok(Charge { memory: self.clone(), bytes })
    }

    /// Records that the call may change data from now on, so that aborting it does not invite a retry.
    pub fn note_write(&self) {
        self.is_write.store(true, Relaxed);
    }

    /// Returns the status for a call that is aborted to free memory. After `UNAVAILABLE`, clients resume watches
    /// and repeat reads. Some would also repeat a write, which therefore gets `UNKNOWN`.
    pub fn aborted(&self) -> Status {
        let message = format!("the call was aborted: {}", self.exhausted());
        if self.is_write.load(Relaxed) {
            return Status::unknown(message + "; the write may have been applied");
        }
        Status::unavailable(message)
    }

    /// Charges `bytes` unconditionally, for data that is already in memory.
    pub fn hold(&self, bytes: usize) {
        self.held.fetch_add(bytes, Relaxed);
        self.connection.share.hold(bytes);
    }

    /// Charges `bytes` for an answer that is sent page by page. While the client waits for the next page, the call
    /// does not count as stalled or idle.
    pub fn hold_for_pages(&self, bytes: usize) {
        self.is_paged.store(true, Relaxed);
        self.hold(bytes);
    }

    pub(super) fn is_paged(&self) -> bool {
        self.is_paged.load(Relaxed)
    }

    /// Returns `bytes` to the budget.
    pub fn release(&self, bytes: usize) {
        let before = self.held.fetch_sub(bytes, Relaxed);
        debug_assert!(before >= bytes + CALL_BYTES, "a call releases {bytes} bytes that it has not charged");
        self.connection.share.release(bytes);
    }

    /// Returns whether a call that is waiting for its client must be aborted to free memory for others.
    pub fn must_yield(&self) -> bool {
        self.connection.share.is_greedy()
    }

    fn too_many_waiters(&self) -> Error {
        let what = "the memory for waiters".to_owned();
        let limit = self.connection.share.memory.waiters.load(Relaxed) as u64;
        Error::Overloaded { what, limit, retry_after: RETRY_AFTER }
    }

    /// Returns the error for a call that exceeds the budget.
    pub fn exhausted(&self) -> Error {
        let memory = &self.connection.share.memory;
        let (what, limit) = (memory.limit_name.to_owned(), memory.bytes_max as u64);
        Error::Overloaded { what, limit, retry_after: RETRY_AFTER }
    }
}

impl Drop for CallMemory {
    fn drop(&mut self) {
        self.connection.share.release(*self.held.get_mut());
        self.connection.calls.all.fetch_sub(1, Relaxed);

        let room_bytes = *self.room_bytes.get_mut();
        if room_bytes > 0 {
            self.connection.share.memory.room.call_bytes.fetch_sub(room_bytes, Relaxed);
        }

        let overdraft = *self.overdraft.get_mut();
        if overdraft > 0 {
            self.connection.share.memory.overdraft.fetch_sub(overdraft, Relaxed);
        }

        let claimed = LongLived::ALL.into_iter().filter(|kind| self.claimed[*kind as usize].load(Relaxed));
        for count in claimed.flat_map(|kind| self.counts_of(kind)) {
            count.fetch_sub(1, Relaxed);
        }
    }
}

/// Keeps a response and its call charged to the budget until it is dropped.
pub struct Charge {
    memory: Arc<CallMemory>,
    bytes: usize,
}

impl Drop for Charge {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.memory.release(self.bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn connections(memory: &Arc<Memory>, count: usize) -> Vec<Arc<Connection>> {
        (0..count).map(|_| Arc::new(Connection::new(memory.clone(), None))).collect()
    }

    #[test]
    fn a_connection_gets_at_most_half_the_budget_and_small_requests_always_fit() {
        let memory = Arc::new(Memory::new("limits.test", 64 * MIB));
        let connections = connections(&memory, 16);
        let calls: Vec<_> = connections.iter().map(|one| CallMemory::new(one.clone())).collect();
        assert!(calls[0].try_hold(31 * MIB).is_ok());
        let refused = calls[0].try_hold(MIB).expect_err("more than half");
        assert_eq!(refused.to_string(), "overloaded: limits.test is at its limit of 67108864");
        assert!(calls[1].try_hold(16 * MIB).is_ok());
        assert!(calls[2].try_hold(2 * MIB).is_err(), "three quarters are taken");
        let small = calls[2..6].iter().map(|call| call.try_hold(MIB / 2));
        assert!(small.into_iter().all(|held| held.is_ok()), "each connection has a reserved share");
        assert!(calls[0].must_yield() && !calls[2].must_yield());
        drop(calls);
        assert_eq!(memory.held(), 0);
    }

    #[test]
    fn long_lived_calls_leave_room_for_short_ones_and_return_their_own() {
        let memory = Arc::new(Memory::new("limits.test", 128 * MIB));
        let connections = connections(&memory, 16);
        let fill = |connection: &Arc<Connection>, kind| -> Vec<_> {
            let calls = std::iter::repeat_with(|| CallMemory::new(connection.clone()));
            calls.take_while(|call| call.claim(kind).is_ok()).collect()
        };
        for _ in 0..2 {
            let watches: Vec<_> = connections.iter().map(|one| fill(one, LongLived::Watch)).collect();
            let waiters = fill(&connections[0], LongLived::Waiter);
            let renewals = fill(&connections[0], LongLived::Requests);
            assert_eq!(
                [&watches[0], &watches[1], &watches[15], &waiters, &renewals].map(Vec::len),
                [4096, 4096, 128, 512, 256]
            );
            assert!(connections.iter().all(|one| CallMemory::new(one.clone()).check(2 * MIB).is_ok()));
        }
    }

    #[test]
    fn calls_yield_only_while_that_helps_a_refused_call() {
        let call = CallMemory::limited(16 * MIB);
        call.hold(6 * MIB);
        assert!(call.check(9 * MIB).is_err() && !call.must_yield());
        assert!(call.check(3 * MIB).is_err() && call.must_yield());
        call.release(2 * MIB);
        assert!(!call.must_yield());
    }

    #[test]
    fn the_total_stays_accurate_over_many_small_changes() {
        let memory = Arc::new(Memory::new("limits.test", 64 * MIB));
        let connections = connections(&memory, 2);
        let calls: Vec<_> = (0..1000).map(|n| CallMemory::new(connections[n % 2].clone())).collect();
        let counted = connections.iter().map(|one| one.share.held()).sum::<usize>();
        assert_eq!(counted, 1000 * CALL_BYTES);
        assert!(counted - memory.held() < 2 * BLOCK_BYTES);
        drop(calls);
        assert_eq!((memory.held(), connections[0].share.held()), (0, 0));
    }
}
