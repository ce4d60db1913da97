//! Removing replicas for good.

use super::{
    list,
    serve::{cluster, serve},
    voters,
};
use crate::support::{SOON, cluster::Cluster, eventually, http};

#[test_tag::tag(slow)]
#[tokio::test]
async fn removing_a_replica_warns_that_it_will_join_again() {
    let (mut machines, peers) = cluster(&[]).await;
    let id = voters(&machines, &[]).await[2].to_string();
    machines[0].cli(&["transfer-leader", &id]).expect(0);
    let said = machines[0].cli(&["member", "remove", &id, "-o", "json"]).expect(0);
    assert!(said.stderr.contains("join again") && said.stderr.contains(&machines[2].peer), "{said:?}");
    assert_eq!(said.json()["members"].as_array().expect("a list").len(), 2);

    // A supervisor restarts it.
    machines[2].exit_code().await;
    serve(&mut machines[2], &peers, &[]);
    assert_eq!(voters(&machines, &[]).await[2], 4);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn the_manual_shrinks_three_replicas_to_one() {
    let (mut machines, peers) = cluster(&[]).await;
    let ids: Vec<_> = voters(&machines, &[]).await.iter().map(u64::to_string).collect();
    machines[2].stop().await;
    let said = machines[0].cli(&["member", "remove", &ids[2]]).expect(0);
    assert!(said.stderr.contains("out of `peers`"), "{said:?}");

    // The list still asks for the third voter.
    voters(&machines[..2], &[]).await;
    assert!(machines[0].cli(&["health"]).expect(1).stdout.contains("3 voters, and the cluster has only 2"));
    eventually("the metrics show the missing voter", SOON, async || {
        let (_, page) = http::request(&machines[0].client, "GET", "/metrics").await.expect("a page");
        let is_shown =
            page.contains("\nquorate_voters_wanted 3") && page.contains("\nquorate_voters_reached 2");
        is_shown.then_some(()).ok_or(page)
    })
    .await;
    assert!(machines[0].cli(&["status"]).expect(0).stdout.contains("asks for 3 voters"));

    for machine in &mut machines[..2] {
        machine.stop().await;
        serve(machine, &peers, &["--voters-max", "1"]);
        machine.wait_until_ready().await;
    }
    machines[0].cli(&["member", "demote", &ids[1]]).expect(0);
    machines[1].stop().await;
    machines[0].cli(&["member", "remove", &ids[1]]).expect(0);
    machines[0].cli(&["health"]).expect(0);

    let alone = list(&machines[..1]);
    machines[0].stop().await;
    serve(&mut machines[0], &alone, &[]);
    voters(&machines[..1], &[]).await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn removing_a_member_that_no_list_names_gives_no_warning() {
    let cluster = Cluster::three().await;
    let follower = cluster.leader().await % 3 + 1;
    let said = cluster.cli(&["member", "remove", &follower.to_string()]).expect(0);
    assert!(!said.stderr.contains("join"), "{said:?}");
}
