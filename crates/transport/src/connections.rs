//! Tracks a port's open connections. At the connection limit, idle connections are evicted to admit new ones.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
    net::IpAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use parking_lot::Mutex;
use quorate_store::state::Caller;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{
    inbox::Inboxes,
    memory::{Memory, Share},
};

/// An idle connection is protected from eviction for this long after its last use, provided that another
/// address has far more connections than its address. Otherwise new clients would lose their slots before
/// their first call.
const RECENT_USE_MS: u64 = 5000;

/// Limits of one port.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The maximum number of connections. Those that are closing do not count, so the total can
    /// briefly exceed this by an eighth.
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
}

#[derive(Debug, Default)]
struct Open {
    last_id: u64,
    by_id: BTreeMap<u64, Arc<Connection>>,
    /// The number of evicted connections that are still closing.
    closing: usize,
}

/// An open connection.
#[derive(Debug)]
pub struct Connection {
    /// Unique among the connections on a port.
    pub id: u64,
    /// The address of the client, if the transport knows it.
    pub address: Option<IpAddr>,
    /// The user that the client's verified certificate names.
    pub certified: OnceLock<Caller>,
    /// The memory held by this connection's calls.
    pub share: Share,
    /// The request bodies that are still arriving.
    pub inboxes: Inboxes,
    received: AtomicU64,
    sent: AtomicU64,
    /// When the last call began, in milliseconds since the port was opened. Before the first call, this is
    /// when the connection was accepted.
    used_at_ms: AtomicU64,
    close: CancellationToken,
}

impl Connection {
    pub fn new(memory: Arc<Memory>, address: Option<IpAddr>) -> Connection {
        Connection {
            id: 0,
            address,
            certified: OnceLock::new(),
            share: Share::new(memory),
            inboxes: Inboxes::default(),
            received: AtomicU64::new(0),
            sent: AtomicU64::new(0),
            used_at_ms: AtomicU64::new(0),
            close: CancellationToken::new(),
        }
    }

    /// Counts bytes that have arrived. Only the connection's own task calls this, so the separate load and
    /// store cannot race.
    pub fn record_received(&self, bytes: usize) {
        self.received.store(self.received() + bytes as u64, Relaxed);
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

    fn is_busy(&self) -> bool {
        self.share.held() > 0
    }
}

impl Connections {
    pub fn new(limits: &Limits) -> Arc<Connections> {
        Arc::new(Connections {
            max: limits.connections_max,
            memory: Arc::new(Memory::new(limits.bytes_name, limits.bytes_max)),
            open: Mutex::default(),
            opened: Instant::now(),
        })
    }

    /// The number of open connections.
    pub fn count(&self) -> usize {
        self.open.lock().by_id.len()
    }

    /// The maximum number of connections.
    pub fn max(&self) -> usize {
        self.max
    }

    /// Returns the memory budget shared by all connections.
    pub fn memory(&self) -> &Memory {
        &self.memory
    }

    /// Admits a connection from `address`, evicting others if the port is at its limit. Returns
    /// `None` if no slot can be freed.
    pub fn admit(self: &Arc<Self>, address: Option<IpAddr>) -> Option<Admitted> {
        let mut open = self.open.lock();
        if open.by_id.len() - open.closing >= self.max {
            open.make_room(self.max, address, self.now_ms());
        }
        if open.by_id.len() - open.closing >= self.max || open.by_id.len() > self.max + self.max / 8 {
            return None;
        }
        open.last_id += 1;
        let id = open.last_id;
        let connection = Arc::new(Connection { id, ..Connection::new(self.memory.clone(), address) });
        open.by_id.insert(id, connection.clone());
        let admitted = Admitted { connections: self.clone(), connection };
        admitted.record_use();
        Some(admitted)
    }

    fn now_ms(&self) -> u64 {
        self.opened.elapsed().as_millis() as u64
    }
}

impl Open {
    /// Evicts several connections at a time, because choosing them requires a full scan.
    fn make_room(&mut self, max: usize, newcomer: Option<IpAddr>, now_ms: u64) {
        for connection in self.eviction_candidates(max, newcomer, now_ms).into_iter().take(batch_size(max)) {
            connection.close.cancel();
            self.closing += 1;
        }
    }

