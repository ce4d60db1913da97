//! Delays the lease renewals of many clients briefly, so that they share packets to the leader and one round of
//! heartbeats.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::Leases;
use crate::call::Origin;

/// The longest delay of a renewal.
const WINDOW: Duration = Duration::from_millis(25);

/// Fewer leases cause too few renewals to be worth a delay.
const LEASES_MIN: usize = 256;

/// The sender of the last renewal, and the end of its window.
#[derive(Default)]
pub struct Pace(Mutex<Option<(Origin, Instant)>>);

impl Leases {
    /// Waits until the end of the window, if another connection has just sent a renewal. A client that renews its
    /// leases one after the other is not slowed down.
    pub async fn gather_renewals(&self, origin: Origin) {
        let end = self.base.next_tick(WINDOW);
        let last = self.renewal_pace.0.lock().replace((origin, end));
        if last.is_some_and(|(other, at)| other != origin && at + WINDOW >= end)
            && self.state.lease_count() >= LEASES_MIN
        {
            self.base.tick(WINDOW).await;
        }
    }
}
