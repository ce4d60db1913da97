//! Hazard H9 in `docs/adr/0002-openraft.md`: a restarted member never serves a state older than one it
//! served before the crash, and is not ready until a quorum has confirmed its position.

use quorate_types::{Error, Level, Revision};

use crate::support::{SOON, cluster::Cluster, eventually};

/// Number of times that the cluster is killed and restarted.
const ROUNDS: usize = 3;

/// The revision that a member serves in an eventual read, or its refusal.
async fn served_revision(cluster: &Cluster, id: u64) -> Result<Revision, Error> {
    cluster.node(id).get("k", Level::Eventual).await.map(|answer| answer.header.revision)
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn h9_a_member_restarted_alone_serves_nothing_older_than_before_the_crash() {
    let mut cluster = Cluster::three().await;
    let mut refusals = 0;
    for round in 0..ROUNDS {
        let mut last = 0;
        for n in 0..20 {
            last = cluster.node(1).put("k", &format!("{round}/{n}")).await.expect("a write");
        }
        for id in cluster.ids() {
            eventually("all members serve the last write", SOON, async || {
                match served_revision(&cluster, id).await {
                    Ok(revision) if revision >= last => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            })
            .await;
        }
        cluster.ids().into_iter().for_each(|id| cluster.kill(id));

        for id in cluster.ids() {
            refusals += usize::from(refuses_or_serves_nothing_older(&mut cluster, id, last).await);
            cluster.kill(id);
        }
        cluster.launch_all(&[]);
        cluster.wait_all_ready().await;
        for id in cluster.ids() {
            assert!(served_revision(&cluster, id).await.expect("ready") >= last);
        }
    }
    println!("{refusals} of {} restarts had to wait for a quorum", 3 * ROUNDS);
}

/// Starts one member alone, and checks what it serves. Returns whether it refused the read.
async fn refuses_or_serves_nothing_older(cluster: &mut Cluster, id: u64, before: Revision) -> bool {
    cluster.launch(id, &[]);
    let status = eventually("the member responds", SOON, async || {
        cluster.node(id).status().await.map_err(|error| error.to_string())
    })
    .await;
    assert!(!status.ready, "ready without a quorum: {status:?}");
    match served_revision(cluster, id).await {
        Ok(revision) => {
            assert!(
                revision >= before,
                "member {id} served revision {before} before the crash, and {revision} after it"
            );
            false
        }
        Err(Error::NotReady(_)) => true,
        Err(error) => panic!("member {id}: {error}"),
    }
}
