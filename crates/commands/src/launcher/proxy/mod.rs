//! A network with fault injection: TCP proxies between the members, and between clients and
//! members.
//!
//! There is one proxy for each ordered pair of members. The `peer_dial` setting makes a member dial its peers
//! through these proxies. Each member also has a client proxy, and advertises that proxy's address.
//!
//! Faults are independent: ending one does not heal another. A cut behaves like a network that
//! drops packets: traffic stalls, connections stay open, and the delayed bytes arrive once the cut
//! heals. A cut applies to one direction, so cutting from A to B blocks both A's requests to B and
//! A's answers to B's requests. TCP hides the loss of individual packets, so lossy links drop whole
//! connections instead.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use quorate_common::env::random;
use quorate_types::NodeId;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::{mpsc, watch},
    task::JoinSet,
    time::Instant,
};

/// A direction of traffic, as `(sender, receiver)`. All clients share the id [`CLIENTS`].
pub type Direction = (NodeId, NodeId);

/// The id that stands for all clients in a [`Direction`].
pub const CLIENTS: NodeId = 0;

/// A fault on a link.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum LinkFault {
    /// All traffic is blocked.
    Cut,
    /// All traffic is delayed by this duration.
    Delay(Duration),
    /// The bandwidth is limited to this many bytes per second, which all connections in a direction share.
    Throttle(u64),
    /// The connection is closed with this probability each time the proxy reads a chunk of bytes.
    Lossy(f64),
}

/// Identifies an injected fault so that it can be ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkFaultId(u64);

/// The active faults on all links.
#[derive(Clone, Default)]
struct Faults {
    next_id: u64,
    active: BTreeMap<LinkFaultId, (BTreeSet<Direction>, LinkFault)>,
    /// The active faults that make a lossy link silent. See [`Network::inject_silent_loss`].
    silent: BTreeSet<LinkFaultId>,
    /// The number of resets in each direction. A connection closes when the count for either of its
    /// directions increases.
    resets: BTreeMap<Direction, u64>,
}

/// The combined effect of all faults in one direction.
#[derive(Default)]
struct Effect {
    is_cut: bool,
    delay: Duration,
    /// The transmission time of a byte. Zero without a throttle.
    seconds_per_byte: f64,
    /// The probability, per chunk, that the connection is closed.
    loss: f64,
    /// Whether a connection that has lost a chunk stays open for now.
    is_silent: bool,
}

impl Faults {
    fn effect(&self, direction: Direction) -> Effect {
        let mut effect = Effect::default();
        for (id, (_, fault)) in self.active.iter().filter(|(_, (affected, _))| affected.contains(&direction))
        {
            effect.is_silent |= self.silent.contains(id);
            match fault {
                LinkFault::Cut => effect.is_cut = true,
                LinkFault::Delay(delay) => effect.delay += *delay,
                LinkFault::Throttle(rate) => effect.seconds_per_byte += 1.0 / (*rate).max(1) as f64,
                LinkFault::Lossy(loss) => effect.loss = effect.loss.max(*loss),
            }
        }
        effect
    }

    /// Returns the number of resets in this direction and its reverse, combined.
    fn resets(&self, (from, to): Direction) -> u64 {
        let resets = |direction| self.resets.get(&direction).copied().unwrap_or_default();
        resets((from, to)) + resets((to, from))
    }
}

#[derive(Debug, Default)]
struct TrafficCounters {
    connections: AtomicU64,
    chunks: AtomicU64,
    held: AtomicU64,
    delayed: AtomicU64,
    closed: AtomicU64,
    /// When a throttled direction has transmitted all chunks that it has accepted.
    busy_until: Mutex<Option<Instant>>,
}

/// Cumulative traffic counters for a set of directions. If a counter does not grow during a fault,
/// the fault had no effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Connections that were opened.
    pub connections: u64,
    /// Chunks and connections that a cut has held up.
    pub held: u64,
    /// Chunks that were delayed or throttled.
    pub delayed: u64,
    /// Connections that were closed by a reset or a lossy link.
    pub closed: u64,
}

