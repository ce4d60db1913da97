//! Random requests of every shape on shared keys, checked by replaying them in the order of their revisions.
//!
//! A history cannot express most of these requests, so the actor judges them itself. It works in rounds. In each, several
//! clients use a few new keys at once. A *burst* is a round on one key without pauses, which finds narrow races.
//!
//! - `draw`: makes up the requests.
//! - `model`: what a correct store answers.
//! - `replay`: puts a round's answers in order, and compares them with the model.

mod draw;
mod model;
mod replay;
#[cfg(test)]
mod tests;

use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use quorate_check::coverage::Guarantee;
use quorate_types::{Error, KeyRange, LeaseId, Level, Op, OpResult, Put, Revision};
use rand::{RngExt, SeedableRng, rngs::SmallRng, seq::IndexedRandom};
use tokio::time::{Instant, sleep};

use self::{
    draw::Draw,
    replay::{Answered, Exchange, Log, Mismatch},
};
use super::{ActorList, Connection, actor::Actor, client::StoreClient};
use crate::torture::summary::violation;

pub const CLIENTS: usize = 3;

const KEYS: usize = 5;
const REQUESTS_PER_CLIENT: usize = 16;

/// One in this many rounds is a burst, in which each client has several requests open.
const ROUNDS_PER_BURST: u64 = 3;
const BURST_CONCURRENCY: usize = 3;

/// A lease far outlasts its round, even on a clock that races, so only a revocation deletes its keys.
const TTL: Duration = Duration::from_secs(120);
const ROUND_TIME_MAX: Duration = Duration::from_secs(10);

pub fn add_actor(actors: &mut ActorList) {
    let clients = actors.shared.clone();
    actors.add_with(Connection::Shared, move |actor| play_rounds(actor, clients));
}

/// Plays until the run ends, or an answer is wrong.
async fn play_rounds(mut actor: Actor, clients: Vec<StoreClient>) {
    let mut number: u64 = 0;
    while actor.next_turn().await {
        number += 1;
        let mut rng = SmallRng::from_rng(&mut actor.rng);
        let round = Round {
            actor: &actor,
            prefix: actor.unrecorded_key(format_args!("{number}/")),
            began: Instant::now(),
            log: Mutex::default(),
        };

        let mut seed = || SmallRng::from_rng(&mut rng);
        if number.is_multiple_of(ROUNDS_PER_BURST) {
            let senders = clients.iter().cycle().take(CLIENTS * BURST_CONCURRENCY);
            join_all(senders.map(|client| round.burst(client, seed()))).await;
        } else {
            join_all(clients.iter().map(|client| round.play(client, seed()))).await;
        }

        let mut log = round.log.into_inner();
        match log.replay() {
            Ok(counts) => {
                actor.recorder.replayed(counts.answers);
                actor.recorder.chances(Guarantee::OldRevisions, counts.old_reads);
            }
            Err(mismatch) => return report(&actor, &log, mismatch),
        }
    }
}

fn report(actor: &Actor, log: &Log, mismatch: Mismatch) {
    let Mismatch { anomaly, position, why } = mismatch;
    let lines: Vec<String> = log.answers[..=position].iter().map(|answer| format!("{answer:?}\n")).collect();
    let evidence = match actor.recorder.save_evidence("replay.txt", &lines.concat()) {
        Ok(path) => format!("It is the last one in {}", path.display()),
        Err(error) => format!("It could not be saved: {error}"),
    };

    let revision = log.answers[position].revision;
    let why = format!("a random request at revision {revision} {why}. {evidence}");
    actor.recorder.finding(violation(anomaly, why));
}

struct Round<'a> {
    actor: &'a Actor,
    prefix: String,
    began: Instant,
    log: Mutex<Log>,
}

