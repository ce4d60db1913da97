//! Actors that compete in an election. The winner makes a few writes guarded by its leadership, then resigns.

use std::time::Duration;

use quorate_check::history::{Action, Seen, nanos};
use quorate_client::{Client, recipes::Leadership};
use quorate_types::{Error, Guard, LeaseId};
use rand::RngExt;

use super::{
    ActorList,
    actor::{Actor, bytes},
    client::StoreClient,
    locks::{grant, keep_alive, lease_end, record_renewal, revoke},
};
use crate::torture::etcd::EtcdClient;

/// The time to live of a leader's lease.
const TTL: Duration = Duration::from_secs(2);

/// How long a candidate waits to be elected.
const CAMPAIGN_TIMEOUT: Duration = Duration::from_secs(10);

pub fn add_actors(actors: &mut ActorList) {
    for _ in 0..3 {
        actors.add(|actor| async move {
            match actor.client.clone() {
                StoreClient::Quorate(client) => lead(actor, client).await,
                StoreClient::Etcd(etcd) => lead_on_etcd(actor, etcd).await,
            }
        });
    }
}

async fn lead(mut actor: Actor, client: Client) {
    let (name, key) = (actor.key("chair"), actor.key("decision"));
    while actor.next_turn().await {
        let Some(leadership) = campaign(&mut actor, client.clone(), &name).await else { continue };

        let guard = leadership.guard();
        for _ in 0..actor.rng.random_range(1..6) {
            if !actor.sleep(Duration::from_millis(150)).await || !leadership.is_held() {
                break;
            }
            let sure_until = actor.recorder.now() + nanos(leadership.remaining());
            record_renewal(&mut actor, &name, &guard, sure_until).await;
            let value = actor.unique_value();
            actor.write_guarded(&name, &guard, &key, value).await;
        }

        let action = Action::Release { lock: name.as_str().into(), token: guard.fencing_token };
        actor.record(action, None, leadership.resign(), |(), _| Seen::default()).await;
    }
}

async fn campaign(actor: &mut Actor, client: Client, name: &str) -> Option<Leadership<Client>> {
    let value = actor.session().to_string();
    let recorder = actor.recorder.clone();
    let action = Action::Acquire { lock: name.into(), token: None, sure_until: None };

    let elected = async move {
        let campaign = client.elect(bytes(name)).ttl(TTL).wait(CAMPAIGN_TIMEOUT).value(value);
        // Even after an error, the candidate may still be in the queue and become the leader later.
        campaign.await.map_err(|error| Error::UnknownOutcome(error.to_string()))
    };

    actor
        .record(action, None, elected, |leadership, action| {
            if let Action::Acquire { token, sure_until, .. } = action {
                *token = Some(leadership.token());
                *sure_until = Some(recorder.now() + nanos(leadership.remaining()));
            }
            Seen::default()
        })
        .await
}

/// Like [`lead`], with etcd's `Election` service. The actor renews the lease itself.
async fn lead_on_etcd(mut actor: Actor, etcd: EtcdClient) {
    let name = actor.key("chair");
    while actor.next_turn().await {
        // The time is taken before the grant is sent, because the lease may begin right then.
        let end = lease_end(actor.recorder.now(), TTL);
        let Some(lease) = grant(&mut actor, TTL).await else { continue };

        let action = Action::Acquire { lock: name.as_str().into(), token: None, sure_until: None };
        let elected = actor.record(action, None, etcd.campaign(&name, lease), |guard, action| {
            if let Action::Acquire { token, sure_until, .. } = action {
                *token = Some(guard.fencing_token);
                *sure_until = Some(end);
            }
            Seen::default()
        });

        if let Some(guard) = elected.await {
            decide(&mut actor, &name, lease, &guard).await;
            let action = Action::Release { lock: name.as_str().into(), token: guard.fencing_token };
            actor.record(action, None, etcd.resign(&name, lease, guard), |(), _| Seen::default()).await;
        }
        revoke(&mut actor, lease).await;
    }
}

/// Makes a few guarded writes, for as long as the lease can be renewed.
async fn decide(actor: &mut Actor, name: &str, lease: LeaseId, guard: &Guard) {
    for _ in 0..actor.rng.random_range(1..6) {
        let end = lease_end(actor.recorder.now(), TTL);
        if !actor.sleep(Duration::from_millis(150)).await || !keep_alive(actor, lease).await {
            break;
        }
        record_renewal(actor, name, guard, end).await;
        let (key, value) = (actor.key("decision"), actor.unique_value());
        actor.write_guarded(name, guard, &key, value).await;
    }
}
