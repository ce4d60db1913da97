//! Checks that waiters get a lock in order of arrival. A history does not say when a request arrived, so this actor
//! sees one waiter in the queue before it sends the next, and judges the order itself.

use std::{pin::pin, time::Duration};

use quorate_check::coverage::Guarantee;
use quorate_types::{KeyRange, LeaseId, Level, Range};
use tokio::time::{sleep, timeout};

use super::{
    actor::Actor,
    client::StoreClient,
    locks::{Lock, Routes},
};
use crate::torture::summary::violation;

/// The leases are not renewed, and far outlast a trial.
const TTL: Duration = Duration::from_secs(30);
const TRIAL_TIMEOUT: Duration = Duration::from_secs(3);
const TRIAL_PAUSE: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub async fn check_order(mut actor: Actor, routes: Routes) {
    while actor.sleep(TRIAL_PAUSE).await {
        let number = actor.unique_value();
        let name = actor.unrecorded_key(number);
        let locks = [(); 3].map(|()| routes.draw(&mut actor, &name));
        let Ok(Some(is_fair)) = timeout(TRIAL_TIMEOUT, trial(&actor.client, &name, &locks)).await else {
            continue;
        };

        actor.recorder.chances(Guarantee::WaiterOrder, 1);
        if !is_fair {
            let why = format!(
                "at {:.1?}, a waiter got {name} before another, which had been in the queue before it asked",
                actor.recorder.elapsed()
            );
            actor.recorder.finding(violation("waiter-order", why));
        }
    }
}

/// Queues two waiters behind a holder. Returns whether they were served in order, or `None` after any error.
async fn trial(client: &StoreClient, name: &str, locks: &[Lock<'_>; 3]) -> Option<bool> {
    let (holder, early, late) =
        tokio::try_join!(client.grant(TTL), client.grant(TTL), client.grant(TTL)).ok()?;
    let [holder, early, late] = [holder, early, late].map(|granted| granted.result.id);
    locks[0].ask_once(holder).await.ok()?;

    let early_turn = async {
        locks[1].ask_once(early).await.ok()?;
        // A grant whose entry is gone may have been made long before it arrived.
        wait_for_entry(client, name, early).await
    };
    let late_turn = async {
        wait_for_entry(client, name, early).await?;
        let release = async {
            wait_for_entry(client, name, late).await?;
            client.revoke(holder).await.ok()
        };
        let (granted, _) = tokio::join!(locks[2].ask_once(late), release);
        granted.ok()?;
        client.revoke(late).await.ok().map(drop)
    };
    let is_fair = is_served_first(early_turn, late_turn).await;

    let _ = tokio::join!(client.revoke(early), client.revoke(late));
    is_fair
}

/// Returns whether the early waiter is served first. A waiter whose call fails has left the queue, so it was overtaken
/// only if it is served afterwards.
async fn is_served_first(
    early: impl Future<Output = Option<()>>,
    late: impl Future<Output = Option<()>>,
) -> Option<bool> {
    let mut early = pin!(early);
    tokio::select! {
        served = &mut early => served.map(|()| true),
        served = late => {
            served?;
            early.await.map(|()| false)
        }
    }
}

async fn wait_for_entry(client: &StoreClient, name: &str, lease: LeaseId) -> Option<()> {
    loop {
        let queue = Range::new(KeyRange::prefix(format!("{name}/")));
        let entries = client.range(queue, Level::Linearizable.into()).await.ok()?.result.kvs;
        if entries.iter().any(|entry| entry.lease == lease) {
            return Some(());
        }
        sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test]
    async fn only_a_waiter_that_is_served_after_a_later_one_was_overtaken() {
        let afterwards = async |outcome| {
            tokio::task::yield_now().await;
            outcome
        };
        assert_eq!(is_served_first(ready(Some(())), pending()).await, Some(true));
        assert_eq!(is_served_first(afterwards(Some(())), ready(Some(()))).await, Some(false));
        assert_eq!(is_served_first(afterwards(None), ready(Some(()))).await, None);
    }
}
