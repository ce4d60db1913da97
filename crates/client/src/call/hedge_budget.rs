//! Limits how often a client acts on a late answer, so that second attempts cannot feed an overload.

use std::time::Duration;

use tokio::time::Instant;

/// The size of the budget. Once it is spent, a late call waits for its attempt to time out.
const SUSPICIONS_MAX: u32 = 10;

/// This many answers pay for one suspicion, which costs up to three requests.
const ANSWERS_PER_SUSPICION: u32 = 400;

/// So does this much time. Otherwise a client with few calls would never be ready for the next failure.
const TIME_PER_SUSPICION: Duration = Duration::from_secs(30);

/// The budget of one kind of work.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Suspicions {
    /// When the budget is full again.
    full_at: Option<Instant>,
}

impl Suspicions {
    pub fn spend(&mut self, now: Instant) {
        self.full_at = Some(now + self.debt(now) + TIME_PER_SUSPICION);
    }

    pub fn note_answer(&mut self) {
        self.full_at = self.full_at.and_then(|at| at.checked_sub(TIME_PER_SUSPICION / ANSWERS_PER_SUSPICION));
    }

    /// Returns the factor for the client's patience, or `None` if the budget is spent. In the second half of the budget,
    /// each suspicion doubles it. A noisy machine thus stops raising alarms before it has used what a failure needs.
    pub fn caution(&self, now: Instant) -> Option<u32> {
        let spent = self.debt(now).div_duration_f64(TIME_PER_SUSPICION).ceil() as u32;
        (spent < SUSPICIONS_MAX).then(|| 1 << (spent + 1).saturating_sub(SUSPICIONS_MAX / 2))
    }

    fn debt(&self, now: Instant) -> Duration {
        self.full_at.map_or(Duration::ZERO, |at| at.saturating_duration_since(now))
    }
}
