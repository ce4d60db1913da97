//! Tracks a port's open connections, and decides who gets one at the limit.
//!
//! A connection normally has a *slot*. If none is free or long idle, a newcomer is admitted as a *guest*. It can make short
//! calls, such as an operator's or a renewal, and is told why it cannot make long-lived ones. Newer guests evict older ones.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, HashMap},
    net::IpAddr,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use quorate_types::Error;
use quorate_types::caller::Caller;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{
    inbox::Inboxes,
    long_lived::OpenCalls,
    memory::{Memory, Share},
    room::Allowance,
    waiting::Queue,
};

/// How long an idle connection keeps its slot after its last use. Otherwise clients would evict each other before
/// their first call.
const RECENT_USE_MS: u64 = 5000;

/// How long an idle connection keeps its slot if a lease has been renewed on it.
const RECENT_RENEWAL_MS: u64 = 60_000;

/// The pause after a search for a slot has failed. A search visits all connections.
const SEARCH_PAUSE_MS: u64 = 100;

/// The fewest guests that a port admits. A large port admits a sixteenth of its limit.
const GUESTS_MIN: usize = 8;

/// At most `1 / SHED_FRACTION` of the connections are shed at a time, because that may already free enough memory.
const SHED_FRACTION: usize = 8;

/// Limits of one port.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The maximum number of connections, if their [`Room`](super::Room) is large enough. Guests and those that are closing
    /// do not count, so the total can exceed this by an eighth.
    pub connections_max: usize,
    /// The name under which error messages report `bytes_max`.
    pub bytes_name: &'static str,
    /// The memory budget shared by all calls, in bytes.
    pub bytes_max: usize,
}

/// The open connections on a port.
#[derive(Debug)]
pub struct Connections {
    max: usize,
    memory: Arc<Memory>,
    open: Mutex<Open>,
    opened: Instant,
    /// Whether every caller has full access, like the program that embeds the member.
    is_trusted: bool,
}

#[derive(Debug, Default)]
struct Open {
    last_id: u64,
    by_id: BTreeMap<u64, Arc<Connection>>,
    /// The number of evicted connections that are still closing.
    closing: usize,
    /// The connections without a slot that are not closing.
    guests: BTreeSet<u64>,
    /// The number of slots of each address.
    by_address: HashMap<Option<IpAddr>, usize>,
    /// When the next search for idle connections may begin.
    next_idle_search_ms: u64,
}

/// An open connection.
#[derive(Debug)]
pub struct Connection {
    /// The connection's number, which is unique on its port.
    pub id: u64,
    /// The address of the client, if the transport knows it.
    pub address: Option<IpAddr>,
    /// The user that the client's verified certificate names, or [`Caller::Trusted`] on a trusted port.
    pub certified: OnceLock<Caller>,
    /// The memory held by this connection's calls.
    pub share: Share,
    pub(super) calls: OpenCalls,
    /// The request bodies that are still arriving.
    pub inboxes: Inboxes,
    pub(super) queue: Queue,
    received: AtomicU64,
    sent: AtomicU64,
    /// When the last call began, in milliseconds since the port was opened. Before the first call, this is
    /// when the connection was accepted.
    used_at_ms: AtomicU64,
    has_renewed: AtomicBool,
    is_http1: AtomicBool,
    /// Whether the client has missed a ping, and sent nothing since.
    is_silent: AtomicBool,
    port: Weak<Connections>,
    close: CancellationToken,
}

impl Connection {
    pub fn new(memory: Arc<Memory>, address: Option<IpAddr>) -> Connection {
        Connection {
            id: 0,
            address,
            certified: OnceLock::new(),
            share: Share::new(memory),
            calls: OpenCalls::default(),
            inboxes: Inboxes::default(),
            queue: Queue::default(),
            received: AtomicU64::new(0),
            sent: AtomicU64::new(0),
            used_at_ms: AtomicU64::new(0),
            has_renewed: AtomicBool::new(false),
            is_http1: AtomicBool::new(false),
            is_silent: AtomicBool::new(false),
            port: Weak::new(),
            close: CancellationToken::new(),
        }
    }

    /// Counts bytes that have arrived. Only the connection's own task calls this, so the separate load and
    /// store cannot race.
    pub fn record_received(&self, bytes: usize) {
        self.received.store(self.received() + bytes as u64, Relaxed);
        if bytes > 0 {
            self.is_silent.store(false, Relaxed);
        }
    }

    /// Records that the client has missed a ping. Until it sends something, a newcomer can take its slot.
    pub(super) fn record_silence(&self) {
        self.is_silent.store(true, Relaxed);
    }

