//! Bounds the bytes of a client's large writes in flight.
//!
//! A renewal shares its connection with the writes, and arrives only after the bytes that are ahead of it. So the client sends
//! only what the cluster acknowledges in about a second. Further writes wait here, in the order of their arrival.

use std::time::Duration;

use parking_lot::Mutex;
use quorate_types::Error;
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};

/// Writes up to this size, such as those of locks, never wait. A burst of them shares one stream, whose window bounds it.
const SMALL_BYTES_MAX: usize = 2 << 10;

/// How long the writes in flight should take. A renewal has a third of its lease's time to live.
const FLIGHT_TIME: Duration = Duration::from_secs(1);

/// The lowest bound, which is also the first. It takes two seconds on a link of 2 Mbit/s.
const BOUND_BYTES_MIN: usize = 512 << 10;

/// The highest bound. It fits in the smallest memory budget that a member can have.
const BOUND_BYTES_MAX: usize = 4 << 20;

/// The large writes of one client, or of a program that embeds a member.
pub struct Uploads {
    /// Held by the first waiting write. The mutex is fair.
    #[expect(clippy::disallowed_types, reason = "each write runs in a task")]
    first: tokio::sync::Mutex<()>,
    state: Mutex<State>,
    ended: Notify,
}

struct State {
    bytes: usize,
    /// A write of any size may begin while `bytes` is below this.
    bound: usize,
    /// How long the last acknowledged write took.
    took: Duration,
}

/// Counts a write as in flight until it is dropped.
pub struct Upload<'a> {
    uploads: &'a Uploads,
    bytes: usize,
    /// The bytes in flight when this write began, including its own.
    load: usize,
    began: Instant,
}

impl Default for Uploads {
    fn default() -> Uploads {
        let state = State { bytes: 0, bound: BOUND_BYTES_MIN, took: Duration::ZERO };
        Uploads { first: Default::default(), state: Mutex::new(state), ended: Notify::new() }
    }
}

impl Uploads {
    /// Waits until a write of `bytes` may be sent. Returns `None` for a small one.
    ///
    /// # Errors
    /// `Deadline`, which says that nothing was written.
    pub async fn admit(&self, bytes: usize, deadline: Instant) -> Result<Option<Upload<'_>>, Error> {
        if bytes <= SMALL_BYTES_MAX {
            return Ok(None);
        }

        // Boxed so that it does not inflate the future of every write.
        let upload = Box::pin(self.queue(bytes, deadline)).await;
        upload.map(Some).ok_or_else(|| Error::deadline("this handle's earlier large writes"))
    }

    async fn queue(&self, bytes: usize, deadline: Instant) -> Option<Upload<'_>> {
        let half_time = deadline.saturating_duration_since(Instant::now()) / 2;
        let room = async {
            let first = self.first.lock().await;
            while self.is_full() {
                self.ended.notified().await;
            }
            first
        };
        let _first = timeout_at(deadline, room).await.ok()?;

        // Without this check, a lasting overload would send every write just before its deadline, and none would finish. An
        // attempt may get only half of the time that is left.
        let mut state = self.state.lock();
        let now = Instant::now();
        if now + half_time.min(state.took * 2) >= deadline {
            return None;
        }

        state.bytes += bytes;
        Some(Upload { uploads: self, bytes, load: state.bytes, began: now })
    }

    fn is_full(&self) -> bool {
        let state = self.state.lock();
        state.bytes >= state.bound
    }
}

impl Upload<'_> {
    /// Ends a write that the cluster has acknowledged, and fits the bound to the speed that it has seen.
    pub fn acknowledge(self) {
        let took = self.began.elapsed();
        let bound = self.load as f64 * FLIGHT_TIME.div_duration_f64(took);

        let mut state = self.uploads.state.lock();
        state.bound = (bound as usize).clamp(BOUND_BYTES_MIN, BOUND_BYTES_MAX);
        state.took = took.min(FLIGHT_TIME);
    }
}

impl Drop for Upload<'_> {
    fn drop(&mut self) {
        self.uploads.state.lock().bytes -= self.bytes;
        self.uploads.ended.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, future::join_all};
    use tokio::{sync::Semaphore, time::sleep};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Starts 400 writes of 50 kB over one link, with a round trip of 100 ms. Returns the time in flight of those that were sent.
    async fn burst(bytes_per_second: u32, timeout: Duration) -> Vec<Duration> {
        let uploads = Uploads::default();
        let link = Semaphore::new(1);
        let deadline = Instant::now() + timeout;

        let write = async |_| {
            let upload = uploads.admit(50_000, deadline).await.ok()??;
            let sending = link.acquire().await;
            sleep(SECOND * 50_000 / bytes_per_second).await;
            drop(sending);
            sleep(SECOND / 10).await;

            assert!(Instant::now() < deadline, "the outcome is unknown");
            let took = upload.began.elapsed();
            upload.acknowledge();
            Some(took)
        };
        join_all((0..400).map(write)).await.into_iter().flatten().collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_fills_a_link_of_any_speed_and_keeps_its_queue_short() {
        for bytes_per_second in [250_000, 1_250_000, 25_000_000] {
            let began = Instant::now();
            let times = burst(bytes_per_second, 100 * SECOND).await;

            assert_eq!(times.len(), 400);
            assert!(times.iter().all(|time| *time < SECOND * 5 / 2), "{times:?}");
            assert!(began.elapsed() < SECOND * 20_000_000 / bytes_per_second + SECOND / 2);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn writes_that_would_be_late_are_not_sent() {
        let sent = burst(1_250_000, 5 * SECOND).await.len();
        assert!((80..125).contains(&sent), "{sent}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_at_the_bound_delays_only_large_ones() {
        let uploads = Uploads::default();
        let deadline = Instant::now() + 5 * SECOND;
        let ahead = uploads.admit(BOUND_BYTES_MAX, deadline).await;

        assert!(uploads.admit(100, deadline).now_or_never().is_some());
        assert!(uploads.admit(50_000, deadline).now_or_never().is_none());
        drop(ahead);
        assert!(uploads.admit(50_000, deadline).await.is_ok());
    }
}
