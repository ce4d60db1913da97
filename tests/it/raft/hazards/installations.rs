//! A snapshot that waits behind another must not purge entries that are about to be applied.

use openraft::raft::AppendEntriesRequest;
use quorate_raft::types::{Entry, RaftLogId, TypeConfig, Vote};

use super::{
    fixture::{QUIET_PERIOD, blank, config, while_syncing},
    snapshots::Image,
    unsynced::{Follower, TERM},
};
use crate::support::{SOON, eventually};

/// The last log index in each of the two snapshots.
const FIRST: u64 = 4;
const SECOND: u64 = 10;

fn leader(term: u64) -> Vote {
    // Member 2 is the first leader, followed by member 3.
    Vote::new_committed(term, if term == TERM { 2 } else { 3 })
}

/// The snapshot that the leader of `term` sends.
fn image(term: u64, last: u64) -> Image {
    let mut image = Image::of(&config(), term, last);
    image.head.vote = Some(leader(term).into());
    image
}

impl Follower {
    /// Waits until Raft has a snapshot up to `last`, which it may still be installing.
    async fn wait_for_snapshot(&self, last: u64) {
        eventually("a snapshot is accepted", SOON, async || {
            let accepted = self.raft.with_raft_state(|state| state.snapshot_meta.last_log_id).await;
            match accepted.expect("Raft is running") {
                Some(accepted) if accepted.index() == last => Ok(()),
                accepted => Err(format!("{accepted:?}")),
            }
        })
        .await
    }

    /// Submits an append of `entries` after `prev` and waits until Raft has handled it. Does not wait for the
    /// response, which requires a disk sync.
    async fn append(&self, term: u64, prev: u64, entries: Vec<Entry>) {
        let request = AppendEntriesRequest::<TypeConfig> {
            vote: leader(term),
            prev_log_id: Some(RaftLogId::new_term_index(TERM, prev)),
            leader_commit: None,
            entries,
        };
        let raft = self.raft.clone();
        let mut appending = Box::pin(async move { raft.append_entries(request).await });
        assert!(futures::poll!(appending.as_mut()).is_pending(), "the append completed too early");
        tokio::spawn(appending);
        // Raft handles messages in order, so this call returns only after the append has been handled.
        self.raft.with_raft_state(|_| ()).await.expect("Raft is running");
    }

    /// Simulates the appends that arrive while the first snapshot is being installed. The leader that sent
    /// the snapshot appends four entries. A new leader then sends two appends to find out how much of its log
    /// the follower already has.
    async fn append_during_the_first_installation(&self) {
        self.wait_for_snapshot(FIRST).await;
        self.append(TERM, FIRST, (FIRST + 1..=8).map(|index| blank(TERM, index)).collect()).await;
        self.append(TERM + 1, 6, vec![]).await;
        self.append(TERM + 1, 6, vec![blank(TERM, 7)]).await;
    }
}

#[tokio::test]
async fn a_second_snapshot_waits_until_the_entries_before_it_are_applied() {
    let follower = Follower::start().await;
    let (first, second) = (follower.peer(2), follower.peer(3));
    let first = tokio::spawn(async move { first.send(&image(TERM, FIRST), |_| ()).await });
    follower.append_during_the_first_installation().await;
    let mut second = tokio::spawn(async move { second.send(&image(TERM + 1, SECOND), |_| ()).await });
    tokio::time::timeout(QUIET_PERIOD, &mut second).await.expect_err("the second snapshot must wait");
    let answers = while_syncing(&follower.disk, async { (first.await, second.await) }).await;
    answers.0.expect("no panic").expect("the first snapshot is installed");
    answers.1.expect("no panic").expect("the second snapshot is installed");
    let wait = follower.raft.wait(Some(SOON));
    wait.applied_index_at_least(Some(SECOND), "the second snapshot").await.expect("Raft is running");
}