    /// Returns the eviction candidates, best first. Idle connections rank first; ties go to the address with
    /// the most connections, then to the least recently used connection. A busy connection is a candidate
    /// only if its address holds far more slots than the newcomer's. A newcomer whose address holds more than
    /// half of all slots may also evict that address's busy connections, because the address may be a proxy
    /// for all clients.
    fn eviction_candidates(&self, max: usize, newcomer: Option<IpAddr>, now_ms: u64) -> Vec<Arc<Connection>> {
        let staying = || self.by_id.values().filter(|connection| !connection.close.is_cancelled());
        let mut by_address: HashMap<_, usize> = HashMap::new();
        for connection in staying() {
            *by_address.entry(connection.address).or_default() += 1;
        }
        let rank = |connection: &Arc<Connection>| {
            let neighbours = by_address[&connection.address];
            (connection.is_busy(), Reverse(neighbours), connection.used_at_ms.load(Relaxed))
        };
        let own = by_address.get(&newcomer).copied().unwrap_or(0);
        let largest = by_address.values().copied().max().unwrap_or(0);
        let may_close =
            |&(is_busy, Reverse(neighbours), used_at_ms): &(bool, Reverse<usize>, u64)| match is_busy {
                true => is_far_more(neighbours, own) || neighbours.min(own) > max / 2,
                false => !is_far_more(largest, neighbours) || now_ms >= used_at_ms + RECENT_USE_MS,
            };
        let mut ranked: Vec<_> = staying().map(|connection| (rank(connection), connection)).collect();
        ranked.retain(|(rank, _)| may_close(rank));
        ranked.sort_by_key(|(rank, _)| *rank);
        // Evicting a busy connection aborts its calls, so if every address has few connections, evict only
        // one.
        let idle = ranked.partition_point(|((is_busy, ..), _)| !is_busy);
        ranked.truncate(if idle > 0 { idle } else { batch_size(largest) });
        ranked.into_iter().map(|(_, connection)| connection.clone()).collect()
    }
}

/// Returns how many of `connections` are evicted at a time.
fn batch_size(connections: usize) -> usize {
    connections / 64 + 1
}

/// Compares the connection counts of two addresses. The margin keeps similar addresses from evicting each
/// other in turn.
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
        open.by_id.remove(&self.connection.id);
        open.closing -= usize::from(self.connection.close.is_cancelled());
    }
}

#[cfg(test)]
mod tests {
    use std::{net::Ipv4Addr, time::Duration};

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
        admitted.connection.close.is_cancelled()
    }

    #[tokio::test(start_paused = true)]
    async fn the_longest_idle_connection_is_evicted_at_the_limit() {
        let connections = full(4);
        let old = [admit(&connections, 1).await, admit(&connections, 1).await, admit(&connections, 1).await];
        let lonely = admit(&connections, 2).await;
        tokio::time::advance(Duration::from_secs(1)).await;
        old[0].record_use();
        let new = admit(&connections, 3).await;
        assert_eq!(old.each_ref().map(is_closing), [false, true, false], "the first was used recently");
        assert!(!is_closing(&lonely) && !is_closing(&new), "address 1 has the most connections");
        assert_eq!(connections.count(), 5);
        drop(old);
        assert_eq!((connections.count(), connections.open.lock().closing), (2, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn two_busy_addresses_neither_lock_out_a_third_nor_evict_each_other() {
        let connections = full(16);
        let old: Vec<_> = (0..16).map(|n| connections.admit(address(n % 2)).expect("a free slot")).collect();
        let _calls: Vec<_> = old.iter().map(|one| CallMemory::new(one.connection.clone())).collect();
        let both_are_refused = || (0..2).all(|last| connections.admit(address(last)).is_none());
        assert!(both_are_refused());
        let new = admit(&connections, 2).await;
        assert!(both_are_refused() && !is_closing(&new), "the newcomer has time for its first call");
        assert_eq!(old.iter().filter(|one| is_closing(one)).count(), 1);
        tokio::time::advance(Duration::from_millis(RECENT_USE_MS)).await;
        assert!(connections.admit(address(0)).is_some() && is_closing(&new));
    }

    #[tokio::test(start_paused = true)]
    async fn newcomers_evict_a_busy_address_that_holds_the_port_instead_of_each_other() {
        let connections = full(640);
        let hog: Vec<_> = (0..640).map(|_| connections.admit(address(0)).expect("a free slot")).collect();
        let _calls: Vec<_> = hog.iter().map(|one| CallMemory::new(one.connection.clone())).collect();
        let new: Vec<_> = (1..=50).map(|last| connections.admit(address(last)).expect("a slot")).collect();
        assert!(!new.iter().any(is_closing));
    }

    #[tokio::test(start_paused = true)]
    async fn busy_connections_are_kept_unless_their_address_holds_far_more_slots() {
        let connections = full(4);
        let admitted = [1, 1, 2, 2].map(|last| connections.admit(address(last)).expect("a free slot"));
        let calls = admitted.each_ref().map(|one| CallMemory::new(one.connection.clone()));
        assert!(connections.admit(address(3)).is_none(), "all are busy");
        drop(calls);
        drop(admitted);
        let admitted = [1, 1, 1, 2].map(|last| connections.admit(address(last)).expect("a free slot"));
        let _calls = admitted.each_ref().map(|one| CallMemory::new(one.connection.clone()));
        assert!(connections.admit(address(3)).is_some());
        assert!(is_closing(&admitted[0]) && !is_closing(&admitted[3]));
    }
}
