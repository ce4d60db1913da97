//! What ordinary programs expect of the library.

use std::{io, time::Duration};

use futures::TryStreamExt;
use quorate::{
    AnyStore, CallOptions, ClientBuilder, Config, Error, LeaseApi, Loss, Node, WatchStream, WatchUpdate,
    bytes,
};

use super::start;
use crate::{
    node_and_client::member::soon,
    support::{NEVER, SOON, embedded, eventually, idle_time, members::Members, ports::free_addr},
};

type AnyError = Box<dyn std::error::Error + Send + Sync>;

/// The linter fails unless each statement causes the warning.
async fn _an_unused_guard_gives_a_warning(node: Node) -> Result<(), Error> {
    #[expect(unused_must_use)]
    node.lock("job").await?;
    #[expect(unused_must_use)]
    node.elect("job").await?;
    #[expect(unused_must_use)]
    node.register("job", "").await?;
    Ok(())
}

#[tokio::test]
async fn work_keeps_its_state_through_losses_and_returns_its_own_error() -> Result<(), AnyError> {
    let cluster = start(1).await?;
    let (client, mut tenures) = (embedded::client(&cluster), Vec::new());
    let work = async move |tenure: quorate::Tenure<quorate::Client>| -> Result<(), AnyError> {
        tenures.push(tenure.clone());
        match tenures.len() {
            1 => Err(Error::NoQuorum)?,
            2 => drop(tenure.store().delete(tenure.guard().owner_key).await?),
            _ => {
                assert_eq!([tenures[0].loss(), tenures[1].loss()], [None, Some(Loss::KeyDeleted)]);
                Err(io::Error::other("disk full"))?
            }
        }
        std::future::pending().await
    };
    let outcome = tokio::spawn(async move { client.elect("job").ttl(NEVER).run(work).await }).await?;
    assert_eq!(outcome.unwrap_err().to_string(), "disk full");
    Ok(())
}

#[tokio::test]
async fn a_revoked_lock_names_its_cause() -> Result<(), AnyError> {
    // The holder waits only briefly to learn why its key is gone.
    let (env, address) = (idle_time::start(), free_addr());
    let configure = |config: &mut Config| {
        embedded::memory_log(config);
        config.members.get_mut(&1).unwrap().client = address.clone();
    };
    let members = Members::bootstrap(env.clone(), 1, configure).await;
    members.ready(1).await;
    let _server = members.node(1).serve().await?;
    let client = ClientBuilder::new([&address]).env(env).timeout(SOON).build()?;

    let revoked = client.lock("a").ttl(NEVER).await?;
    client.revoke(revoked.lease(), CallOptions::default()).await?;
    soon(revoked.lost().cancelled()).await;
    assert_eq!(revoked.loss(), Some(Loss::LeaseEnded));
    Ok(())
}

#[tokio::test]
async fn a_lock_that_is_not_renewed_names_its_cause() -> Result<(), Error> {
    let mut cluster = start(1).await?;
    let stranded = embedded::client(&cluster).lock("b").ttl(Duration::from_secs(4)).await?;
    cluster.stop(1).await?;
    stranded.lost().cancelled().await;
    assert!(matches!(stranded.loss(), Some(Loss::NotRenewed(_))), "{stranded:?}");
    Ok(())
}

#[tokio::test]
async fn a_registered_key_comes_back_until_it_is_ended() -> Result<(), Error> {
    let cluster = start(1).await?;
    let (node, key) = (cluster.node(1), String::from("services/web"));
    let registration = embedded::client(&cluster).register(bytes(&key), bytes(b"here")).await?;
    let found = || {
        eventually("the key exists", SOON, async || {
            node.get(bytes(&key)).await.unwrap().kv.ok_or(String::new())
        })
    };
    node.revoke(found().await.lease, CallOptions::default()).await?;
    assert_eq!(found().await.text()?, "here");
    node.delete(bytes(&key)).await?;
    assert_eq!(found().await.key_text()?, key);
    let own = found().await.lease;
    node.put(bytes(&key), "successor").await?;
    node.revoke(own, CallOptions::default()).await?;
    eventually("the loss is noticed", SOON, async || {
        (!registration.is_registered()).then_some(()).ok_or(String::new())
    })
    .await;
    assert_eq!(node.delete(bytes(&key)).prev_kv().await?.result.prev_kvs[0].text()?, "successor");
    assert_eq!(found().await.text()?, "here");
    registration.end().await;
    assert_eq!(node.get(key).await?.kv, None);
    Ok(())
}

