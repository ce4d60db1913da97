//! Hazard H18 in `docs/adr/0002-openraft.md`: a handover to a member that has just restarted.

use std::time::Duration;

use quorate::{CallOptions, Config, MemberChange};

use super::members::Members;
use crate::support::embedded;

/// Lets a member restart between two heartbeats.
fn rare_heartbeats(config: &mut Config) {
    embedded::no_elections(config);
    config.heartbeat = Duration::from_millis(500);
}

#[tokio::test]
async fn h18_a_restarted_member_takes_over_before_its_first_heartbeat() {
    let mut members = Members::on_idle_time(rare_heartbeats).await;
    // A heartbeat can fall into one round by chance, but not into all.
    for _ in 0..3 {
        let leader = members.leader().await;
        let successor = leader % 3 + 1;
        members.stop(successor).await;
        members.restart(successor, |_| ()).await.expect("a restart");
        let lead = MemberChange::Lead(successor);
        members.node(leader).change_members(lead, false, CallOptions::default()).await.expect("a handover");
        members.put(successor, "k").await.expect("a write");
        for id in 1..=3 {
            members.node(id).get("k").await.expect("each member has the whole log");
        }
    }
}
