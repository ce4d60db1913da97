//! The `lost-answer` fault: a member carries out a request, and the client never learns that.
//!
//! An outage leaves at most one such request per client, because the client then moves to another member. This fault
//! affects all members, and leaves the requests alone, so that a client's error handling runs many times.

use std::time::Duration;

use super::{FaultInjector, Injected};
use crate::torture::cluster::proxy::{CLIENTS, Direction, LinkFault};

/// The probability that an answer is lost. Most retries must succeed, or they could do no harm.
const LOSS: f64 = 0.1;

/// The share of the fault's time in which a loss closes the connection at once. Afterwards, clients time out instead.
const CLOSING_SHARE: f64 = 0.4;

impl FaultInjector {
    pub(super) async fn lose_answers(&self, duration: Duration) -> Injected {
        let cluster = self.cluster.lock().await;
        let nodes = cluster.ids();
        let answers: Vec<Direction> = nodes.iter().map(|id| (*id, CLIENTS)).collect();
        let before = cluster.network().traffic(&answers).closed;
        let closing = cluster.network().inject(answers.clone(), LinkFault::Lossy(LOSS));
        drop(cluster);
        self.wait(duration.mul_f64(CLOSING_SHARE)).await;

        let cluster = self.cluster.lock().await;
        cluster.network().end(closing);
        let silent = cluster.network().inject_silent_loss(answers.clone(), LOSS);
        drop(cluster);
        self.wait(duration.mul_f64(1.0 - CLOSING_SHARE)).await;

        let cluster = self.cluster.lock().await;
        cluster.network().end(silent);
        let lost = cluster.network().traffic(&answers).closed - before;
        Injected::new(format!("{lost} connections of clients lost an answer"), &nodes, lost > 0)
    }
}
