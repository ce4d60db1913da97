//! A limit on concurrent requests that adapts to how long they take.

use std::time::Duration;

use tokio::time::Instant;

/// The limit never adapts to less. So few requests are not an overload: if they are slow, the cause
/// is something else, such as a slow disk or distant members.
const LIMIT_MIN: usize = 256;

/// The shortest time between two changes of the limit.
const INTERVAL: Duration = Duration::from_millis(100);

/// The limit changes only after this many answers.
const ANSWERS_MIN: u32 = 16;

/// The target is that requests take a fifth of the time for which their callers wait, but at least
/// this long. The rest allows for the network, for the wait before admission, and for
/// requests that are slower than the average.
const TIME_MIN: Duration = Duration::from_millis(50);

/// Bounds of the delay that is suggested to refused clients.
const RETRY_AFTER_MIN: Duration = Duration::from_millis(50);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(4);

/// Refused clients are asked to return this far apart, because refusals cost time too.
const RETRY_GAP: Duration = Duration::from_micros(500);

/// Limits the requests that run at once, so that they are answered while their callers are still
/// waiting.
///
/// Without it, a member that gets more requests than it can serve answers all of them too late. By
/// Little's law, the duration of a request is proportional to the number in progress. So the limit
/// is multiplied by the target duration and divided by the measured one, as `GradientLimit` does in
/// Netflix's library `concurrency-limits` (2018).
#[derive(Debug)]
pub struct AdaptiveLimit {
    max: usize,
    current: usize,
    /// When the client that was refused last is to return.
    last_retry: Instant,
    /// Requests since the last change. Those that began earlier show the effect of an older limit.
    since: Instant,
    peak: usize,
    answers: u32,
    refusals: u32,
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
            since: Instant::now(),
            peak: 0,
            answers: 0,
            refusals: 0,
            took: Duration::ZERO,
            wanted: Duration::ZERO,
        }
    }

    /// How many requests may run now.
    pub fn current(&self) -> usize {
        self.current
    }

    /// Records that a request was admitted. `in_progress` includes it.
    pub fn record_admitted(&mut self, in_progress: usize) {
        self.peak = self.peak.max(in_progress);
    }

    /// Records a refusal, and returns when the client should try again. Each returns a little
    /// after the one before it, so the delay grows with the number of clients that wait.
    pub fn record_refused(&mut self) -> Duration {
        self.refusals = self.refusals.saturating_add(1);
        let now = Instant::now();
        self.last_retry = (self.last_retry + RETRY_GAP).clamp(now + RETRY_AFTER_MIN, now + RETRY_AFTER_MAX);
        self.last_retry - now
    }

    /// Records the end of a request whose caller waited for at most `patience`.
    pub fn record_ended(&mut self, began: Instant, now: Instant, patience: Duration) {
        if began < self.since {
            return;
        }
        self.answers += 1;
        self.took += now - began;
        self.wanted += (patience / 5).max(TIME_MIN);
        if now - self.since >= INTERVAL && self.answers >= ANSWERS_MIN {
            self.adapt();
            let AdaptiveLimit { max, current, last_retry, .. } = *self;
            *self = AdaptiveLimit { max, current, last_retry, ..AdaptiveLimit::new(max) };
        }
    }

    /// Halves or doubles the limit at most, because a short stall says little.
    fn adapt(&mut self) {
        let gradient = self.wanted.as_secs_f64() / self.took.as_secs_f64().max(f64::EPSILON);
        let scale = |count: usize| (count as f64 * gradient.clamp(0.5, 2.0)) as usize;
        let min = LIMIT_MIN.min(self.max);
        if gradient < 1.0 && self.peak > min {
            self.current = scale(self.peak).clamp(min, self.current.max(min));
        } else if gradient > 1.0 && self.refusals > 0 {
            self.current = scale(self.current).min(self.max);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const PATIENCE: Duration = Duration::from_millis(300);

    /// Offers `load` requests at a time to a member that answers `rate` in a second. Returns the
    /// limit after this many rounds.
    async fn offer(limit: &mut AdaptiveLimit, load: usize, rate: usize, rounds: usize) -> usize {
        for _ in 0..rounds {
            let (began, admitted) = (Instant::now(), load.min(limit.current()));
            limit.record_admitted(admitted);
            (admitted..load).for_each(|_| _ = limit.record_refused());
            advance(Duration::from_secs(1) * admitted as u32 / rate as u32).await;
            (0..admitted).for_each(|_| limit.record_ended(began, Instant::now(), PATIENCE));
        }
        limit.current()
    }

    #[tokio::test(start_paused = true)]
    async fn the_limit_follows_the_rate_of_answers() {
        let limit = &mut AdaptiveLimit::new(4096);
        assert_eq!(offer(limit, 500, 10_000, 20).await, 4096, "50 ms for each");
        let overloaded = offer(limit, 6000, 10_000, 20).await;
        assert!((540..=660).contains(&overloaded), "{overloaded} should take 60 ms");
        let slower = offer(limit, 6000, 5000, 20).await;
        assert!((270..=330).contains(&slower), "{slower} should take 60 ms");
        assert_eq!(offer(limit, 6000, 100_000, 200).await, 4096);
    }

    #[tokio::test(start_paused = true)]
    async fn few_requests_are_no_overload_even_if_they_are_slow() {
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
        assert!((RETRY_AFTER_MAX - PATIENCE..=RETRY_AFTER_MAX).contains(&limit.record_refused()));
        advance(RETRY_AFTER_MAX).await;
        assert_eq!(limit.record_refused(), RETRY_AFTER_MIN);
    }
}
