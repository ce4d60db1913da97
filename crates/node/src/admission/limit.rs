//! A concurrency limit that adapts to request latency.

use std::time::Duration;

use tokio::time::Instant;

/// The floor of the adaptive limit. A load this small cannot overload a member. If requests are still slow,
/// the cause lies elsewhere, such as a slow disk or distant members.
const LIMIT_MIN: usize = 256;

/// The minimum interval between adjustments.
const INTERVAL: Duration = Duration::from_millis(100);

/// The minimum number of completed requests between adjustments.
const ANSWERS_MIN: u32 = 16;

/// The minimum target latency. The target is otherwise a fifth of the caller's timeout, which
/// leaves time for the network, for queueing before admission, and for slower-than-average
/// requests.
const TIME_MIN: Duration = Duration::from_millis(50);

/// A lowered limit is lifted once the load has stayed below it for this long.
const CALM_TIME: Duration = Duration::from_secs(1);

/// Bounds on the retry delay suggested to rejected clients.
const RETRY_AFTER_MIN: Duration = Duration::from_millis(50);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(4);

/// The spacing between suggested retry times. Retries are spread out because even rejecting a request costs
/// CPU time.
const RETRY_GAP: Duration = Duration::from_micros(500);

/// Limits concurrency so that requests complete before their callers time out.
///
/// Without a limit, a member that gets more requests than it can serve answers all of them too
/// late. By Little's law, latency is proportional to the number of requests in flight. The limit is
/// therefore scaled by the ratio of target latency to measured latency, like `GradientLimit` in
/// Netflix's `concurrency-limits` library (2018).
#[derive(Debug)]
pub struct AdaptiveLimit {
    max: usize,
    current: usize,
    /// The retry time given to the most recently rejected client.
    last_retry: Instant,
    /// When the limit was last reached or lowered.
    strained_at: Instant,
    /// The start of the current sampling window. Requests that began earlier reflect an older limit.
    since: Instant,
    peak: usize,
    answers: u32,
    took: Duration,
    wanted: Duration,
}

impl AdaptiveLimit {
    /// Starts at `max`, the configured limit.
    pub fn new(max: usize) -> AdaptiveLimit {
        AdaptiveLimit {
            max,
            current: max,
            last_retry: Instant::now(),
            strained_at: Instant::now(),
            since: Instant::now(),
            peak: 0,
            answers: 0,
            took: Duration::ZERO,
            wanted: Duration::ZERO,
        }
    }

    /// How many requests may run now.
    pub fn current(&self) -> usize {
        self.current
    }

    /// Records the number of requests in progress, before it changes. Lifts the limit if an overload is over, which
    /// it is not while rejected clients have yet to retry.
    pub fn record_load(&mut self, in_progress: usize, now: Instant) {
        if in_progress >= self.current {
            self.strained_at = now;
        } else if now >= self.strained_at.max(self.last_retry) + CALM_TIME {
            self.current = self.max;
        }
    }

    /// Records that a request was admitted. `in_progress` includes it.
    pub fn record_admitted(&mut self, in_progress: usize) {
        self.peak = self.peak.max(in_progress);
    }

    /// Records a rejection and returns the retry delay. Each retry is scheduled slightly after the
    /// previous one, so the delay grows with the number of waiting clients.
    pub fn record_refused(&mut self) -> Duration {
        let now = Instant::now();
        self.last_retry = (self.last_retry + RETRY_GAP).clamp(now + RETRY_AFTER_MIN, now + RETRY_AFTER_MAX);
        self.last_retry - now
    }

    /// Records a completed request. `budget` is the caller's timeout.
    pub fn record_completed(&mut self, began: Instant, now: Instant, budget: Duration) {
        if began < self.since {
            return;
        }
        self.answers += 1;
        self.took += now - began;
        self.wanted += (budget / 5).max(TIME_MIN);
        if now - self.since >= INTERVAL && self.answers >= ANSWERS_MIN {
            self.adapt();
            let AdaptiveLimit { max, current, last_retry, strained_at, .. } = *self;
            *self = AdaptiveLimit { max, current, last_retry, strained_at, ..AdaptiveLimit::new(max) };
        }
    }

    /// Adjusts the limit by at most a factor of two, to avoid overreacting to a short stall.
    fn adapt(&mut self) {
        let gradient = self.wanted.as_secs_f64() / self.took.as_secs_f64().max(f64::EPSILON);
        let scale = |count: usize| (count as f64 * gradient.clamp(0.5, 2.0)) as usize;
        let min = LIMIT_MIN.min(self.max);
        if gradient < 1.0 && self.peak > min {
            self.current = scale(self.peak).clamp(min, self.current.max(min));
            self.strained_at = Instant::now();
        } else if gradient > 1.0 && self.peak >= self.current {
            self.current = scale(self.current).min(self.max);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(300);

    /// Offers `load` requests at a time to a member that serves `rate` per second. Returns the
    /// limit after `rounds` rounds.
    async fn offer(limit: &mut AdaptiveLimit, load: usize, rate: usize, rounds: usize) -> usize {
        for _ in 0..rounds {
            let (began, admitted) = (Instant::now(), load.min(limit.current()));
            limit.record_admitted(admitted);
            (admitted..load).for_each(|_| _ = limit.record_refused());
            advance(Duration::from_secs(1) * admitted as u32 / rate as u32).await;
            (0..admitted).for_each(|_| limit.record_completed(began, Instant::now(), TIMEOUT));
        }
        limit.current()
    }

    #[tokio::test(start_paused = true)]
    async fn the_limit_tracks_throughput() {
        let limit = &mut AdaptiveLimit::new(4096);
        assert_eq!(offer(limit, 500, 10_000, 20).await, 4096, "each request takes 50 ms");
        let overloaded = offer(limit, 6000, 10_000, 20).await;
        assert!((540..=660).contains(&overloaded), "{overloaded} requests should take 60 ms");
        let slower = offer(limit, 6000, 5000, 20).await;
        assert!((270..=330).contains(&slower), "{slower} requests should take 60 ms");
        assert_eq!(offer(limit, 6000, 100_000, 200).await, 4096);
    }

    #[tokio::test(start_paused = true)]
    async fn a_few_slow_requests_do_not_count_as_overload() {
        let limit = &mut AdaptiveLimit::new(4096);
        assert_eq!(offer(limit, LIMIT_MIN, 10, 20).await, 4096);
        assert_eq!(offer(limit, 1000, 10, 20).await, LIMIT_MIN);
        assert_eq!(offer(&mut AdaptiveLimit::new(8), 1000, 10, 20).await, 8);
    }

    #[tokio::test(start_paused = true)]
    async fn the_delay_grows_with_the_refusals_and_differs_between_clients() {
        let limit = &mut AdaptiveLimit::new(4096);
        let delays: Vec<_> = (0..16).map(|_| limit.record_refused()).collect();
        assert!(delays.iter().all(|delay| (RETRY_AFTER_MIN..RETRY_AFTER_MIN * 2).contains(delay)));
        assert_ne!(delays[0], delays[1]);
        offer(limit, 100_000, 10_000, 50).await;
        assert!((RETRY_AFTER_MAX - TIMEOUT..=RETRY_AFTER_MAX).contains(&limit.record_refused()));
        advance(RETRY_AFTER_MAX).await;
        assert_eq!(limit.record_refused(), RETRY_AFTER_MIN);
    }
}
