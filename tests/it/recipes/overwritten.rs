//! An overwritten key keeps its place in the queue, and its owner deletes it when it leaves.

use std::time::Duration;

use bytes::Bytes;
use quorate::{CallOptions, Error, KeyValue, LockMode};
use quorate_client::recipes::{LockOptions, Recipes, lock};

use super::fixture::{LONG, Nodes};
use crate::support::locks::WithOptions;
use crate::support::{NEVER, SOON, eventually};

const MODES: [LockMode; 3] = [LockMode::Exclusive, LockMode::Shared, LockMode::Permits(1)];

#[derive(Clone, Copy, Debug)]
enum Overwrite {
    SameLease,
    NoLease,
    OtherLease,
    Ttl,
}

const OVERWRITES: [Overwrite; 4] =
    [Overwrite::SameLease, Overwrite::NoLease, Overwrite::OtherLease, Overwrite::Ttl];

impl Overwrite {
    async fn apply(self, nodes: &Nodes, entry: &KeyValue) {
        let put = nodes.node(1).put(entry.key.clone(), "intruder");
        let written = match self {
            Overwrite::SameLease => put.lease(entry.lease).await,
            Overwrite::NoLease => put.await,
            Overwrite::OtherLease => put.lease(nodes.lease(LONG).await).await,
            Overwrite::Ttl => put.ttl(LONG).await,
        };
        written.unwrap();
    }
}

#[derive(Clone, Copy, Debug)]
enum Ending {
    Release,
    ReleaseWithAttachedKey,
    ReleaseAfterRevocation,
    Drop,
}

fn options(mode: LockMode) -> LockOptions {
    LockOptions { ttl: NEVER, mode, ..LockOptions::new("job") }
}

/// Waits until the queue has `length` entries, and returns them.
async fn queue_of(nodes: &Nodes, length: usize) -> Vec<KeyValue> {
    eventually("the length of the queue", SOON, async || {
        let queue = lock::inspect(nodes.node(2), &Bytes::from("job"), CallOptions::default()).await.unwrap();
        let entries: Vec<_> = queue.entries.into_iter().map(|entry| entry.kv).collect();
        if entries.len() == length { Ok(entries) } else { Err(format!("{entries:?}")) }
    })
    .await
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_holder_excludes_others_for_as_long_as_its_guard_passes() -> Result<(), Error> {
    let nodes = Nodes::on_idle_time().await;
    let node = nodes.node(0);
    let endings =
        [Ending::Release, Ending::ReleaseWithAttachedKey, Ending::ReleaseAfterRevocation, Ending::Drop];

    for (mode, overwrite) in MODES.into_iter().flat_map(|mode| OVERWRITES.map(|overwrite| (mode, overwrite)))
    {
        for ending in endings {
            let case = format!("{mode}, {overwrite:?}, {ending:?}");
            let holder = node.lock_with(options(mode)).await?;
            let guard = holder.guard();
            let entry = queue_of(&nodes, 1).await.remove(0);
            overwrite.apply(&nodes, &entry).await;

            let rival_mode = if mode == LockMode::Shared { LockMode::Exclusive } else { mode };
            assert!(node.try_lock(options(rival_mode)).await?.is_none(), "{case}");
            let mut rival = nodes.contend(1, "job", rival_mode).await;
            assert!(rival.is_still_waiting().await, "{case}");
            node.put("data", "").guarded(guard.clone()).await?;

            match ending {
                Ending::Release => holder.release().await?,
                Ending::ReleaseWithAttachedKey => {
                    node.put("attached", "").lease(holder.lease()).await?;
                    holder.release().await?;
                }
                Ending::ReleaseAfterRevocation => {
                    nodes.revoke(entry.lease).await;
                    assert!(matches!(holder.release().await, Err(Error::LockLost { .. })), "{case}");
                }
                Ending::Drop => drop(holder),
            }

            let next = rival.granted().await;
            let late = node.put("data", "").guarded(guard).await;
            assert!(matches!(late, Err(Error::LockLost { .. })), "{case}");
            nodes.release(&next).await?;
        }
    }
    Ok(())
}

#[tokio::test]
async fn a_waiter_keeps_its_turn_and_holds_the_lock_on_its_own_lease() -> Result<(), Error> {
    let nodes = Nodes::on_idle_time().await;
    let node = nodes.node(0);

    for (mode, overwrite) in MODES.into_iter().flat_map(|mode| OVERWRITES.map(|overwrite| (mode, overwrite)))
    {
        let holder = node.lock_with(options(LockMode::Exclusive)).await?;
        let (waiter, entry) = tokio::join!(node.lock_with(options(mode)), async {
            let entry = queue_of(&nodes, 2).await.remove(1);
            overwrite.apply(&nodes, &entry).await;
            holder.release().await.unwrap();
            entry
        });

        let held = queue_of(&nodes, 1).await.remove(0);
        assert_eq!((held.create_revision, held.lease), (entry.create_revision, entry.lease), "{overwrite:?}");
        waiter?.release().await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_waiter_that_gives_up_deletes_its_detached_key() -> Result<(), Error> {
    let nodes = Nodes::on_idle_time().await;
    let node = nodes.node(0);
    let _holder = node.lock_with(options(LockMode::Exclusive)).await?;

    for overwrite in [Overwrite::NoLease, Overwrite::OtherLease, Overwrite::Ttl] {
        let overwrite_waiter = async || overwrite.apply(&nodes, &queue_of(&nodes, 2).await[1]).await;

        let impatient = LockOptions { wait: Some(Duration::from_secs(3)), ..options(LockMode::Shared) };
        let (timed_out, ()) = tokio::join!(node.lock_with(impatient), overwrite_waiter());
        assert!(timed_out.is_err_and(|error| error.is_not_acquired()));
        queue_of(&nodes, 1).await;

        tokio::select! {
            _ = node.lock_with(options(LockMode::Exclusive)) => panic!("the lock is held"),
            () = async { overwrite_waiter().await; tokio::time::sleep(Duration::from_secs(1)).await } => {}
        }
        queue_of(&nodes, 1).await;

        let in_session = nodes.contend(0, "job", LockMode::Exclusive).await;
        overwrite_waiter().await;
        in_session.acquiring.give_up().await;
        queue_of(&nodes, 1).await;
    }
    Ok(())
}

#[tokio::test]
async fn an_election_keeps_its_leader() -> Result<(), Error> {
    let nodes = Nodes::on_idle_time().await;
    let node = nodes.node(0);

    for overwrite in OVERWRITES {
        let leadership = node.campaign(options(LockMode::Exclusive)).await?;
        overwrite.apply(&nodes, &queue_of(&nodes, 1).await[0]).await;

        let leader = node.leader("job").await?.leader.expect("a leader");
        assert_eq!(leader.create_revision, leadership.token());
        leadership.resign().await?;
        assert_eq!(node.leader("job").await?.leader, None, "{overwrite:?}");
    }
    Ok(())
}