/// All proxies of a cluster. Dropping it stops them.
pub struct Network {
    faults: watch::Sender<Faults>,
    /// The proxy addresses, keyed by the dialler and the target.
    proxies: BTreeMap<Direction, String>,
    traffic: BTreeMap<Direction, Arc<TrafficCounters>>,
    _tasks: JoinSet<()>,
}

impl Network {
    /// Starts the proxies. The maps contain the members' real peer and client addresses.
    ///
    /// # Errors
    /// Fails if no port is free.
    pub async fn start(
        peer_addrs: &BTreeMap<NodeId, String>,
        client_addrs: &BTreeMap<NodeId, String>,
    ) -> io::Result<Network> {
        let ids = peer_addrs.keys().copied();
        let pairs = ids.flat_map(|from| peer_addrs.iter().map(move |(to, addr)| ((from, *to), addr)));
        let pairs = pairs.filter(|((from, to), _)| from != to);
        let targets = pairs.chain(client_addrs.iter().map(|(to, addr)| ((CLIENTS, *to), addr)));
        let (faults, _) = watch::channel(Faults::default());
        let (mut proxies, mut tasks, mut traffic) = (BTreeMap::new(), JoinSet::new(), BTreeMap::new());
        for ((from, to), target) in targets {
            let listener = TcpListener::bind("127.0.0.1:0").await?;
            proxies.insert((from, to), listener.local_addr()?.to_string());
            let mut flow = |direction| {
                let counters: &Arc<TrafficCounters> = traffic.entry(direction).or_default();
                Flow { direction, counters: counters.clone() }
            };
            let link = Link { requests: flow((from, to)), answers: flow((to, from)), target: target.clone() };
            tasks.spawn(serve(listener, link, faults.subscribe()));
        }
        Ok(Network { faults, proxies, traffic, _tasks: tasks })
    }

    /// Returns the part of a member's configuration file that makes it dial its peers through the
    /// proxies.
    pub fn peer_dial_config(&self, from: NodeId) -> String {
        let own = self.proxies.iter().filter(|((source, _), _)| *source == from);
        let lines: String = own.map(|((_, to), addr)| format!("{to} = \"{addr}\"\n")).collect();
        format!("[peer_dial]\n{lines}")
    }

    /// Returns the address at which clients reach a member through its proxy. `None` if there is no
    /// such proxy.
    pub fn client_addr(&self, member: NodeId) -> Option<&str> {
        self.proxies.get(&(CLIENTS, member)).map(String::as_str)
    }

    /// Returns the proxy through which member `from` dials member `to`.
    pub fn peer_addr(&self, from: NodeId, to: NodeId) -> Option<&str> {
        self.proxies.get(&(from, to)).map(String::as_str)
    }

    /// Returns the total traffic in the given directions.
    pub fn traffic(&self, directions: &[Direction]) -> Traffic {
        let mut sum = Traffic::default();
        for counters in directions.iter().filter_map(|direction| self.traffic.get(direction)) {
            sum.connections += counters.connections.load(Ordering::Relaxed);
            sum.held += counters.held.load(Ordering::Relaxed);
            sum.delayed += counters.delayed.load(Ordering::Relaxed);
            sum.closed += counters.closed.load(Ordering::Relaxed);
        }
        sum
    }

    /// Returns the number of chunks that have been sent in a direction. A small message is usually one chunk.
    pub fn chunks(&self, direction: Direction) -> u64 {
        self.traffic.get(&direction).map_or(0, |counters| counters.chunks.load(Ordering::Relaxed))
    }

    /// Injects a fault into these directions until [`Network::end`] or [`Network::heal`].
    pub fn inject(&self, directions: impl IntoIterator<Item = Direction>, fault: LinkFault) -> LinkFaultId {
        let directions = directions.into_iter().collect();
        let mut id = LinkFaultId(0);
        self.faults.send_modify(|faults| {
            faults.next_id += 1;
            id = LinkFaultId(faults.next_id);
            faults.active.insert(id, (directions, fault));
        });
        id
    }

    /// Like [`LinkFault::Lossy`], but a connection that loses a chunk is closed only when the fault ends. Until then,
    /// it carries nothing more in that direction, so the receiver times out.
    pub fn inject_silent_loss(
        &self,
        directions: impl IntoIterator<Item = Direction>,
        loss: f64,
    ) -> LinkFaultId {
        let id = self.inject(directions, LinkFault::Lossy(loss));
        self.faults.send_modify(|faults| {
            faults.silent.insert(id);
        });
        id
    }

