//! Clients that must be served while a majority is healthy, whatever the other members do.

use std::{sync::Arc, time::Duration};

use quorate_client::{Client, ClientBuilder, api::LeaseApi};
use quorate_types::{CallOptions, Error, Grant, LeaseId};
use tokio::time::sleep;

use super::{Clients, Outcome};
use crate::{
    nemesis::{BROKEN_BY, CALM_FROM, Lag},
    world::{World, client_addr, ms, now},
};

/// How long a cluster may take to recover from a fault.
pub const RECOVERY_MAX: Duration = Duration::from_secs(6);

/// Half of the default time to live of a lock. With long timeouts, links or syncs, the holder gets all of it.
const HOLDER_TTL: Duration = Duration::from_secs(5);

/// A healthy cluster answers a put and a linearizable get in less than half of this time.
const ROUND_MAX: Duration = Duration::from_millis(250);
/// A call that goes to a member without a leader takes up to this long, retries included.
const CALL_MAX: Duration = Duration::from_secs(4);

/// Runs a holder from the time when the majority is healed, and judges the service once the minority is broken.
pub async fn work(clients: Arc<Clients>, lag: Lag, until: Duration) {
    let world = &clients.world;
    let holding = async {
        sleep(CALM_FROM + RECOVERY_MAX / 2 + lag.allowance()).await;
        let ttl = if world.members[0].wide || lag != Lag::default() { HOLDER_TTL * 2 } else { HOLDER_TTL };
        hold_a_lease(world, &client_of(world, lag, true), ttl, until).await;
    };
    let using = async {
        sleep(BROKEN_BY + RECOVERY_MAX + lag.allowance()).await;
        expect_service(world, &client_of(world, lag, !clients.plan.seed.is_multiple_of(3)), lag, until).await;
    };
    tokio::join!(biased; holding, using);
}

/// A client of the healthy members, or with `all` of the broken ones too.
fn client_of(world: &World, lag: Lag, all: bool) -> Client {
    let members = world.members.iter().filter(|member| all || !member.is_broken_for_good());
    let builder = ClientBuilder::new(members.map(|member| client_addr(member.id))).env(world.client_env());
    builder.timeout(CALL_MAX + lag.allowance()).connect_timeout(ms(300)).build().expect("endpoints are valid")
}

/// Reports a violation unless every call succeeds, and most are as fast as in a healthy cluster.
pub async fn expect_service(world: &World, client: &Client, lag: Lag, until: Duration) {
    let mut rounds = Vec::new();
    while now() < until {
        let began = now();
        let round = async {
            let put = client.put("progress", "v").await?.header.member_id;
            world.trace.event("progress", format!("put through n{put}"));
            let get = client.get("progress").await?.header.member_id;
            world.trace.event("progress", format!("get from n{get}"));
            Ok::<_, Error>(())
        };
        if let Err(error) = round.await {
            return world.trace.violation(format!("progress: a healthy majority does not serve: {error}"));
        }
        rounds.push(now() - began);
        sleep(ms(50)).await;
    }
    rounds.sort();
    match rounds[rounds.len() / 2] {
        median if median > ROUND_MAX + lag.allowance() => {
            world
                .trace
                .violation(format!("progress: a healthy majority takes {median:?} for a put and a get"));
        }
        _ => world.cover_call("progress", "ok"),
    }
}

/// Renews a lease every third of its time to live. Reports a violation if the lease ends, or if its holder would
/// have to give it up because no renewal is answered in time.
pub async fn hold_a_lease(world: &World, client: &Client, ttl: Duration, until: Duration) {
    let lease = grant(client, ttl).await;
    let mut renewed = now();
    while now() < until {
        let sent = now();
        let options = CallOptions { timeout: Some(ttl / 3), ..CallOptions::default() };
        let answer = client.keep_alive(lease, options).await;
        if now() > renewed + ttl || matches!(answer, Err(Error::LeaseNotFound(_))) {
            let last = answer.map_or_else(|error| Outcome::of(error).to_string(), |_| "late".to_owned());
            return world
                .trace
                .violation(format!("holder: lease {lease} was renewed in time, but is lost: {last}"));
        }
        if answer.is_ok() {
            renewed = sent;
            sleep((sent + ttl / 3).saturating_sub(now())).await;
        }
        sleep(ms(20)).await;
    }
    world.cover_call("holder", "ok");
}

pub async fn grant(client: &Client, ttl: Duration) -> LeaseId {
    loop {
        match client.grant(Grant { id: 0, ttl, session: false }, CallOptions::default()).await {
            Ok(granted) => return granted.result.id,
            Err(_) => sleep(ms(50)).await,
        }
    }
}
