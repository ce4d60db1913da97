//! A member's clock, which can run at a different rate than simulated time.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use quorate_common::env::{Clock, Moment};

use super::now;

/// A simulated clock. It runs at the rate of simulated time by default.
pub struct SimClock {
    state: Mutex<State>,
}

#[derive(Clone, Copy)]
struct State {
    rate: f64,
    /// The simulated time at which the clock had the value in `shown`.
    since: Duration,
    shown: Duration,
    suspended: Duration,
}

impl Default for SimClock {
    fn default() -> SimClock {
        let origin = Duration::from_secs(1000);
        let state = State { rate: 1.0, since: Duration::ZERO, shown: origin, suspended: Duration::ZERO };
        SimClock { state: Mutex::new(state) }
    }
}

impl SimClock {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the rate of the clock.
    pub fn set_rate(&self, rate: f64, at: Duration) {
        let mut state = self.state();
        let shown = state.at(at);
        *state = State { rate, since: at, shown, ..*state };
    }

    /// Moves the clock forward.
    pub fn jump(&self, by: Duration) {
        self.state().shown += by;
    }

    /// Stops the clock while the machine is suspended. The simulator cannot suspend the host
    /// itself, so anything the host does in the meantime appears to happen at the moment of
    /// suspension.
    pub fn suspend(&self, at: Duration) {
        self.set_rate(0.0, at);
    }

    /// Ends a suspension. The clock moves forward by the time that has passed.
    pub fn resume(&self, at: Duration) {
        let slept = at.saturating_sub(self.state().since);
        self.set_rate(1.0, at);
        self.sleep_through(slept);
    }

    /// Moves the clock forward as if the machine had been suspended for `by`.
    pub fn sleep_through(&self, by: Duration) {
        let mut state = self.state();
        state.shown += by;
        state.suspended += by;
    }
}

impl State {
    fn at(&self, time: Duration) -> Duration {
        self.shown + time.saturating_sub(self.since).mul_f64(self.rate)
    }
}

impl Clock for SimClock {
    fn now(&self) -> Moment {
        Moment::from_origin(self.state().at(now()))
    }

    fn suspended(&self) -> Duration {
        self.state().suspended
    }

    fn since_1970(&self) -> Duration {
        const START_OF_2027: Duration = Duration::from_secs(1_798_761_600);
        START_OF_2027 + self.state().at(now())
    }
}