    /// Cuts all links between a member and its peers. Clients still reach it.
    pub fn isolate(&self, member: NodeId) -> LinkFaultId {
        let touches = |(from, to): &Direction| *from == member || *to == member;
        self.inject(self.between_members().into_iter().filter(touches), LinkFault::Cut)
    }

    /// Returns every ordered pair of members.
    pub fn between_members(&self) -> Vec<Direction> {
        self.proxies.keys().copied().filter(|(from, _)| *from != CLIENTS).collect()
    }

    /// Ends a fault. Does nothing if it has already ended.
    pub fn end(&self, id: LinkFaultId) {
        self.faults.send_modify(|faults| {
            faults.active.remove(&id);
            faults.silent.remove(&id);
        });
    }

    /// Ends all faults.
    pub fn heal(&self) {
        self.faults.send_modify(|faults| {
            faults.active.clear();
            faults.silent.clear();
        });
    }

    /// Closes all connections that use these directions. New ones can be opened immediately.
    pub fn reset(&self, directions: impl IntoIterator<Item = Direction>) {
        self.faults.send_modify(|faults| {
            for direction in directions {
                *faults.resets.entry(direction).or_default() += 1;
            }
        });
    }

    /// Returns all directions between two groups of members, both ways.
    pub fn between(one: &[NodeId], other: &[NodeId]) -> Vec<Direction> {
        let pairs = one.iter().flat_map(|a| other.iter().flat_map(move |b| [(*a, *b), (*b, *a)]));
        pairs.filter(|(a, b)| a != b).collect()
    }
}

/// The path that connections take from one dialler to one target.
#[derive(Clone)]
struct Link {
    requests: Flow,
    answers: Flow,
    /// The real address of the target.
    target: String,
}

/// One direction of a link.
#[derive(Clone)]
struct Flow {
    direction: Direction,
    counters: Arc<TrafficCounters>,
}

impl Flow {
    /// Queues a chunk behind those of all connections in this direction. Returns when it is transmitted.
    fn transmit(&self, transmission: Duration) -> Instant {
        let now = Instant::now();
        if transmission.is_zero() {
            return now;
        }
        let mut busy_until = self.counters.busy_until.lock();
        let done = busy_until.map_or(now, |busy_until| busy_until.max(now)) + transmission;
        *busy_until.insert(done)
    }

    /// Waits while the direction is cut.
    async fn wait_uncut(&self, faults: &mut watch::Receiver<Faults>) -> io::Result<()> {
        if faults.borrow().effect(self.direction).is_cut {
            self.counters.held.fetch_add(1, Ordering::Relaxed);
        }
        let uncut = faults.wait_for(|faults| !faults.effect(self.direction).is_cut).await;
        uncut.map(drop).map_err(io::Error::other)
    }
}

/// Accepts connections on a link.
async fn serve(listener: TcpListener, link: Link, faults: watch::Receiver<Faults>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                let Ok((near, _)) = accepted else { continue };
                connections.spawn(forward_until_reset(near, link.clone(), faults.clone()));
            }
            Some(_) = connections.join_next() => {}
        }
    }
}

