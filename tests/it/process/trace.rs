//! The request id appears, as the field `request_id`, in the logs of every member that handles the
//! request.

use crate::support::{
    SOON,
    cluster::{Cluster, Spec},
    eventually,
};

/// The messages that a member has logged about a request.
fn messages(cluster: &Cluster, id: u64, request_id: &str) -> Vec<String> {
    let field = format!("\"request_id\":\"{request_id}\"");
    let message = |line: &str| {
        let (_, rest) = line.split_once("\"message\":\"")?;
        rest.split_once('"').map(|(message, _)| message.to_owned())
    };
    cluster.log(id).lines().filter(|line| line.contains(&field)).filter_map(message).collect()
}

/// Waits until a member has logged these messages about a request, in this order.
async fn wait_for_messages(cluster: &Cluster, id: u64, request_id: &str, expected: &[&str]) {
    eventually(&format!("member {id} logs {expected:?} about {request_id}"), SOON, async || {
        let messages = messages(cluster, id, request_id);
        let mut rest = messages.iter();
        let all = expected.iter().all(|message| rest.any(|logged| logged == message));
        if all { Ok(()) } else { Err(format!("{messages:?}")) }
    })
    .await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_request_can_be_followed_through_the_logs_of_all_members() {
    let mut spec = Spec::stable_leader();
    spec.flags.extend(["--log-level", "quorate=debug"].map(str::to_owned));
    let cluster = Cluster::start(spec).await;
    let leader = cluster.leader().await;
    let followers: Vec<_> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    let (entry, other) = (followers[0], followers[1]);

    cluster.cli_at(entry, &["--request-id", "a-put", "put", "k", "v"]).expect(0);
    wait_for_messages(&cluster, entry, "a-put", &["received", "forwarding to the leader", "answered"]).await;
    wait_for_messages(&cluster, leader, "a-put", &["received a forwarded write", "proposing", "applying"])
        .await;
    for follower in [entry, other] {
        wait_for_messages(&cluster, follower, "a-put", &["applying"]).await;
    }

    cluster.cli_at(entry, &["--request-id", "a-get", "get", "k"]).expect(0);
    wait_for_messages(
        &cluster,
        entry,
        "a-get",
        &["received", "asking the leader for a read index", "answered"],
    )
    .await;
    wait_for_messages(&cluster, leader, "a-get", &["received a read index request"]).await;
    assert_eq!(
        messages(&cluster, other, "a-get"),
        Vec::<String>::new(),
        "a member that took no part in the read logged its request id"
    );
}