#[tokio::test]
async fn standalone_members_share_a_machine_and_end_with_their_scope() -> Result<(), AnyError> {
    let dir = tempfile::tempdir()?;
    let open = |name| Node::start(embedded::patient(Config::standalone(dir.path().join(name))));
    let (first, second) = (open("first").await?.scoped(), open("second").await?.scoped());
    second.put("key", "value").await?;
    assert!(second.is_leader());
    assert_eq!(first.get("key").await?.kv, None);
    first.shutdown().await?;
    assert!(open("second").await.unwrap_err().to_string().contains("in this process"));
    drop(second);
    let again = open("second").await?.scoped();
    assert_eq!(again.get("key").await?.text()?, Some("value"));
    Ok(again.shutdown().await?)
}

async fn first_change(mut updates: WatchStream) -> Result<u64, Error> {
    loop {
        if let WatchUpdate::Events { header, .. } = updates.try_next().await?.unwrap() {
            return Ok(header.revision);
        }
    }
}

#[tokio::test]
async fn a_watch_starts_after_the_callers_own_writes() -> Result<(), Error> {
    let cluster = start(3).await?;
    let follower = cluster.node(cluster.leader().await?.id() % 3 + 1);
    for _ in 0..30 {
        follower.put("flag", "old").await?;
        let updates = follower.watch("flag").await?;
        assert_eq!(follower.put("flag", "new").await?.header.revision, first_change(updates).await?);

        let client = embedded::client(&cluster);
        let _open_stream = client.watch("other").await?;
        client.put("flag", "old").await?;
        let updates = client.watch("flag").await?;
        assert_eq!(client.put("flag", "new").await?.header.revision, first_change(updates).await?);
    }
    Ok(())
}

async fn count(store: &impl quorate::Store) -> Result<usize, Error> {
    let all = quorate::Scan { keys: quorate::KeyRange::all(), revision: 0, keys_only: true };
    let scan = store.scan(all, Default::default(), CallOptions::default()).await?;
    Ok(scan.chunks.try_concat().await?.len())
}

#[tokio::test]
async fn generic_code_can_scan() -> Result<(), Error> {
    let cluster = start(1).await?;
    cluster.node(1).put("key", "value").await?;
    assert_eq!([count(&cluster.node(1)).await?, count(&embedded::client(&cluster)).await?], [1, 1]);
    Ok(())
}

#[tokio::test]
async fn a_program_chooses_its_kind_of_store_at_run_time() -> Result<(), Error> {
    let cluster = start(1).await?;
    let stores = [AnyStore::new(&cluster.node(1)), AnyStore::new(&embedded::client(&cluster))];
    let mut mirror = stores[1].mirror("jobs/").await?;

    for (store, other) in [(&stores[0], &stores[1]), (&stores[1], &stores[0])] {
        let lock = store.lock("jobs").await?;
        assert!(other.lock("jobs").wait(Duration::ZERO).await.unwrap_err().is_not_acquired());
        store.put("jobs/last", "done").guarded(&lock).await?;
        store.typed::<u32>().update("count", |old| old.unwrap_or(0) + 1).await?;
        lock.release().await?;
    }

    assert_eq!(stores[0].typed::<u32>().get("count").await?.into_value(), Some(2));
    assert_eq!(count(&stores[0]).await?, 2);
    soon(mirror.changed()).await?;
    Ok(())
}
