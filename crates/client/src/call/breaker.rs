//! A circuit breaker that limits the calls in flight to a member that has stopped responding.
//!
//! An overloaded member refuses calls and tells the callers to back off. But if the queues in front of it are
//! longer than the timeout, the refusals arrive too late as well. Callers then replace each expired call with
//! a new one, and the queues never drain. Only the client can end that, by sending less.
//!
//! The breaker trips when one of many concurrent calls ends without a response, and the member has responded to no
//! other call since that one was sent. The breaker then allows only a few calls in flight, and each response
//! makes room for one more. This follows TCP's slow start after a retransmission timeout (RFC 5681, section
//! 3.1). docs/adr/0023-circuit-breaker.md has the reasons.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_types::Error;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep_until},
};

use super::{failure::AttemptError, pace::PATIENCE_MIN};

/// The number of calls that can be in flight right after the breaker has tripped.
const WINDOW_MIN: usize = 8;

/// How long the limit stays in force after the breaker last tripped.
const WINDOW_LIFETIME: Duration = Duration::from_secs(5);

/// The longest wait for a slot. The member may be down, in which case the call should try another one.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// The longest backoff that a refusal asks for. Members cap `retry_after` at the same value.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(4);

/// The circuit breaker of one endpoint.
#[derive(Debug, Default)]
pub(crate) struct Breaker(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The number of calls that are in flight or waiting for a slot.
    calls: usize,
    /// The number of responses so far.
    responses: u64,
    /// The limit on the calls in flight, or `None` while there is none.
    window: Option<Window>,
}

/// A limit on the calls in flight.
#[derive(Debug)]
struct Window {
    size: usize,
    slots: Arc<Semaphore>,
    expires: Instant,
}

impl Drop for Window {
    /// Wakes the waiting calls, so that they see the new limit.
    fn drop(&mut self) {
        self.slots.close();
    }
}

/// Permission to send one call. Dropping it without [`Pass::record_response`] counts as silence, whether the
/// call timed out or was cancelled.
pub(crate) struct Pass {
    breaker: Arc<Breaker>,
    /// When the call was let through, and the number of responses until then. `None` while it waits.
    sent: Option<(Instant, u64)>,
    slot: Option<OwnedSemaphorePermit>,
}

impl Breaker {
    /// Waits until a call may be sent to `endpoint`. Calls pass in the order of their arrival.
    ///
    /// # Errors
    /// `HeldBack` after [`WAIT_MAX`], or after half of the time until `deadline` if that is shorter. A call
    /// with little time left would only add to the load.
    pub async fn pass(self: Arc<Self>, endpoint: &str, deadline: Instant) -> Result<Pass, AttemptError> {
        let arrived = Instant::now();
        let wait = (deadline.saturating_duration_since(arrived) / 2).min(WAIT_MAX);

        // Create the pass before waiting, so that its drop takes a refused or cancelled call out of the count.
        self.0.lock().calls += 1;
        let mut pass = Pass { breaker: self.clone(), sent: None, slot: None };

        while pass.slot.is_none()
            && let Some(slots) = self.slots()
        {
            tokio::select! {
                biased;
                () = sleep_until(arrived + wait) => return Err(self.refusal(endpoint, wait)),
                // This fails if the window has been replaced.
                slot = slots.acquire_owned() => pass.slot = slot.ok(),
            }
        }

        pass.sent = Some((Instant::now(), self.0.lock().responses));
        Ok(pass)
    }

    /// Returns the slots of the current window, or `None` if there is no limit.
    fn slots(&self) -> Option<Arc<Semaphore>> {
        let mut state = self.0.lock();
        state.window.take_if(|window| window.expires <= Instant::now());
        state.window.as_ref().map(|window| window.slots.clone())
    }

    /// Builds the error for a call that got no slot within `wait`. `retry_after` estimates how long the queue
    /// takes to drain if each call takes twice `wait`.
    fn refusal(&self, endpoint: &str, wait: Duration) -> AttemptError {
        let state = self.0.lock();
        let size = state.window.as_ref().map_or(state.calls, |window| window.size);
        let retry_after = (2 * wait).mul_f64(state.calls as f64 / size as f64).min(RETRY_AFTER_MAX);
        let what = format!("the number of unanswered calls to {endpoint}");
        AttemptError::HeldBack(Error::Overloaded { what, limit: size as u64, retry_after })
    }
}

impl State {
    fn trip(&mut self) {
        let expires = Instant::now() + WINDOW_LIFETIME;
        match &mut self.window {
            // The window is already at its minimum size, so it is only extended. A new window would have all its
            // slots free, although calls that hold the old slots are still in flight.
            Some(window) if window.size == WINDOW_MIN => window.expires = expires,
            window => {
                *window =
                    Some(Window { size: WINDOW_MIN, slots: Arc::new(Semaphore::new(WINDOW_MIN)), expires });
            }
        }
    }
}

