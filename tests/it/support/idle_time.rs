//! A clock that advances only while the test's runtime is idle, for tests in which a short time must not run out.
//! Slow code and a stalled process take no time on it. Waiting for another thread or process does.
//!
//! The unit tests of `crates/node` and `crates/api` include this file too.

use std::{sync::Arc, time::Duration};

use quorate_common::env::{Clock, Env, Moment, Tcp, random};
use tokio::time::Instant;

/// Puts tokio's timers and [`Instant`] on idle time, and returns an environment with the same clock. The runtime
/// must have a single thread.
pub fn start() -> Env {
    tokio::time::pause();
    tokio::spawn(async {
        // A paused clock jumps to the next timer whenever the runtime is idle. This timer keeps the jumps short,
        // and the real sleep gives sockets and other threads as much time as the clock shows.
        let mut ticks = tokio::time::interval(Duration::from_millis(1));
        loop {
            ticks.tick().await;
            std::thread::sleep(ticks.period());
        }
    });
    Env::new(Arc::new(IdleClock { origin: Instant::now() }), Arc::new(Tcp), Arc::new(random))
}

struct IdleClock {
    origin: Instant,
}

impl Clock for IdleClock {
    fn now(&self) -> Moment {
        Moment::from_origin(self.origin.elapsed())
    }

    fn suspended(&self) -> Duration {
        Duration::ZERO
    }
}
