//! Paces the data that is sent to a peer, so that it does not delay heartbeats, votes and read indexes.
//!
//! TCP fills every buffer between two members. On a slow link, a heartbeat would wait for seconds behind a
//! large entry, and a second connection would not help, because the buffers of the network are shared.
//! Appends, forwarded writes, their answers and snapshots are therefore sent in pieces, and `window` limits
//! how many are on their way.
//!
//! The receiver needs no code for pacing. Its answer to any call shows that the earlier bytes of the same connection
//! have arrived, so the sender uses an `Identify` call as a probe (docs/adr/0002-openraft.md, hazard H11).

mod body;
mod window;

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use quorate_types::mutant::Mutant;
use tokio::{
    sync::{Mutex as AsyncMutex, Notify},
    time::{Instant, timeout, timeout_at},
};

pub use self::body::{PacedChannel, pace_response};
use self::window::{Probe, Window};
use super::{
    envelope::Envelope,
    traffic::PeerChannel,
    wire::{IdentifyRequest, peer_client::PeerClient as GrpcClient},
};

/// After this long, a probe counts as failed and no longer holds data back.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// How much a message can grow as it is sent, by gRPC's header and by fields that are filled in late.
const FRAMING_BYTES_MAX: usize = 32;

/// The settings that all links of a member share.
#[derive(Clone, Copy)]
pub struct Pacing {
    /// The heartbeat interval, which limits the wait in the network's queues.
    pub heartbeat: Duration,
    /// When the member's links were set up.
    pub origin: Instant,
}

/// The connection to one peer, and its flow control.
pub struct Link {
    pub channel: PeerChannel,
    pub envelope: Envelope,
    window: Mutex<Window>,
    /// Signalled when a probe ends.
    released: Notify,
    /// Held by the first call that waits for room. The others queue for it, so calls take turns.
    turn: AsyncMutex<()>,
    /// When the peer last answered a probe.
    progressed_at: Mutex<Instant>,
    is_misdirected: AtomicBool,
    /// The process that has last identified itself as the peer on this link, or 0.
    pub process: AtomicU64,
}

impl Link {
    pub fn new(channel: PeerChannel, envelope: Envelope, pacing: Pacing) -> Arc<Link> {
        Arc::new(Link {
            channel,
            envelope,
            window: Mutex::new(Window::new(pacing.heartbeat, pacing.origin)),
            released: Notify::new(),
            turn: AsyncMutex::default(),
            progressed_at: Mutex::new(pacing.origin),
            is_misdirected: AtomicBool::new(false),
            process: AtomicU64::new(0),
        })
    }

    /// Records that another process than the peer answers. The link is then replaced, which resolves its name again.
    pub fn mark_misdirected(&self) {
        self.is_misdirected.store(!Mutant::WrongPeerKept.is_on(), Relaxed);
    }

    pub fn is_misdirected(&self) -> bool {
        self.is_misdirected.load(Relaxed)
    }

    /// Awaits `call` for as long as data keeps arriving at the peer. Returns `None` after `idle_max` without
    /// progress, counted from `since` at the earliest.
    pub async fn unless_idle<T>(
        &self,
        since: Instant,
        idle_max: Duration,
        call: impl Future<Output = T>,
    ) -> Option<T> {
        let mut call = pin!(call);
        let mut deadline = since + idle_max;
        loop {
            if let Ok(answer) = timeout_at(deadline, &mut call).await {
                return Some(answer);
            }
            deadline = *self.progressed_at.lock() + idle_max;
            if deadline <= Instant::now() {
                return None;
            }
        }
    }

    /// Records that the peer has answered a paced message. `bytes` is the size of the message without gRPC's framing.
    pub fn answered(&self, bytes: usize) {
        self.window.lock().answered(bytes + FRAMING_BYTES_MAX, Instant::now());
    }

    /// Returns how many of `wanted` bytes may be sent at once, unless the caller has to wait.
    fn try_take(self: &Arc<Self>, wanted: usize) -> Option<usize> {
        let _turn = self.turn.try_lock().ok()?;
        self.take_from_window(wanted)
    }

    /// Waits until some of `wanted` bytes may be sent, and returns how many.
    async fn take(self: Arc<Self>, wanted: usize) -> usize {
        let _turn = self.turn.lock().await;
        loop {
            if let Some(taken) = self.take_from_window(wanted) {
                return taken;
            }
            self.released.notified().await;
        }
    }

    fn take_from_window(self: &Arc<Self>, wanted: usize) -> Option<usize> {
        let (mut window, now) = (self.window.lock(), Instant::now());
        let taken = window.take(wanted, now);
        if let Some(probe) = window.due_probe(now) {
            // The probe must outlive the call that caused it, because later calls wait for its answer.
            tokio::spawn(self.clone().probe(probe));
        }
        (taken > 0).then_some(taken)
    }

    async fn probe(self: Arc<Self>, probe: Probe) {
        let mut peer = GrpcClient::new(self.channel.clone());
        let answer =
            timeout(PROBE_TIMEOUT, peer.identify(self.envelope.wrap(IdentifyRequest::default()))).await;
        let (mut window, now) = (self.window.lock(), Instant::now());
        window.release(&probe);
        if matches!(answer, Ok(Ok(_))) {
            window.measure(&probe, now);
            *self.progressed_at.lock() = now;
        }
        self.released.notify_one();
    }
}
