//! Decides how many bytes may be on their way to a peer. Nothing here waits or reads a clock.
//!
//! Bytes count as in flight until a *probe* that was sent after them is answered. The probe's round trip
//! shows how long the queue in the network is. The window is sized so that the wait in it stays below the
//! heartbeat interval. This is delay-based congestion control, as in TCP Vegas.

use std::time::Duration;

use tokio::time::Instant;

/// The size of a window without recent measurements. A link of 1 MB/s carries that much to each of four
/// followers within the default heartbeat interval.
const BYTES_MIN: usize = 8 << 10;

/// The largest window. HTTP/2's flow control lets a call send no more than this at once.
const BYTES_MAX: usize = 512 << 10;

/// Limits the window after an idle period. The window resumes at the last size that worked, but at most at the number
/// of bytes that this rate carries in one round trip. Starting small is safer, and costs little if the round trip is
/// short.
const RESUME_BYTES_PER_SEC: f64 = 8e6;

/// A window is sent in this many pieces, so that the link stays busy while a probe returns.
const PIECES: usize = 4;

/// How long a measurement counts. A busy processor delays single probes, so the best recent one decides.
const MEMORY: Duration = Duration::from_millis(100);

/// How often the round trip of the empty link is measured again, in case the route has changed. All windows
/// of a member shrink for that at the same moment, because their links may share a queue.
const EPOCH: Duration = Duration::from_secs(10);

/// The flow control for one peer.
pub struct Window {
    heartbeat: Duration,
    /// When the first epoch began.
    origin: Instant,
    epoch: u64,
    /// The shortest round trip in this epoch.
    round_trip_min: Option<Duration>,
    size: usize,
    sized_at: Instant,
    /// The best measurement since `sized_at`. It becomes the size when the current one is too old.
    next_size: usize,
    /// The size with which the window starts after a pause.
    resume_size: usize,
    /// Offsets in the stream of all paced bytes: the end of the bytes sent, the end of those that a probe was sent
    /// after, and the end of those that no longer count as in flight.
    sent: u64,
    probed: u64,
    confirmed: u64,
    /// The bytes in flight were sent after this moment.
    in_flight_since: Instant,
}

/// A call whose answer confirms that the bytes sent before it have arrived.
pub struct Probe {
    position: u64,
    epoch: u64,
    sent_at: Instant,
    /// The bytes that were in flight ahead of the probe, and the time over which they were sent.
    ahead: u64,
    spread: Duration,
}

impl Window {
    /// Creates a window. All windows of a member must have the same `origin`.
    pub fn new(heartbeat: Duration, origin: Instant) -> Window {
        Window {
            heartbeat,
            origin,
            epoch: 0,
            round_trip_min: None,
            size: BYTES_MIN,
            sized_at: origin,
            next_size: 0,
            resume_size: BYTES_MIN,
            sent: 0,
            probed: 0,
            confirmed: 0,
            in_flight_since: origin,
        }
    }

    /// Returns how many of `wanted` bytes may be sent now, and counts them as sent. Call
    /// [`Window::due_probe`] afterwards, even if the answer is 0.
    pub fn take(&mut self, wanted: usize, now: Instant) -> usize {
        self.forget_outdated(now);
        if self.sent - self.confirmed >= self.size as u64 {
            return 0;
        }
        let taken = wanted.min(self.size / PIECES);
        self.sent += taken as u64;
        taken
    }

    /// Returns a probe to send if a whole piece has been sent since the last one.
    pub fn due_probe(&mut self, now: Instant) -> Option<Probe> {
        if self.sent - self.probed < (self.size / PIECES) as u64 {
            return None;
        }
        self.probed = self.sent;
        let (ahead, spread) = (self.sent - self.confirmed, now - self.in_flight_since);
        Some(Probe { position: self.sent, epoch: self.epoch, sent_at: now, ahead, spread })
    }

    /// Treats the peer's answer to a message of at most `bytes` as proof of its arrival, provided that no other bytes
    /// and no probe are in flight. A series of small messages that are answered one by one thus needs no probes.
    pub fn answered(&mut self, bytes: usize, now: Instant) {
        if self.confirmed == self.probed && self.sent - self.probed <= bytes as u64 {
            (self.confirmed, self.probed, self.in_flight_since) = (self.sent, self.sent, now);
        }
    }

    /// Frees the bytes ahead of a probe that was answered or has failed.
    pub fn release(&mut self, probe: &Probe) {
        if probe.position > self.confirmed {
            (self.confirmed, self.in_flight_since) = (probe.position, probe.sent_at);
        }
    }

    /// Adapts the size to the round trip of a probe that was answered at `now`.
    pub fn measure(&mut self, probe: &Probe, now: Instant) {
        if probe.epoch != self.epoch {
            return;
        }
        let round_trip = now - probe.sent_at;
        let base = self.round_trip_min.map_or(round_trip, |shortest| shortest.min(round_trip));
        self.round_trip_min = Some(base);
        let size = self.fitting_size(probe, base, round_trip).clamp(BYTES_MIN, BYTES_MAX);
        // `size` is also small if the link was nearly idle, which says nothing about its capacity. So the size that has
        // worked before is halved only if the probe has waited in a long queue.
        let proven =
            if round_trip - base > self.queue_max(base) { self.resume_size / 2 } else { self.resume_size };
        self.resume_size =
            proven.max(size).min((base.as_secs_f64() * RESUME_BYTES_PER_SEC) as usize).max(BYTES_MIN);
        let size = size.max(self.resume_size);
        self.next_size = self.next_size.max(size);
        if size >= self.size || now - self.sized_at > MEMORY {
            self.resize(self.next_size, now);
        }
    }