    /// Returns the number of bytes received.
    pub fn received(&self) -> u64 {
        self.received.load(Relaxed)
    }

    /// Counts bytes that were written.
    pub fn record_sent(&self, bytes: usize) {
        self.sent.fetch_add(bytes as u64, Relaxed);
    }

    /// Returns the total number of bytes sent and received.
    pub fn moved(&self) -> u64 {
        self.received() + self.sent.load(Relaxed)
    }

    /// Resolves when the connection is evicted.
    pub async fn evicted(&self) {
        self.close.cancelled().await;
    }

    pub(super) fn is_closing(&self) -> bool {
        self.close.is_cancelled()
    }

    /// Records that the connection carries only one call at a time. Call this before its first call.
    pub(super) fn note_http1(&self) {
        self.is_http1.store(true, Relaxed);
    }

    pub(super) fn is_http1(&self) -> bool {
        self.is_http1.load(Relaxed)
    }

    /// Records that a lease depends on this connection, which protects its slot.
    pub fn record_renewal(&self) {
        self.has_renewed.store(true, Relaxed);
    }

    /// Makes sure that the connection has a slot, before a call that needs it for long.
    ///
    /// # Errors
    /// `Overloaded` if the port is at its limit.
    pub fn claim_slot(&self) -> Result<(), Error> {
        let Some(port) = self.port.upgrade() else { return Ok(()) };
        let mut open = port.open.lock();
        if !open.guests.contains(&self.id) {
            return Ok(());
        }

        if open.evict_idle(port.max(), port.now_ms()) || open.evict_greedy(self.address) {
            open.give_slot(self);
            return Ok(());
        }
        Err(self.port_is_full())
    }

    /// Checks that a call which waits on this connection leaves slots for other clients.
    pub(super) fn check_occupancy(&self, allowance: Allowance) -> Result<(), Error> {
        let Some(port) = self.port.upgrade().filter(|_| self.is_http1()) else { return Ok(()) };

        let occupied = port.memory.room().occupied.load(Relaxed);
        if occupied < allowance.of(port.max) { Ok(()) } else { Err(self.port_is_full()) }
    }

    pub(super) fn port_is_full(&self) -> Error {
        let what = "limits.connections_max".to_owned();
        let limit = self.port.upgrade().map_or(0, |port| port.max() as u64);
        Error::Overloaded { what, limit, retry_after: Duration::from_secs(1) }
    }

    fn is_unused(&self, now_ms: u64) -> bool {
        let recent = if self.has_renewed.load(Relaxed) { RECENT_RENEWAL_MS } else { RECENT_USE_MS };
        let is_idle = !self.is_busy() && now_ms >= self.used_at_ms.load(Relaxed) + recent;
        is_idle || self.is_silent.load(Relaxed)
    }

    pub(super) fn is_busy(&self) -> bool {
        self.share.held() > 0
    }
}

impl Connections {
    pub fn new(limits: &Limits) -> Arc<Connections> {
        Connections::with_trust(limits, false)
    }

    /// Creates the connections of a port that only the member's own user can reach. Its callers need no credentials.
    pub fn trusted(limits: &Limits) -> Arc<Connections> {
        Connections::with_trust(limits, true)
    }

    fn with_trust(limits: &Limits, is_trusted: bool) -> Arc<Connections> {
        Arc::new(Connections {
            max: limits.connections_max,
            memory: Arc::new(Memory::new(limits.bytes_name, limits.bytes_max)),
            open: Mutex::default(),
            opened: Instant::now(),
            is_trusted,
        })
    }

    /// The number of open connections.
    pub fn count(&self) -> usize {
        self.open.lock().by_id.len()
    }

    /// The number of bytes that the open connections have sent and received.
    pub fn moved(&self) -> u64 {
        self.open.lock().by_id.values().map(|connection| connection.moved()).sum()
    }

    /// The maximum number of connections. It is below the configured limit while there is no room for that many.
    pub fn max(&self) -> usize {
        self.max.min(self.memory.room().connections_max().max(1))
    }

    /// The number of connections that have a slot beyond the maximum, because that has dropped.
    pub fn excess(&self) -> usize {
        self.open.lock().slots().saturating_sub(self.max())
    }

    /// Evicts a part of the [excess](Connections::excess), and returns how many connections that is. Those on which a lease
    /// depends go last.
    pub fn shed(&self) -> usize {
        let mut open = self.open.lock();
        let slots = open.slots();
        let count = slots.saturating_sub(self.max()).min(slots.div_ceil(SHED_FRACTION));

        if !open.evict_where(count, |_, connection| !connection.has_renewed.load(Relaxed)) {
            open.evict_where(count, |_, _| true);
        }
        slots - open.slots()
    }

