//! Kills, pauses and partitions real member processes. Checks which requests are still served,
//! which are refused, and that none hangs.

use std::time::{Duration, Instant};

use quorate_client::pb::v1;
use quorate_lab::torture::cluster::proxy::LinkFault;
use quorate_types::{Error, Level, Mechanism};

use crate::support::{
    NEVER, SOON,
    cluster::{Cluster, Spec},
    eventually,
    load::{Acknowledged, Load, Workload},
    node::NodeClient,
};

/// The deadline for requests that must be refused.
const DEADLINE: Duration = Duration::from_secs(2);

/// Awaits a request that must fail, and returns the error.
async fn refused<T>(what: &str, request: impl Future<Output = Result<T, Error>>) -> Error {
    let start = Instant::now();
    let answer = tokio::time::timeout(SOON, request).await;
    let answer = answer.unwrap_or_else(|_| panic!("{what} hung: no answer after {:?}", start.elapsed()));
    match answer {
        Ok(_) => panic!("{what} succeeded"),
        Err(error) => error,
    }
}

fn bounded(max_age: Duration) -> Level {
    Level::Bounded { max_age }
}

/// Writes new keys until one write is acknowledged.
async fn acknowledged_put(node: &NodeClient, prefix: &str) {
    let mut attempt = 0;
    eventually("a write is acknowledged", SOON, async || {
        attempt += 1;
        node.put(&format!("{prefix}/{attempt}"), "x").await.map_err(|error| error.to_string())
    })
    .await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn every_member_serves_every_level_that_it_can_guarantee() {
    let cluster = Cluster::start(Spec::default().with_pool()).await;
    let leader = cluster.leader().await;
    let revision = cluster.node(1).put("k", "v").await.expect("a write");
    let everywhere = [
        (Level::Linearizable, Mechanism::ReadIndex),
        (Level::Log, Mechanism::LogEntry),
        (bounded(SOON), Mechanism::StalenessBound),
        (Level::Session { min_revision: revision }, Mechanism::Local),
    ];
    for id in cluster.ids() {
        for (level, mechanism) in everywhere {
            let answer =
                cluster.node(id).get("k", level).await.unwrap_or_else(|e| panic!("{level} at {id}: {e}"));
            assert_eq!(answer.result.kvs.len(), 1, "{level} at {id}: {answer:?}");
            assert_eq!((answer.evidence.level_served, answer.evidence.served_by), (level, id));
            if id != leader || level != bounded(SOON) {
                assert_eq!(answer.evidence.mechanism, mechanism, "{level} at {id}");
            }
        }
        cluster.node(id).get("k", Level::Eventual).await.expect("an eventual read");
    }
    let node = cluster.node(leader);
    for level in [Level::Lease, Level::LeaderLocal] {
        let answer = eventually(&format!("{level} at the leader"), SOON, async || {
            node.get("k", level).await.map_err(|error| error.to_string())
        })
        .await;
        assert_eq!(answer.evidence.level_served, level);
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn reads_and_writes_continue_with_one_member_dead() {
    let mut cluster = Cluster::three().await;
    let leader = cluster.leader().await;
    let acknowledged = Acknowledged::default();
    let load = Load::start(&cluster, Workload::small("one-dead/"), acknowledged.clone());
    acknowledged.grows_by(20, SOON).await;

    cluster.kill(leader);
    acknowledged.grows_by(50, SOON).await;
    for id in cluster.alive() {
        let read = cluster.node(id).get("ready-probe", Level::Linearizable).await;
        read.unwrap_or_else(|error| panic!("a linearizable read at {id}: {error}"));
    }

    cluster.launch(leader, &[]);
    cluster.wait_ready(leader).await;
    load.finish().await;
    acknowledged.verify(&cluster, "one-dead/").await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_single_survivor_refuses_everything_that_needs_a_quorum() {
    let mut cluster = Cluster::start(Spec::without_timeouts()).await;
    cluster.node(1).put("k", "v").await.expect("a write");
    let survivor = 3;
    let node = cluster.node(survivor).within(DEADLINE);
    eventually("the survivor has the key", SOON, async || {
        let answer = node.get("k", Level::Eventual).await.map_err(|error| error.to_string())?;
        answer.result.kvs.first().map(|_| ()).ok_or_else(|| "not there".to_owned())
    })
    .await;
    cluster.kill(1);
    cluster.kill(2);

    let write = refused("a write", node.put("k2", "v")).await;
    assert!(
        matches!(
            write,
            Error::NoLeader | Error::NoQuorum | Error::Deadline { .. } | Error::UnknownOutcome(_)
        ),
        "{write:?}"
    );
    let levels = [Level::Linearizable, Level::Log, Level::Lease, Level::LeaseOrIndex];
    let reads = levels.map(|level| refused(level.name(), node.get("k", level)));
    for (level, error) in levels.into_iter().zip(futures::future::join_all(reads).await) {
        assert!(!matches!(error, Error::Protocol(_) | Error::Connection { .. }), "{level}: {error:?}");
    }

    let eventual = node.get("k", Level::Eventual).await.expect("an eventual read needs no quorum");
    assert_eq!(&*eventual.result.kvs[0].value, b"v");
    let age = Duration::from_millis(300);
    let error =
        eventually("a bounded read is refused", SOON, async || match node.get("k", bounded(age)).await {
            Ok(answer) => Err(format!("{:?}", answer.evidence)),
            Err(error) => Ok(error),
        })
        .await;
    assert!(matches!(error, Error::TooStale { want, .. } if want == age), "{error:?}");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn the_staleness_bound_of_a_single_survivor_grows_with_time() {
    let mut cluster = Cluster::three().await;
    cluster.node(1).put("k", "v").await.expect("a write");
    let node = cluster.node(3).within(DEADLINE);
    eventually("a staleness bound", SOON, async || {
        node.get("k", bounded(SOON)).await.map_err(|error| error.to_string())
    })
    .await;
    cluster.kill(1);
    cluster.kill(2);
    let dead_since = Instant::now();

    // The reported staleness bound must be at least the time since the other members died.
    let first = node.get("k", bounded(SOON)).await.expect("within the bound").evidence.staleness_bound;
    eventually("time has passed", SOON, async || {
        if dead_since.elapsed() > Duration::from_secs(1) { Ok(()) } else { Err(String::new()) }
    })
    .await;
    let lower = dead_since.elapsed();
    let second = node.get("k", bounded(SOON)).await.expect("within the bound").evidence.staleness_bound;
    assert!(second > first && second >= Some(lower), "{first:?}, then {second:?} after {lower:?}");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_partitioned_leader_refuses_everything_that_needs_a_quorum() {
    let cluster = Cluster::start(Spec { proxied: true, ..Spec::default() }).await;
    let old = cluster.leader().await;
    let partitioned = cluster.node(old).within(DEADLINE);
    partitioned.put("k", "before").await.expect("a write");
    cluster.network().isolate(old);

    let other = cluster.ids().into_iter().find(|id| *id != old).expect("three members");
    let majority = cluster.node(other);
    acknowledged_put(&majority, "other-side").await;
    majority.put("k", "after").await.expect("the majority has a leader");

    for level in [Level::Linearizable, Level::Log, Level::Lease] {
        refused(level.name(), partitioned.get("k", level)).await;
    }
    refused("a write", partitioned.put("k", "never")).await;
    let stale = partitioned.get("k", Level::Eventual).await.expect("an eventual read needs no quorum");
    assert_eq!(&*stale.result.kvs[0].value, b"before");

    cluster.network().heal();
    eventually("the old leader reads the new value", SOON, async || {
        let answer = partitioned.get("k", Level::Linearizable).await.map_err(|error| error.to_string())?;
        match &*answer.result.kvs[0].value {
            b"after" => Ok(()),
            other => panic!("a linearizable read returned {:?}", String::from_utf8_lossy(other)),
        }
    })
    .await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_a_quorum_refuses_linearizable_reads_at_once() {
    let mut cluster = Cluster::start(Spec::without_timeouts()).await;
    let leader = cluster.leader().await;
    for other in cluster.ids().into_iter().filter(|id| *id != leader) {
        cluster.kill(other);
    }
    let node = cluster.node(leader).within(DEADLINE);
    let two_leases = 2_000;
    let status = eventually("two lease periods have passed", SOON, async || {
        let status = node.status().await.map_err(|error| error.to_string())?;
        let age = status.leader_contact_age_ms;
        if age > Some(two_leases) { Ok(status) } else { Err(format!("{age:?}")) }
    })
    .await;
    assert!(!status.ready && status.role() == quorate_client::pb::v1::MemberRole::RoleLeader, "{status:?}");
    let patient = node.within(NEVER);
    assert_eq!(refused("a linearizable read", patient.get("k", Level::Linearizable)).await, Error::NoQuorum);
    node.get("k", Level::Eventual).await.expect("an eventual read needs no quorum");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_a_quorum_does_not_confirm_a_transfer_to_itself() {
    let mut cluster = Cluster::three().await;
    cluster.leader().await;
    cluster.cli(&["transfer-leader", "1"]).expect(0);
    cluster.kill(2);
    cluster.kill(3);
    cluster.cli_at(1, &["transfer-leader", "1", "--timeout", "2s"]).expect(3);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn the_status_of_a_lone_follower_shows_the_outage() {
    let mut cluster = Cluster::three().await;
    cluster.leader().await;
    cluster.cli(&["transfer-leader", "1"]).expect(0);
    cluster.wait_all_ready().await;
    cluster.kill(2);
    cluster.kill(1);
    eventually("the follower is not ready", SOON, async || {
        let status = cluster.cli_at(3, &["status"]).expect(0).stdout;
        if status.contains("may have no quorum") { Ok(()) } else { Err(status) }
    })
    .await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_write_reports_its_own_log_index_from_every_member() {
    let cluster = Cluster::three().await;
    for id in cluster.ids() {
        let put = v1::PutRequest { key: "k".into(), value: "v".into(), ..v1::PutRequest::default() };
        let answer = cluster.node(id).kv().put(put).await.expect("a write").into_inner();
        let (header, write) = (answer.header.expect("a header"), answer.write.expect("evidence"));
        assert_eq!(header.applied_index, write.log_index, "at member {id}");
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_receives_no_acknowledgements_serves_no_writes_or_strong_reads() {
    let cluster = Cluster::start(Spec { proxied: true, ..Spec::default() }).await;
    let leader = cluster.leader().await;
    let others: Vec<_> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    for other in &others {
        cluster.network().inject([(*other, leader)], LinkFault::Cut);
    }
    let node = cluster.node(leader).within(DEADLINE);
    refused("a write at a leader that receives no acknowledgement", node.put("k", "v")).await;
    for level in [Level::Linearizable, Level::Lease] {
        refused(level.name(), node.get("k", level)).await;
    }
    cluster.network().heal();
    acknowledged_put(&cluster.node(others[0]), "healed").await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_leader_does_not_serve_reads_from_its_old_lease() {
    let cluster = Cluster::start(Spec::default().with_pool()).await;
    let old = cluster.leader().await;
    cluster.node(old).put("k", "before").await.expect("a write");
    cluster.pause(old);
    let other = cluster.ids().into_iter().find(|id| *id != old).expect("three members");
    acknowledged_put(&cluster.node(other), "while-paused").await;
    cluster.node(other).put("k", "after").await.expect("the others have a leader");
    cluster.resume(old);
    // Errors are fine, but a read at these levels must not return the old value.
    let node = cluster.node(old).within(DEADLINE);
    for level in [Level::Lease, Level::LeaseOrIndex, Level::Linearizable] {
        if let Ok(answer) = node.get("k", level).await {
            assert_eq!(&*answer.result.kvs[0].value, b"after", "{level}: {:?}", answer.evidence);
        }
    }
    cluster.wait_ready(old).await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_restart_loses_no_acknowledged_write() {
    let mut cluster = Cluster::start(Spec::default().with_pool()).await;
    let acknowledged = Acknowledged::default();
    let load = Load::start(&cluster, Workload::small("rolling/"), acknowledged.clone());
    for id in cluster.ids() {
        assert_eq!(cluster.stop(id), Some(0), "the exit code of member {id}");
        acknowledged.grows_by(10, SOON).await;
        cluster.launch(id, &[]);
        cluster.wait_ready(id).await;
    }
    load.finish().await;
    acknowledged.verify(&cluster, "rolling/").await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn slow_links_delay_quorum_reads_but_not_local_ones() {
    let cluster = Cluster::start(Spec { proxied: true, ..Spec::default() }).await;
    // The round trip must be shorter than a heartbeat interval.
    let delay = Duration::from_millis(15);
    let network = cluster.network();
    network.inject(network.between_members(), LinkFault::Delay(delay));
    let node = cluster.node(cluster.leader().await);
    acknowledged_put(&node, "slow").await;
    let waited = async |level| node.get("slow/1", level).await.expect("a read").evidence.waited.quorum;
    let (local, round) = (waited(Level::LeaderLocal).await, waited(Level::Linearizable).await);
    assert!(local.is_zero(), "a local read waited for a peer: {local:?}");
    assert!(round >= delay * 2, "a quorum read must take a full round trip: {round:?}");
}