    fn resize(&mut self, size: usize, now: Instant) {
        (self.size, self.sized_at, self.next_size) = (size, now, 0);
    }

    /// Returns the size at which the queue would be as long as is tolerable. `base` is the round trip
    /// without a queue.
    fn fitting_size(&self, probe: &Probe, base: Duration, round_trip: Duration) -> usize {
        let queue_max = self.queue_max(base);
        let target = base + queue_max;
        let growth = match round_trip - base < queue_max / 4 {
            true => 2.0,
            false => target.div_duration_f64(round_trip).min(2.0),
        };
        // Scale the size down if the bytes were sent over much more than a round trip. They never were in the queue
        // together, so they do not show that the link could take them in one burst.
        let density = (target.max(round_trip) * 2).div_duration_f64(probe.spread).min(1.0);
        (probe.ahead as f64 * growth * density) as usize
    }

    /// The longest tolerable wait in the network's queue, between 0.4 and 1 heartbeat interval. `base` is the round
    /// trip without a queue.
    ///
    /// Within those bounds, the limit is one round trip, because TCP itself may spread a burst over that time. It
    /// shrinks again on very long links, where the answer to a heartbeat is already close to its timeout.
    fn queue_max(&self, base: Duration) -> Duration {
        base.min((self.heartbeat * 6).saturating_sub(base)).clamp(self.heartbeat * 2 / 5, self.heartbeat)
    }

    /// Shrinks the window after a pause, because the link may have changed. A new epoch begins with an empty queue.
    fn forget_outdated(&mut self, now: Instant) {
        let awaits_probe = self.probed > self.confirmed;
        if !awaits_probe && now - self.sized_at > MEMORY * 2 {
            self.resize(self.resume_size, now);
            (self.probed, self.confirmed, self.in_flight_since) = (self.sent, self.sent, now);
        }
        let epoch = (now - self.origin).as_secs() / EPOCH.as_secs();
        if epoch != self.epoch {
            (self.epoch, self.round_trip_min) = (epoch, None);
            self.resize(if awaits_probe { BYTES_MIN } else { self.resume_size }, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const HEARTBEAT: Duration = Duration::from_millis(50);

    /// A window in front of a link with one queue.
    struct Model {
        window: Window,
        now: Instant,
        base: Duration,
    }

    struct Transfer {
        seconds: f64,
        /// The longest time that a heartbeat would have waited in the queue.
        queue_max: Duration,
    }

    impl Model {
        fn new(base_ms: u64) -> Model {
            let now = Instant::now();
            Model { window: Window::new(HEARTBEAT, now), now, base: Duration::from_millis(base_ms) }
        }

        fn send(&mut self, mut bytes: usize, bytes_per_sec: f64) -> Transfer {
            let (began, mut free_at, mut queue_max) = (self.now, self.now, Duration::ZERO);
            let mut probes = VecDeque::new();
            while bytes > 0 || !probes.is_empty() {
                let taken = if bytes > 0 { self.window.take(bytes, self.now) } else { 0 };
                bytes -= taken;
                free_at = free_at.max(self.now) + Duration::from_secs_f64(taken as f64 / bytes_per_sec);
                queue_max = queue_max.max(free_at - self.now);
                probes.extend(self.window.due_probe(self.now).map(|probe| (probe, free_at + self.base)));
                if taken == 0 {
                    let (probe, answered_at) = probes.pop_front().expect("a full window awaits a probe");
                    self.now = answered_at;
                    self.window.release(&probe);
                    self.window.measure(&probe, self.now);
                }
            }
            Transfer { seconds: (self.now - began).as_secs_f64(), queue_max }
        }
    }

    #[test]
    fn a_slow_link_is_kept_busy_and_its_queue_short() {
        for base_ms in [0, 1, 10, 20] {
            let Transfer { seconds, queue_max } = Model::new(base_ms).send(30_000_000, 1e6);
            assert!(seconds < 31.0, "{seconds} s at a round trip of {base_ms} ms");
            assert!(queue_max < HEARTBEAT, "{queue_max:?} at a round trip of {base_ms} ms");
        }
    }

    #[test]
    fn a_fast_link_reaches_the_largest_window_even_if_it_is_long() {
        for base_ms in [1, 30, 150, 300] {
            let round_trips = Model::new(base_ms).send(20 * BYTES_MAX, 1e10).seconds * 1e3 / base_ms as f64;
            assert!(round_trips < 35.0, "{round_trips} round trips of {base_ms} ms");
        }
    }

    #[test]
    fn occasional_large_values_cross_a_long_link_in_one_round_trip() {
        let mut model = Model::new(30);
        for nth in 0..30 {
            let seconds = model.send(100_000, 1e8).seconds;
            assert!(nth < 2 || seconds < 0.035, "value {nth} took {seconds} s");
            model.now += Duration::from_secs(1);
        }
    }

    #[test]
    fn neither_an_earlier_speed_nor_a_trickle_leads_to_a_burst() {
        let mut model = Model::new(1);
        model.send(10_000_000, 1e9);
        model.now += Duration::from_secs(1);
        for _ in 0..1000 {
            model.send(1000, 1e6);
            model.now += Duration::from_millis(5);
        }
        assert!(model.send(2_000_000, 1e6).queue_max < HEARTBEAT);
    }

    #[test]
    fn small_messages_need_a_probe_only_if_they_are_not_answered() {
        let Model { mut window, now, .. } = Model::new(1);
        let mut probes = |is_answered: bool| {
            let send = |_: &u32| {
                window.take(400, now);
                let probe = window.due_probe(now);
                window.answered(if is_answered { 400 } else { 0 }, now);
                probe.is_some()
            };
            (0..12).filter(send).count()
        };
        assert_eq!([probes(true), probes(false)], [0, 2]);
    }
}