async fn forward_until_reset(near: TcpStream, link: Link, mut faults: watch::Receiver<Faults>) {
    let direction = link.requests.direction;
    let resets = faults.borrow().resets(direction);
    let mut reset = faults.clone();
    tokio::select! {
        _ = forward(near, &link, &mut faults) => {}
        _ = reset.wait_for(|faults| faults.resets(direction) != resets) => {
            link.requests.counters.closed.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// How long a cut holds up a new connection before it is closed. Members dial again and again, so a long cut would
/// otherwise use up the descriptors of this process.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(15);

/// Connects to the target and copies bytes both ways until one side closes the connection.
async fn forward(near: TcpStream, link: &Link, faults: &mut watch::Receiver<Faults>) -> io::Result<()> {
    // A TCP handshake needs both directions.
    let handshake = async {
        link.requests.wait_uncut(faults).await?;
        link.answers.wait_uncut(faults).await
    };
    tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await??;
    let far = TcpStream::connect(&link.target).await?;
    link.requests.counters.connections.fetch_add(1, Ordering::Relaxed);
    // Nagle's algorithm would delay small messages by up to 40 ms.
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    let (near_read, near_write) = near.into_split();
    let (far_read, far_write) = far.into_split();
    // When one side closes, close the other too, so that peers notice a dead process.
    tokio::select! {
        ended = copy(near_read, far_write, &link.requests, faults.clone()) => ended,
        ended = copy(far_read, near_write, &link.answers, faults.clone()) => ended,
    }
}

/// The maximum number of chunks buffered in each direction of a connection. If the buffer is full, the proxy
/// stops reading.
const CHUNKS_MAX: usize = 1024;

const CHUNK_BYTES: usize = 16 << 10;

/// How far a connection may queue ahead on a throttled link. The queue is short, so that a busy connection
/// does not starve the others. Its remaining bytes wait in the sender's socket.
const QUEUE_TIME: Duration = Duration::from_millis(40);

/// Bytes in transit, and when they arrive.
struct Chunk {
    arrives_at: Instant,
    bytes: Vec<u8>,
}

/// Copies bytes from `source` to `sink` and applies the faults for that direction.
async fn copy(
    source: impl AsyncRead + Unpin,
    sink: impl AsyncWrite + Unpin,
    flow: &Flow,
    faults: watch::Receiver<Faults>,
) -> io::Result<()> {
    // Reading and writing are separate, so that a delay adds latency without limiting throughput.
    let (sender, receiver) = mpsc::channel(CHUNKS_MAX);
    let read = read_chunks(source, sender, flow, faults.clone());
    tokio::try_join!(read, write_chunks(sink, receiver, flow, faults))?;
    Ok(())
}

/// Reads chunks until EOF and schedules the arrival of each.
async fn read_chunks(
    mut source: impl AsyncRead + Unpin,
    chunks: mpsc::Sender<Chunk>,
    flow: &Flow,
    mut faults: watch::Receiver<Faults>,
) -> io::Result<()> {
    let mut last_arrival = Instant::now();
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        let bytes = match source.read(&mut buffer).await? {
            0 => return Ok(()),
            len => buffer[..len].to_vec(),
        };
        flow.counters.chunks.fetch_add(1, Ordering::Relaxed);
        let Effect { delay, seconds_per_byte, loss, .. } = faults.borrow().effect(flow.direction);
        let transmission = Duration::from_secs_f64(bytes.len() as f64 * seconds_per_byte);
        // A seed would not make losses reproducible, because chunk boundaries depend on timing.
        if loss > 0.0 && random() as f64 <= loss * u64::MAX as f64 {
            flow.counters.closed.fetch_add(1, Ordering::Relaxed);
            let _ = faults.wait_for(|faults| !faults.effect(flow.direction).is_silent).await;
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        if !(transmission + delay).is_zero() {
            flow.counters.delayed.fetch_add(1, Ordering::Relaxed);
        }
        let transmitted = flow.transmit(transmission);
        // Chunks stay in order even if a delay ends between them.
        last_arrival = last_arrival.max(transmitted + delay);
        if chunks.send(Chunk { arrives_at: last_arrival, bytes }).await.is_err() {
            return Ok(());
        }
        if transmitted > Instant::now() + QUEUE_TIME {
            tokio::time::sleep_until(transmitted - QUEUE_TIME).await;
        }
    }
}

/// Writes each chunk when it arrives, and waits while the direction is cut.
async fn write_chunks(
    mut sink: impl AsyncWrite + Unpin,
    mut chunks: mpsc::Receiver<Chunk>,
    flow: &Flow,
    mut faults: watch::Receiver<Faults>,
) -> io::Result<()> {
    while let Some(chunk) = chunks.recv().await {
        // Timers round up to the next millisecond, even for a time that has passed.
        if chunk.arrives_at > Instant::now() {
            tokio::time::sleep_until(chunk.arrives_at).await;
        }
        flow.wait_uncut(&mut faults).await?;
        sink.write_all(&chunk.bytes).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
