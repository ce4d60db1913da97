//! Finds the new members that the leader cannot reach. In the member list, they look as if they were catching up.

use std::{collections::BTreeSet, time::Duration};

use futures::future::join_all;
use quorate_client::pb::v1;
use quorate_types::{CallOptions, NodeId};

use super::{CLUSTER_TIMEOUT, why_aside};
use crate::Context;

/// Returns the members without a vote that have acknowledged nothing to the leader, and do not say that they
/// know it. One that is receiving a snapshot has acknowledged nothing either, but knows the leader.
pub(super) async fn unreachable(context: &Context<'_>, members: &[v1::Member]) -> BTreeSet<NodeId> {
    let learners: Vec<_> = members.iter().filter(|member| !member.voter && !member.is_expected).collect();
    let leader = members.iter().find(|member| member.is_leader).filter(|_| !learners.is_empty());
    let Some(leader) = leader else { return BTreeSet::new() };
    let Some(leader) = status(context, leader, CLUSTER_TIMEOUT).await else { return BTreeSet::new() };
    let has_nothing = |id| leader.lag.iter().any(|lag| lag.id == id && lag.matched_index.is_none());
    let silent = learners.into_iter().filter(|member| has_nothing(member.id)).map(|member| async move {
        status(context, member, CLUSTER_TIMEOUT)
            .await
            .is_none_or(|own| own.leader_id == 0)
            .then_some(member.id)
    });
    join_all(silent).await.into_iter().flatten().collect()
}

/// Asks a member for its status. This client may reach it only at an endpoint, or only at its own address.
pub(super) async fn status(
    context: &Context<'_>,
    member: &v1::Member,
    timeout: Duration,
) -> Option<v1::StatusResponse> {
    let mut addresses = BTreeSet::from_iter(context.global.endpoints.iter().cloned());
    addresses.insert(member.client_addr.clone());
    let options = CallOptions { timeout: Some(timeout), ..context.options() };
    let answers = addresses.iter().map(|address| context.client.status(address, options.clone()));
    let with_id = join_all(answers).await.into_iter().flatten().filter(|status| status.id == member.id);

    // A process that stands aside may have the same id in another cluster.
    with_id.min_by_key(|status| why_aside(status).is_some())
}

pub(super) fn advice(member: &v1::Member) -> String {
    format!(
        "the leader has not reached member {} at {}: check that it runs, its --advertise-peer, the firewall and TLS",
        member.id, member.peer_addr
    )
}
