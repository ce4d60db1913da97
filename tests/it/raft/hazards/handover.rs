//! Hazards H15 and H18 in `docs/adr/0002-openraft.md`: a handover must not depend on the next heartbeat.

use std::time::Duration;

use quorate::{CallOptions, Config, Error, MemberChange, NodeId};

use crate::support::members::Members;
use crate::support::{SOON, embedded};

/// Lets a member restart between two heartbeats.
fn rare_heartbeats(config: &mut Config) {
    embedded::no_elections(config);
    config.heartbeat = Duration::from_millis(500);
}

async fn hand_over(members: &Members, from: NodeId, to: NodeId) -> Result<(), Error> {
    members.node(from).change_members(MemberChange::Lead(to), false, CallOptions::default()).await.map(drop)
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn h18_a_restarted_member_takes_over_before_its_first_heartbeat() {
    let mut members = Members::on_idle_time(rare_heartbeats).await;
    // A heartbeat can fall into one round by chance, but not into all.
    for _ in 0..3 {
        let leader = members.leader().await;
        let successor = leader % 3 + 1;
        members.stop(successor).await;
        members.restart(successor, |_| ()).await.expect("a restart");
        hand_over(&members, leader, successor).await.expect("a handover");
        members.put(successor, "k").await.expect("a write");
        for id in 1..=3 {
            members.node(id).get("k").await.expect("each member has the whole log");
        }
    }
}

#[tokio::test]
async fn h15_the_first_write_of_a_new_leader_does_not_wait_for_a_heartbeat() {
    let mut members = Members::start(embedded::no_elections).await;
    let leader = members.leader().await;
    let successor = leader % 3 + 1;
    members.stop(successor).await;
    members.restart(successor, |config| config.heartbeat = SOON * 2).await.expect("a restart");
    let first_write = async {
        let (node, mut known) = (members.node(successor), Vec::new());
        while !node.is_leader() {
            known = node.members_changed(&known).await?;
        }
        members.put(successor, "k").await
    };
    tokio::try_join!(hand_over(&members, leader, successor), first_write).expect("a handover and a write");
}
