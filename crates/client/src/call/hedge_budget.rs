//! Limits how often a client acts on a late answer, so that second attempts cannot feed an overload.

use std::time::Duration;

use tokio::time::Instant;

/// The number of hedges in a full budget. Once the budget is spent, a late call waits for its attempt to time out.
const HEDGES_MAX: u32 = 10;

/// The budget regains one hedge after this many answers. With its probes, a hedge costs up to three requests.
const ANSWERS_PER_HEDGE: u32 = 400;

/// The budget regains one hedge in this time, even without answers. Otherwise a client with few calls would never be
/// ready for the next failure.
const TIME_PER_HEDGE: Duration = Duration::from_secs(30);

/// The hedges that a client may still make for one kind of work. One is spent whenever a member is suspected, even if a
/// probe then shows that the member is only slow.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct HedgeBudget {
    /// When the budget is full again.
    full_at: Option<Instant>,
}

impl HedgeBudget {
    pub fn spend(&mut self, now: Instant) {
        self.full_at = Some(now + self.time_until_full(now) + TIME_PER_HEDGE);
    }

    pub fn note_answer(&mut self) {
        self.full_at = self.full_at.and_then(|at| at.checked_sub(TIME_PER_HEDGE / ANSWERS_PER_HEDGE));
    }

    /// Returns the factor by which the delay before a hedge grows, or `None` if the budget is spent. In the second half of
    /// the budget, each hedge doubles the factor. A noisy machine thus stops hedging before it has used what a failure
    /// needs.
    pub fn delay_factor(&self, now: Instant) -> Option<u32> {
        let spent = self.time_until_full(now).div_duration_f64(TIME_PER_HEDGE).ceil() as u32;
        (spent < HEDGES_MAX).then(|| 1 << (spent + 1).saturating_sub(HEDGES_MAX / 2))
    }

    fn time_until_full(&self, now: Instant) -> Duration {
        self.full_at.map_or(Duration::ZERO, |at| at.saturating_duration_since(now))
    }
}
