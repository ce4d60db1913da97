//! Lasting delays that all members share, and with which the default timeouts must cope.

use std::time::Duration;

use rand::{RngExt, SeedableRng, rngs::SmallRng};

use crate::world::ms;

/// What is added to each round trip between members, and to each sync.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lag {
    pub round_trip: Duration,
    pub sync: Duration,
}

impl Lag {
    /// A quarter of the seeds gets long links, and another quarter slow disks.
    pub fn draw(seed: u64) -> Lag {
        let mut rng = SmallRng::seed_from_u64(seed ^ 0x1a6);
        match rng.random_range(0..4) {
            0 => Lag { round_trip: ms(rng.random_range(20..=300)), ..Lag::default() },
            1 => Lag { sync: ms(rng.random_range(20..=500)), ..Lag::default() },
            _ => Lag::default(),
        }
    }

    /// How much longer an election may take, or a put and a get through a follower.
    pub fn allowance(&self) -> Duration {
        (self.round_trip + self.sync) * 10
    }
}
