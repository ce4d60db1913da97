//! `lock`, `elect` and `observe`.

use std::time::Duration;

use quorate::{
    Error, LockMode,
    recipes::{LockOptions, Recipes, election, lock, once},
};

use super::start;
use crate::{
    node_and_client::member::{LONG, WATCHES_MAX, assert_refused, error, next, options, soon},
    support::{A_WHILE, SOON, eventually, idle_time},
};

#[tokio::test]
async fn a_lock_excludes_others_and_guards_writes_until_it_is_released() -> Result<(), Error> {
    // A caller that gives up has only a short time to leave the queue.
    idle_time::start();
    let (store, _member) = start().await;
    let held = store.lock("job").ttl(LONG).value("first").await?;
    store.put("a", "1").guarded(&held).await?;
    assert!(store.try_lock(LockOptions::new("job")).await?.is_none());
    let impatient = store.lock("job").wait(A_WHILE);
    assert_eq!(error(impatient.await), Error::deadline(quorate_types::phrases::THE_LOCK));
    let entries = lock::inspect(&store, &"job".into(), options()).await?.entries;
    assert!(matches!(&entries[..], [entry] if entry.holds && entry.kv.value == "first"), "{entries:?}");
    let guard = held.guard();
    held.release().await?;
    assert_refused(store.put("a", "2").guarded(guard.clone()).await, "lock_lost", "job");
    assert_refused(store.delete("a").guarded(guard.clone()).await, "lock_lost", "job");
    assert!(store.lock("job").await?.token() > guard.fencing_token);
    Ok(())
}

#[tokio::test]
async fn a_waiter_gets_the_lock_even_if_it_cannot_watch() -> Result<(), Error> {
    let (store, member) = start().await;
    let held = store.lock("job").await?;
    let mut watches = Vec::new();
    for _ in 0..WATCHES_MAX {
        watches.push(member.node.watch("other").await?);
    }
    let release = async {
        eventually("a waiter", SOON, async || match lock::inspect(&store, &"job".into(), options()).await {
            Ok(state) if state.entries.len() == 2 => Ok(()),
            state => Err(format!("{state:?}")),
        })
        .await;
        held.release().await
    };
    tokio::try_join!(soon(store.lock("job")), release).map(drop)
}

#[tokio::test]
async fn an_observer_sees_every_change_after_its_call() -> Result<(), Error> {
    let (store, _member) = start().await;
    let mut leaders = store.observe("boss", 0).await?;
    let leadership = store.elect("boss").value("ann").await?;
    leadership.proclaim("bob").await?;
    let leader = election::leader(&store, &"boss".into(), options()).await?.leader;
    assert_eq!(leader.map(|kv| kv.value), Some("bob".into()));
    leadership.resign().await?;
    for expected in [None, Some("ann".into()), Some("bob".into()), None] {
        assert_eq!(next(&mut leaders).await.leader.map(|kv| kv.value), expected);
    }
    Ok(())
}

#[tokio::test]
async fn bad_requests_fail_in_the_call() {
    let (store, _member) = start().await;
    assert_refused(store.lock("").await, "invalid", "name is empty");
    assert_refused(store.elect("").await, "invalid", "name is empty");
    assert_refused(store.observe("", 0).await, "invalid", "name is empty");
    assert_refused(store.observe("boss", 1000).await, "future_revision", "1000");
    assert_refused(store.lock("job").ttl(Duration::ZERO).await, "invalid", "lease_ttl_min");
    assert_refused(store.lock("job").mode(LockMode::Permits(0)).await, "invalid", "permits is 0");
    assert_refused(store.lock("job").mode(LockMode::Permits(u32::MAX)).await, "too_large", "permits_max");
}

#[tokio::test]
async fn a_job_runs_once_per_period_and_again_after_a_failure() -> Result<(), Error> {
    let (store, _member) = start().await;
    let century = Duration::from_hours(100 * 365 * 24);
    let failure = Error::Invalid("no paper".into());
    let failed = store.lock("job").once_per(century, async |_| Err::<(), _>(failure.clone())).await;
    assert_eq!(failed, Err(failure));
    let run = |host: &'static str| {
        let store = store.clone();
        async move {
            let work = async |tenure| store.put("printed", host).guarded(&tenure).await.map(|_| host);
            store.lock("job").value(host).once_per(century, work).await
        }
    };
    let mut runners = Vec::new();
    for host in ["a", "b", "c"].map(|host| tokio::spawn(run(host))) {
        runners.extend(host.await.expect("no panic")?);
    }
    let last = once::last_run(&store, &"job".into(), options()).await?.expect("a run");
    assert!(matches!(runners[..], [host] if last.value == host), "{runners:?}");
    assert_eq!(last.state, once::RunState::Succeeded);
    for ran in [Some(()), None] {
        let work = async |_| Ok::<_, Error>(());
        assert_eq!(store.lock("job").once_per(century / 2, work).await?, ran);
        assert_eq!(store.lock("job").job("other").once_per(century, work).await?, ran);
        assert_eq!(run("d").await?, None);
    }
    Ok(())
}

#[tokio::test]
async fn the_leader_of_an_election_is_read_with_its_value() -> Result<(), Error> {
    let (store, _member) = start().await;
    assert_eq!(store.leader("scheduler").await?.leader, None);

    let leadership = store.elect("scheduler").value("a:1").await?;
    let leader = store.leader("scheduler").await?.leader.expect("a leader");
    assert_eq!((leader.text()?, leader.create_revision), ("a:1", leadership.token()));
    Ok(())
}
