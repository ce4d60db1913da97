//! Sends fewer heartbeats to followers that the quorum does not need.
//!
//! A leader can confirm reads with rounds of heartbeats, so many reads cause many heartbeats. A follower is *spare*
//! if the leader and the faster followers form a quorum without it.
//!
//! A heartbeat to a spare follower is delayed briefly (the follower *rests*), and the rounds that begin in the
//! meantime share one heartbeat. Raft dates an acknowledgement from the start of its round, so the delay can never
//! make a lease or a read index unsafe.

use std::time::Duration;

use quorate_types::NodeId;
use tokio::time::Instant;

use super::{Peers, is_quorum};

/// The minimum time between two heartbeats to a spare follower. If a faster follower stalls, a read needs the spare
/// follower after all, and waits up to this much longer.
const REST: Duration = Duration::from_millis(4);

/// A follower's last heartbeat.
#[derive(Clone, Copy, Debug)]
pub struct Heartbeat {
    /// When the heartbeat was sent. While it is held back, this is the future time at which it will be sent.
    sent: Instant,
    is_answered: bool,
    /// How long the last answer took.
    took: Duration,
}

impl Heartbeat {
    /// Estimates how long the follower takes to answer: as long as last time, or longer if the current heartbeat has
    /// already waited longer. Returns `None` while the heartbeat is held back.
    fn delay(&self, now: Instant) -> Option<Duration> {
        let waited = now.checked_duration_since(self.sent)?;
        Some(if self.is_answered { self.took } else { self.took.max(waited) })
    }
}

impl Peers {
    /// Returns when to send a heartbeat to `follower`, if that is not now.
    pub fn schedule_heartbeat(&self, follower: NodeId) -> Option<Instant> {
        let (mut table, now) = (self.table.lock(), Instant::now());
        let last = table.row(follower).heartbeat;
        let held_until = last.filter(|last| now < last.sent + REST).and_then(|last| {
            let is_quicker = |id: &NodeId| {
                let delay = table.row(*id).heartbeat.and_then(|other| other.delay(now));
                *id == self.me || (*id != follower && delay.is_some_and(|delay| delay <= last.took))
            };
            (!table.voters.is_empty() && is_quorum(&table.voters, is_quicker)).then_some(last.sent + REST)
        });
        let (sent, took) = (held_until.unwrap_or(now), last.map_or(Duration::MAX, |last| last.took));
        table.rows.entry(follower).or_default().heartbeat =
            Some(Heartbeat { sent, is_answered: false, took });
        held_until
    }

    /// Records that `follower` has answered its heartbeat.
    pub fn heartbeat_answered(&self, follower: NodeId) {
        if let Some(heartbeat) =
            self.table.lock().rows.get_mut(&follower).and_then(|row| row.heartbeat.as_mut())
        {
            (heartbeat.is_answered, heartbeat.took) = (true, heartbeat.sent.elapsed());
        }
    }

    /// Records that the heartbeat to `follower` has failed, so that no other follower rests because of it.
    pub fn heartbeat_failed(&self, follower: NodeId) {
        self.table.lock().rows.entry(follower).or_default().heartbeat = None;
    }
}

#[cfg(test)]
mod tests {
    use quorate_config::Config;
    use tokio::time::advance;

    use super::*;

    /// Returns a leader whose followers, from 2 on, have just answered in these microseconds.
    async fn leader(answers_us: &[u64]) -> Peers {
        let peers = Peers::new(&Config { id: 1, ..Config::default() });
        peers.sum_up(vec![(1..=answers_us.len() as u64 + 1).collect()], |_| true);
        for (follower, us) in (2..).zip(answers_us) {
            assert_eq!(peers.schedule_heartbeat(follower), None);
            advance(Duration::from_micros(*us)).await;
            peers.heartbeat_answered(follower);
        }
        peers
    }

    fn resting<const N: usize>(peers: &Peers, followers: [NodeId; N]) -> Vec<NodeId> {
        followers.into_iter().filter(|id| peers.schedule_heartbeat(*id).is_some()).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn the_slowest_followers_rest_but_never_a_majority() {
        assert_eq!(resting(&leader(&[300, 100]).await, [2, 3]), [2]);
        assert_eq!(resting(&leader(&[100, 100]).await, [2, 3]), [2]);
        assert_eq!(resting(&leader(&[100, 400, 200, 300]).await, [2, 3, 4, 5]), [3, 5]);
        assert!(resting(&leader(&[100]).await, [2]).is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn no_follower_rests_while_the_quicker_one_fails_or_hangs() {
        let peers = leader(&[100, 300]).await;
        peers.heartbeat_failed(2);
        assert!(resting(&peers, [2, 3]).is_empty());

        let peers = leader(&[100, 300]).await;
        assert!(resting(&peers, [2]).is_empty());
        advance(Duration::from_millis(1)).await;
        assert!(resting(&peers, [3]).is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn regular_heartbeats_are_never_held_back() {
        let peers = leader(&[100, 300]).await;
        advance(REST).await;
        assert!(resting(&peers, [2, 3]).is_empty());
    }
}
