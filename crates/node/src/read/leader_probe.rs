//! In an outage, one task looks for a leader on behalf of all waiting calls of the embedding program.

use std::sync::Arc;

use quorate_types::Error;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout_at},
};

use super::Reads;

#[derive(Default)]
pub(super) struct LeaderProbe {
    wanted: Notify,
    /// Signalled when another attempt is worthwhile. Each waiting call has a receiver.
    news: watch::Sender<()>,
}

impl Reads {
    /// Waits until a quorum has confirmed a leader, or the time is `until`.
    pub async fn await_end_of_outage(&self, until: Instant) {
        let mut news = self.leader_probe.news.subscribe();
        self.leader_probe.wanted.notify_one();
        let _ = timeout_at(until, news.changed()).await;
    }
}

pub async fn look_for_leader(reads: Arc<Reads>) -> ! {
    let mut changes = reads.leadership.changes();
    loop {
        while reads.leader_probe.news.is_closed() {
            reads.leader_probe.wanted.notified().await;
        }
        changes.next(Instant::now() + reads.base.config.heartbeat).await;

        let confirmed = reads.join_next_batch("").await;
        let is_outage = matches!(confirmed, Err(Error::NoLeader | Error::NoQuorum | Error::NotLeader { .. }));
        if !is_outage {
            reads.leader_probe.news.send_replace(());
        }
    }
}
