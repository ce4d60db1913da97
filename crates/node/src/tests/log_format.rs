//! Tests that a member does not take the log format of its own state for that of the cluster.

use openraft::ChangeMembers;
use quorate_raft::membership_steps::steps;
use quorate_types::MemberChange;

use super::*;

/// Starts three members whose log format has no claims.
async fn old_cluster() -> Cluster {
    let cluster = Cluster::start(3, no_elections).await;
    let (leader, _) = cluster.roles().await;
    let membership = leader.inner.leadership.membership();
    let old = membership.nodes().map(|(id, peer)| (*id, Peer { format: 2, ..peer.clone() })).collect();
    for step in steps(&membership, ChangeMembers::SetNodes(old), true).unwrap() {
        leader.inner.raft.change_membership(step, true).await.unwrap();
    }
    let is_old = |node: &Node| node.inner.members.log_format() == 2;
    eventually("all have the old format", || cluster.nodes.iter().all(is_old).then_some(())).await;
    cluster
}

async fn claims(node: &Node, timeout: Duration) -> Result<bool, Error> {
    node.claim_entry("lock/1".into(), crate::OnFailure::Leaves, None, &mut within(timeout))
        .await
        .map(|claim| claim.is_some())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_has_missed_the_upgrade_takes_no_lock_without_a_claim() {
    let cluster = old_cluster().await;
    let (leader, others) = cluster.roles().await;
    let (current, lagging) = (&others[0], &others[1]);
    assert_eq!(claims(current, SOON).await, Ok(false));

    let old = leader.inner.leadership.membership();
    leader.change_members(MemberChange::Upgrade, false, within(SOON)).await.unwrap();
    assert_eq!(claims(current, SOON).await, Ok(true));

    // This member is ready, sees the format from before the upgrade, and can no longer catch up.
    assert_eq!(claims(lagging, SOON).await, Ok(true));
    lagging.inner.members.update(&old);
    stop_silently(&leader).await;
    let refusal = claims(lagging, SHORT).await.unwrap_err();
    assert!(!refusal.maybe_committed(), "{refusal:?}");
    assert_eq!(claims(current, SHORT).await, Ok(true), "a format with claims needs no confirmation");
}