    /// Returns the memory budget shared by all connections.
    pub fn memory(&self) -> &Memory {
        &self.memory
    }

    /// Admits a connection from `address`. Returns `None` while too many evicted ones are still closing.
    pub fn admit(self: &Arc<Self>, address: Option<IpAddr>) -> Option<Admitted> {
        let max = self.max();
        let guests_max = (max / 16).max(GUESTS_MIN);
        let mut open = self.open.lock();

        // Evict even if this connection is then refused, so that a later one finds room.
        let has_slot = open.evict_idle(max, self.now_ms());
        if open.by_id.len() >= max.max(open.slots()) + 2 * guests_max {
            return None;
        }
        if !has_slot && open.guests.len() >= guests_max {
            open.evict_guest();
        }

        open.last_id += 1;
        let id = open.last_id;
        let port = Arc::downgrade(self);
        let connection = Arc::new(Connection { id, port, ..Connection::new(self.memory.clone(), address) });
        if self.is_trusted {
            connection.certified.get_or_init(|| Caller::Trusted);
        }

        // Every connection begins as a guest.
        open.by_id.insert(id, connection.clone());
        open.guests.insert(id);
        if has_slot {
            open.give_slot(&connection);
        }

        let admitted = Admitted { connections: self.clone(), connection };
        admitted.record_use();
        Some(admitted)
    }

    fn now_ms(&self) -> u64 {
        self.opened.elapsed().as_millis() as u64
    }
}

impl Open {
    fn slots(&self) -> usize {
        self.by_id.len() - self.closing - self.guests.len()
    }

    fn has_free_slot(&self, max: usize) -> bool {
        self.slots() < max
    }

    fn give_slot(&mut self, guest: &Connection) {
        let was_guest = self.guests.remove(&guest.id);
        debug_assert!(was_guest, "a connection gets a second slot");
        *self.by_address.entry(guest.address).or_default() += 1;
    }

    fn vacate(&mut self, connection: &Connection) {
        if !self.guests.remove(&connection.id) {
            debug_assert!(self.slots_of(connection.address) > 0, "a slot is freed twice");
            match self.slots_of(connection.address) {
                ..=1 => self.by_address.remove(&connection.address),
                slots => self.by_address.insert(connection.address, slots - 1),
            };
        }
    }

    fn slots_of(&self, address: Option<IpAddr>) -> usize {
        self.by_address.get(&address).copied().unwrap_or(0)
    }

    fn evict(&mut self, connection: &Connection) {
        debug_assert!(!connection.is_closing(), "a connection is evicted twice");
        self.vacate(connection);
        connection.close.cancel();
        self.closing += 1;
    }

    /// Returns whether a slot is free, after evicting unused connections if necessary.
    fn evict_idle(&mut self, max: usize, now_ms: u64) -> bool {
        if !self.has_free_slot(max) && now_ms >= self.next_idle_search_ms {
            // Several go at a time, because choosing them requires a full scan.
            if !self.evict_where(max / 64 + 1, |_, connection| connection.is_unused(now_ms)) {
                self.next_idle_search_ms = now_ms + SEARCH_PAUSE_MS;
            }
        }
        self.has_free_slot(max)
    }

    /// Evicts a connection of an address that has far more slots than the newcomer's, unless a lease depends on it.
    fn evict_greedy(&mut self, newcomer: Option<IpAddr>) -> bool {
        let own = self.slots_of(newcomer);
        self.by_address.values().any(|slots| is_far_more(*slots, own))
            && self.evict_where(1, |slots, connection| {
                is_far_more(slots, own) && !connection.has_renewed.load(Relaxed)
            })
    }

    /// Evicts up to `count` connections with a slot, and returns whether there were any. Idle connections go first, then
    /// those of the address with the most slots, then the least recently used.
    fn evict_where(&mut self, count: usize, may_go: impl Fn(usize, &Connection) -> bool) -> bool {
        let staying = self.by_id.values().filter(|it| !it.is_closing() && !self.guests.contains(&it.id));
        let mut chosen: Vec<_> =
            staying.filter(|it| may_go(self.slots_of(it.address), it)).cloned().collect();
        chosen.sort_by_cached_key(|it| {
            (it.is_busy(), Reverse(self.slots_of(it.address)), it.used_at_ms.load(Relaxed))
        });

        for connection in chosen.iter().take(count) {
            self.evict(connection);
        }
        !chosen.is_empty()
    }