impl Round<'_> {
    fn is_over(&self) -> bool {
        self.actor.is_stopped() || self.began.elapsed() > ROUND_TIME_MAX || self.log.lock().is_in_doubt()
    }

    async fn burst(&self, client: &StoreClient, mut rng: SmallRng) {
        for _ in 0..REQUESTS_PER_CLIENT {
            let op = self.draw(&mut rng, 0).on_one_key();
            self.send(client, op, Level::Linearizable).await;
        }
    }

    /// Sends one client's requests. The client has a lease of its own, which it revokes on the way.
    async fn play(&self, client: &StoreClient, mut rng: SmallRng) {
        let Ok(granted) = client.grant(TTL).await else { return };
        let lease = granted.result.id;
        let with_lease = rng.random_range(REQUESTS_PER_CLIENT / 2..REQUESTS_PER_CLIENT);
        self.send_random(client, &mut rng, lease, with_lease).await;

        self.revoke(client, lease).await;
        let late = Put { lease, ..self.draw(&mut rng, 0).put(0..KEYS) };
        self.send(client, Op::Put(late), Level::Linearizable).await;
        self.send(client, Op::get(KeyRange::prefix(self.prefix.clone())), Level::Linearizable).await;

        self.send_random(client, &mut rng, 0, REQUESTS_PER_CLIENT - with_lease).await;
    }

    async fn send_random(&self, client: &StoreClient, rng: &mut SmallRng, lease: LeaseId, count: usize) {
        for _ in 0..count {
            if self.is_over() {
                return;
            }
            self.actor.stop_token().run_until_cancelled(sleep(self.actor.interval)).await;

            let op = self.draw(rng, lease).request();
            let level = client.store().levels().choose(rng).copied().unwrap_or(Level::Linearizable);
            self.send(client, op, self.actor.with_parameter(level)).await;
        }
    }

    fn draw<'a>(&'a self, rng: &'a mut SmallRng, lease: LeaseId) -> Draw<'a> {
        let revisions = self.log.lock().answers.iter().map(|answer| answer.revision).collect();
        Draw { rng, prefix: &self.prefix, lease, revisions }
    }

    /// Sends a request and logs its answer, unless the round is over. Only a plain read uses the `level`.
    async fn send(&self, client: &StoreClient, op: Op, level: Level) {
        if self.is_over() {
            return;
        }
        let floor = match &op {
            Op::Range(range) if range.revision > 0 || !level.is_linearizable() => 0,
            _ => self.log.lock().newest(),
        };

        let answer = call(client, op.clone(), level).await;
        if let Err(Error::Invalid(why) | Error::Refused { why, .. }) = &answer {
            self.actor.recorder.warn(format!("a random request was refused as invalid: {why}"));
        }

        let mut log = self.log.lock();
        match answer {
            Ok((revision, result)) => {
                self.accept(&mut log, Answered { revision, floor, exchange: Exchange::Op(op, result) })
            }
            Err(_) if log.could_write(&op) => log.doubt(floor),
            Err(_) => {}
        }
    }

    async fn revoke(&self, client: &StoreClient, lease: LeaseId) {
        let floor = self.log.lock().newest();
        let answer = client.revoke(lease).await;

        let mut log = self.log.lock();
        match answer {
            Ok(header) => {
                let answered =
                    Answered { revision: header.revision, floor, exchange: Exchange::Revoke(lease) };
                self.accept(&mut log, answered);
            }
            Err(_) => log.doubt(floor),
        }
    }

    /// Logs an answer, unless this process has stalled for so long that the leases may have expired.
    fn accept(&self, log: &mut Log, answer: Answered) {
        if self.began.elapsed() < 2 * ROUND_TIME_MAX {
            log.answers.push(answer);
        } else {
            log.doubt(answer.floor);
        }
    }
}

/// Returns the result of a request, and the revision that it has read or created.
async fn call(client: &StoreClient, op: Op, level: Level) -> Result<(Revision, OpResult), Error> {
    match op {
        Op::Put(put) => client.put(put).await.map(|put| (put.header.revision, OpResult::Put(put.result))),
        Op::Txn(txn) => client.txn(txn).await.map(|txn| (txn.header.revision, OpResult::Txn(txn.result))),
        Op::Delete(delete) => {
            let answer = client.delete(delete).await?;
            Ok((answer.header.revision, OpResult::Delete(answer.result)))
        }
        Op::Range(range) => {
            let asked = range.revision;
            let read = client.range(range, level.into()).await?;
            Ok((if asked > 0 { asked } else { read.seen.revision }, OpResult::Range(read.result)))
        }
    }
}
