//! In an outage, one task looks for a leader on behalf of all waiting calls of the embedding program.

use std::{sync::Arc, time::Duration};

use quorate_types::Error;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout_at},
};

use crate::{leader::LeaderTracker, read::Reads};

#[derive(Default)]
pub(super) struct LeaderProbe {
    wanted: Notify,
    /// Signalled when another attempt is worthwhile. Each waiting call has a receiver.
    news: watch::Sender<()>,
}

impl LeaderProbe {
    /// Waits until a quorum has confirmed a leader, or the time is `until`.
    pub async fn await_end_of_outage(&self, until: Instant) {
        let mut news = self.news.subscribe();
        self.wanted.notify_one();
        let _ = timeout_at(until, news.changed()).await;
    }

    /// While a call waits, asks a quorum after each change of leadership, or else once per `interval`.
    pub async fn look_for_leader(
        self: Arc<Self>,
        leadership: Arc<LeaderTracker>,
        reads: Arc<Reads>,
        interval: Duration,
    ) -> ! {
        let mut changes = leadership.changes();
        loop {
            while self.news.is_closed() {
                self.wanted.notified().await;
            }
            changes.next(Instant::now() + interval).await;

            let confirmed = reads.join_next_batch("").await;
            let is_outage =
                matches!(confirmed, Err(Error::NoLeader | Error::NoQuorum | Error::NotLeader { .. }));
            if !is_outage {
                self.news.send_replace(());
            }
        }
    }
}
