//! Whether a quorum has confirmed this member's state recently.

use std::{sync::Arc, time::Duration};

use tokio::sync::watch;

use super::Reads;
use crate::base::IDLE_TICK;

/// A member is out of touch only once this many renewals of its staleness bound have failed.
const MISSED_RENEWALS: u32 = 4;

impl Reads {
    pub fn is_out_of_touch(&self) -> bool {
        self.staleness(&self.state.view()).is_none_or(|age| age > self.unconfirmed_time_max())
            || self.leadership.sickness_to_avoid().is_some()
            || self.peers.stands_aside()
    }

    pub fn unconfirmed_time_max(&self) -> Duration {
        let renewals = self.base.config.staleness_interval * MISSED_RENEWALS;
        self.leadership.timeouts().out_of_touch().max(renewals)
    }

    pub fn touch_alerts(&self) -> watch::Receiver<()> {
        self.touch_alerts.subscribe()
    }
}

/// Checks for all subscribers, so that thousands of idle streams need no timers of their own.
pub(super) async fn alert_while_out_of_touch(reads: Arc<Reads>) -> ! {
    let mut was_out_of_touch = false;
    loop {
        reads.base.tick(IDLE_TICK).await;

        let is_out_of_touch = reads.is_out_of_touch();
        if is_out_of_touch || was_out_of_touch {
            reads.touch_alerts.send_replace(());
        }
        was_out_of_touch = is_out_of_touch;
    }
}
