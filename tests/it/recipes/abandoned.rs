//! A caller does not wait behind a lease that it has given up during an outage.

use std::time::Duration;

use quorate::{ClientBuilder, Error, Store};
use tokio::{net::TcpListener, time::sleep};

use super::fixture::LONG;
use crate::support::{idle_time, members::Members};

const TIMEOUT: Duration = Duration::from_secs(1);

/// Gives three locks up while the cluster has no quorum, and takes them again afterwards: with a wait, without one, and
/// with a call that was in the queue all the time.
async fn takes_its_locks_again(store: &impl Store, members: &mut Members) -> Result<(), Error> {
    let lock = |name| store.lock(name).ttl(LONG);
    let held = [lock("a").await?, lock("b").await?, lock("queued").await?];
    let kept = lock("c").await?;

    let outage = async {
        sleep(TIMEOUT).await;
        members.stop(2).await;
        // A leader that has not noticed the outage would log the revocations, and commit them afterwards.
        while store.put("probe", "").await.is_err_and(|error| error.maybe_committed()) {}
        drop(held);

        // All revocations in the background fail meanwhile.
        sleep(TIMEOUT * 6).await;
        members.restart(2, |_| ()).await?;
        members.ready(1).await;
        members.ready(2).await;
        Ok(())
    };
    let (queued, ()) = tokio::try_join!(lock("queued").wait(LONG / 10).into_future(), outage)?;
    queued.release().await?;

    store.lock("a").wait(LONG / 10).await?.release().await?;
    store.lock("b").wait(Duration::ZERO).await?.release().await?;
    store.lock("c").wait(Duration::ZERO).await.expect_err("its holder is still working");
    kept.release().await
}

#[tokio::test]
async fn a_node_and_a_client_do_not_wait_behind_themselves() -> Result<(), Error> {
    let env = idle_time::start();
    let members = Members::bootstrap(env.clone(), 2, |config| config.default_timeout = TIMEOUT);
    let mut members = members.await.elected().await;

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client =
        ClientBuilder::new([listener.local_addr().unwrap().to_string()]).env(env).timeout(TIMEOUT).build()?;
    let node = members.node(1).clone();
    let _server = node.serve_on(listener).unwrap();

    takes_its_locks_again(&node, &mut members).await?;
    takes_its_locks_again(&client, &mut members).await
}