    /// Evicts the oldest guest, preferring one that has neither a call nor a lease.
    fn evict_guest(&mut self) {
        let guests = || self.guests.iter().filter_map(|id| self.by_id.get(id));
        // The newer half may not have sent a call yet.
        let idle =
            guests().take(self.guests.len() / 2).find(|it| !it.is_busy() && !it.has_renewed.load(Relaxed));
        if let Some(guest) = idle.or(guests().next()).cloned() {
            self.evict(&guest);
        }
    }
}

/// Compares the connection counts of two addresses. The margin keeps similar addresses from evicting each
/// other alternately.
fn is_far_more(connections: usize, other: usize) -> bool {
    connections > 2 * (other + 1)
}

/// A guard that counts a connection as open until it is dropped.
#[derive(Debug)]
pub struct Admitted {
    connections: Arc<Connections>,
    pub connection: Arc<Connection>,
}

impl Admitted {
    /// Marks the connection as just used.
    pub fn record_use(&self) {
        self.connection.used_at_ms.store(self.connections.now_ms(), Relaxed);
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        let mut open = self.connections.open.lock();
        if self.connection.is_closing() {
            // The eviction has already freed the slot.
            open.closing -= 1;
        } else {
            open.vacate(&self.connection);
        }
        open.by_id.remove(&self.connection.id);
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::{super::memory::CallMemory, *};

    fn full(max: usize) -> Arc<Connections> {
        Connections::new(&Limits { connections_max: max, bytes_name: "limits.test", bytes_max: 1 << 30 })
    }

    fn address(last: u8) -> Option<IpAddr> {
        Some(Ipv4Addr::new(10, 0, 0, last).into())
    }

    async fn admit(connections: &Arc<Connections>, last: u8) -> Admitted {
        tokio::time::advance(Duration::from_millis(1)).await;
        connections.admit(address(last)).expect("a free slot")
    }

    fn is_closing(admitted: &Admitted) -> bool {
        admitted.connection.is_closing()
    }

    #[tokio::test(start_paused = true)]
    async fn the_longest_idle_connection_is_evicted_at_the_limit() {
        let connections = full(4);
        let old = [admit(&connections, 1).await, admit(&connections, 1).await, admit(&connections, 1).await];
        let lonely = admit(&connections, 2).await;
        tokio::time::advance(Duration::from_millis(RECENT_USE_MS)).await;
        old[0].record_use();
        let new = admit(&connections, 3).await;
        assert_eq!(old.each_ref().map(is_closing), [false, true, false], "the first was used recently");
        assert!(!is_closing(&lonely) && !is_closing(&new), "address 1 has the most connections");
        assert_eq!(connections.count(), 5);
        drop(old);
        assert_eq!((connections.count(), connections.open.lock().closing), (2, 0));
    }

    /// Fills a port with busy connections from `addresses` addresses.
    fn fill(connections: &Arc<Connections>, addresses: usize) -> Vec<(Admitted, Arc<CallMemory>)> {
        let admitted =
            (0..connections.max()).map(|n| connections.admit(address((n % addresses) as u8)).unwrap());
        admitted
            .map(|one| {
                let call = CallMemory::new(one.connection.clone());
                (one, call)
            })
            .collect()
    }

    #[tokio::test(start_paused = true)]
    async fn two_busy_addresses_neither_lock_out_a_third_nor_evict_each_other() {
        let connections = full(16);
        let old = fill(&connections, 2);
        let gets_slot = |last| connections.admit(address(last)).unwrap().connection.claim_slot().is_ok();
        assert!(!gets_slot(0) && !gets_slot(1));
        let new = admit(&connections, 2).await;
        new.connection.claim_slot().unwrap();
        assert!(
            !gets_slot(0) && !gets_slot(1) && !is_closing(&new),
            "the newcomer has time for its first call"
        );
        assert_eq!(old.iter().filter(|(one, _)| is_closing(one)).count(), 1);
        tokio::time::advance(Duration::from_millis(RECENT_USE_MS)).await;
        assert!(gets_slot(0) && is_closing(&new));
    }

    #[tokio::test(start_paused = true)]
    async fn holders_keep_their_slots_and_guests_evict_only_each_other() {
        let connections = full(64);
        let holders = fill(&connections, 1);
        holders.iter().for_each(|(one, _)| one.connection.record_renewal());
        let mut guests = Vec::new();
        for last in 0..50 {
            let guest = admit(&connections, last).await;
            assert!(matches!(guest.connection.claim_slot(), Err(Error::Overloaded { limit: 64, .. })));
            guests.push(guest);
            guests.retain(|guest| !is_closing(guest));
        }
        assert!(guests.len() == GUESTS_MIN && !holders.iter().any(|(one, _)| is_closing(one)));
        drop(holders);
        assert!(guests.iter().all(|guest| guest.connection.claim_slot().is_ok()));
    }
}
