//! Users must outlast a restart and a snapshot, and be known to every member. etcd has had bugs in each.

use serde_json::json;

use super::{
    fixture::{enable, key, login},
    peer_ports::TRUSTED,
    wire::{Caller, Verdict},
};
use crate::support::{
    SOON,
    cluster::{Cluster, Spec},
    eventually, http,
};

async fn wait_ready(cluster: &Cluster, id: u64) {
    eventually("the member is ready", SOON, async || {
        match http::request(cluster.client_addr(id), "GET", "/readyz").await {
            Ok((200, _)) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
}

/// Checks that a member knows Ann's password, her earlier token and her permission.
async fn knows_ann(cluster: &Cluster, id: u64, token: &str) {
    wait_ready(cluster, id).await;
    let nobody = Caller::anonymous(cluster.client_addr(id));
    nobody.call("KV.Range", key("ann/a")).await.is(Verdict::NoCredentials);
    for ann in [nobody.with_token(token), login(&nobody, "ann").await] {
        ann.call("KV.Range", key("ann/a")).await.served();
        ann.call("KV.Range", key("bob/a")).await.denied();
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn users_survive_a_snapshot_and_a_restart_and_root_promotes_through_a_follower() {
    let mut spec = Spec { members: 1, ..Spec::stable_leader() };
    spec.flags.extend(["--snapshot-log-bytes=1KiB", "--log-entries-kept=0", TRUSTED].map(str::to_owned));
    let mut cluster = Cluster::start(spec).await;
    let nobody = Caller::anonymous(cluster.client_addr(1));
    enable(&nobody).await;
    let (root, ann) = (login(&nobody, "root").await, login(&nobody, "ann").await);
    let token = ann.token.as_ref().unwrap();
    eventually("the users have left the log", SOON, async || {
        ann.call("KV.Put", json!({ "key": "ann/a", "value": "v".repeat(4096) })).await.served();
        let status = root.call("Cluster.Status", json!({})).await.served();
        (status["first_log_index"].as_u64() > Some(30)).then_some(()).ok_or(status.to_string())
    })
    .await;
    cluster.kill(1);
    cluster.launch(1, &[]);
    knows_ann(&cluster, 1, token).await;

    cluster.launch_joining(2, 1, &["--learner"]);
    knows_ann(&cluster, 2, token).await;
    let follower = Caller::anonymous(cluster.client_addr(2));
    let root = login(&follower, "root").await;
    let id = root.call("Maintenance.Status", json!({})).await.served()["header"]["member_id"].take();
    follower.with_token(token).call("MemberPromote", json!({ "ID": id })).await.denied();
    eventually("the learner is promoted", SOON, async || {
        let answer = root.call("MemberPromote", json!({ "ID": id })).await;
        (answer.verdict() == Verdict::Served).then_some(()).ok_or(answer.0.to_string())
    })
    .await;
}