impl Pass {
    /// Records that the member responded to the call. A refusal is a response too.
    pub fn record_response(self) {
        let mut state = self.breaker.0.lock();
        state.responses += 1;
        if let Some(window) = &mut state.window {
            window.size += 1;
            window.slots.add_permits(1);
        }
    }
}

impl Drop for Pass {
    fn drop(&mut self) {
        let mut state = self.breaker.0.lock();
        let is_silent = |(sent, responses): (Instant, u64)| {
            responses == state.responses && sent.elapsed() >= PATIENCE_MIN
        };
        if state.calls > WINDOW_MIN && self.sent.is_some_and(is_silent) {
            state.trip();
        }
        state.calls -= 1;
    }
}

#[cfg(test)]
mod tests {
    use std::{iter, pin::pin};

    use futures::{FutureExt, future::join_all};
    use tokio::{task::coop::unconstrained, time::advance};

    use super::*;

    const UNLIMITED: usize = 200;
    const TIMEOUT: Duration = Duration::from_millis(100);

    async fn pass(breaker: &Arc<Breaker>) -> Result<Pass, AttemptError> {
        unconstrained(breaker.clone().pass("a:1", Instant::now() + TIMEOUT)).await
    }

    /// Takes all passes that are available without waiting, up to [`UNLIMITED`].
    fn available(breaker: &Arc<Breaker>) -> Vec<Pass> {
        iter::from_fn(|| pass(breaker).now_or_never()?.ok()).take(UNLIMITED).collect()
    }

    async fn tripped() -> Arc<Breaker> {
        let breaker = Arc::new(Breaker::default());
        let _unanswered = available(&breaker);
        advance(PATIENCE_MIN).await;
        breaker
    }

    #[tokio::test(start_paused = true)]
    async fn the_window_doubles_with_each_round_of_responses() {
        let breaker = tripped().await;
        let round = |_| available(&breaker).into_iter().map(Pass::record_response).count();
        assert_eq!((0..5).map(round).collect::<Vec<_>>(), [8, 16, 32, 64, 128]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_limit_expires() {
        let breaker = tripped().await;
        advance(WINDOW_LIFETIME).await;
        assert_eq!(available(&breaker).len(), UNLIMITED);
    }

    #[tokio::test(start_paused = true)]
    async fn the_breaker_ignores_few_calls_short_calls_and_slow_calls_among_answered_ones() {
        for (count, took, is_one_answered) in
            [(WINDOW_MIN, TIMEOUT, false), (UNLIMITED, PATIENCE_MIN / 2, false), (UNLIMITED, TIMEOUT, true)]
        {
            let breaker = Arc::new(Breaker::default());
            let mut calls = available(&breaker);
            calls.truncate(count);
            advance(took).await;
            if is_one_answered {
                calls.remove(0).record_response();
            }
            drop(calls);
            assert_eq!(available(&breaker).len(), UNLIMITED, "{count} calls of {took:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_waiting_call_moves_to_the_new_window_when_the_breaker_trips_again() {
        let breaker = tripped().await;
        available(&breaker).remove(0).record_response();
        let mut in_flight = available(&breaker);
        advance(PATIENCE_MIN).await;
        let mut waiting = pin!(pass(&breaker));
        assert!(waiting.as_mut().now_or_never().is_none());
        in_flight.pop();
        let _pass = waiting.await.expect("the new window has room");
        assert_eq!(available(&breaker).len(), WINDOW_MIN - 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slot_that_is_noticed_too_late_is_not_used() {
        let breaker = tripped().await;
        let in_flight = available(&breaker);
        let mut waiting = pin!(pass(&breaker));
        assert!(waiting.as_mut().now_or_never().is_none());
        drop(in_flight);
        advance(TIMEOUT).await;
        assert!(matches!(waiting.await, Err(AttemptError::HeldBack(_))));
    }

    #[tokio::test(start_paused = true)]
    async fn the_backoff_grows_with_the_queue() {
        let breaker = tripped().await;
        let (_in_flight, began) = (available(&breaker), Instant::now());
        let refusals = join_all((0..24).map(|_| pass(&breaker))).await;
        assert_eq!(began.elapsed(), TIMEOUT / 2);
        let what = "the number of unanswered calls to a:1";
        let refusal = |retry_after| {
            AttemptError::HeldBack(Error::Overloaded { what: what.to_owned(), limit: 8, retry_after })
        };
        assert_eq!(refusals[0].as_ref().err(), Some(&refusal(4 * TIMEOUT)));
        assert_eq!(refusals[16].as_ref().err(), Some(&refusal(2 * TIMEOUT)));
    }
}
