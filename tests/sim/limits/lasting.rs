//! The things that a program keeps for a long time. The program changes what each of them depends on, behind its back, and
//! expects it to react.

use std::{pin::pin, time::Duration};

use futures::{FutureExt, StreamExt, future::join_all};
use quorate_client::{
    AnyStore, Mirror,
    api::WatchStream,
    recipes::{LockGuard, Recipes, Registration},
};
use quorate_types::{Capacity, Error, KeyRange, Revision, WatchUpdate};
use rand::{RngExt, rngs::SmallRng};
use tokio::time::{sleep, timeout};

use super::{
    program::{POLL_INTERVAL, Program},
    warnings::until_warning,
};
use crate::{
    workload::pause,
    world::{ms, now},
};

/// A holder or registration reacts within its TTL and this time, in which it notices a silent stream and reads its key.
const KEY_REACTION_MAX: Duration = Duration::from_secs(6);

/// The time in which anything else notices a silent stream, and is refused by all members for long enough to give up.
const REACTION_MAX: Duration = Duration::from_secs(12);

/// How long a program waits for a lock that is free. The wait may take another second to leave the queue.
const LOCK_WAIT: Duration = Duration::from_secs(2);

/// By how much a mirror's age may be too low, because clocks advance in steps.
const AGE_SLACK: Duration = Duration::from_millis(50);

/// Runs each thing while the limits are full. A program that embeds a member has only some of them.
pub async fn work(program: &Program) {
    let mut rng = program.rng();
    let mut things = vec![
        while_full(program, hold_locks(program)).map(drop).boxed(),
        while_full(program, run_elections(program)).map(drop).boxed(),
        while_full(program, watch(program)).map(drop).boxed(),
        mirror(program).boxed(),
        register(program).boxed(),
    ];
    things.retain(|_| program.host.is_none() || rng.random_bool(0.3));
    join_all(things).await;
}

/// Runs `work` until it returns, or until the hogs begin to free what they hold.
async fn while_full<F: Future>(program: &Program, work: F) -> Option<F::Output> {
    timeout(program.run.full_time_left(), work).await.ok()
}

fn draw_ttl(rng: &mut SmallRng) -> Duration {
    ms(rng.random_range(3000..6000))
}

/// Draws the time until a change. It is often long enough for a member to fail and for a limit to fill.
fn draw_quiet_time(rng: &mut SmallRng) -> Duration {
    ms(rng.random_range(1000..20_000))
}

/// Takes a lock that no other program wants.
async fn take(program: &Program, name: &str, ttl: Duration) -> Option<LockGuard<AnyStore>> {
    let request = program.store.lock(name.to_owned()).value("holder").ttl(ttl).wait(LOCK_WAIT);
    program.call_within("a lock", LOCK_WAIT + Duration::from_secs(1), request).await.ok()
}

/// Holds one lock after another. Most of them are broken, and the others are released.
async fn hold_locks(program: &Program) {
    let mut rng = program.rng();
    for serial in 0..u64::MAX {
        pause(&mut rng, 200, 1500).await;
        let ttl = draw_ttl(&mut rng);
        let Some(lock) = take(program, &program.key(&format!("lock{serial}")), ttl).await else { continue };
        let lost = lock.lost();

        if timeout(draw_quiet_time(&mut rng), lost.cancelled()).await.is_ok() {
            if program.was_calm_for(ttl) {
                program.violation("room", &format!("a lock is lost without a fault: {:?}", lock.loss()));
            }
        } else if rng.random_bool(0.25) {
            let _ = program.free("a release", lock.release()).await;
        } else {
            program.delete(lock.owner_key()).await;
            program.expect_reaction("holder", ttl + KEY_REACTION_MAX, lost.cancelled()).await;
        }
    }
}

async fn run_elections(program: &Program) {
    let mut rng = program.rng();
    for serial in 0..u64::MAX {
        pause(&mut rng, 200, 1500).await;
        let (name, ttl) = (program.key(&format!("election{serial}")), draw_ttl(&mut rng));
        let Some(leader) = take(program, &name, ttl).await else { continue };

        let quiet_time = draw_quiet_time(&mut rng);
        if rng.random_bool(0.5) {
            succeed(program, name, &leader, quiet_time).await;
        } else {
            observe(program, name, &leader, quiet_time).await;
        }
    }
}

/// Waits behind a leader as a candidate, and then removes the leader.
async fn succeed(program: &Program, name: String, leader: &LockGuard<AnyStore>, quiet_time: Duration) {
    let campaign = program.store.elect(name).value("successor").ttl(leader.ttl()).into_future();
    let mut campaign = pin!(campaign);

    let result = tokio::select! {
        biased;
        result = &mut campaign => Some(result),
        () = remove(program, leader, quiet_time) => None,
    };
    let result = match result {
        None => program.expect_reaction("candidate", REACTION_MAX, campaign).await,
        result => result,
    };

    if let Some(Err(error)) = result {
        program.note_failure("a campaign", &error);
        if matches!(Capacity::of(&error), Some(Capacity::Watches | Capacity::WatchesPerStream)) {
            program.violation("room", &format!("a candidate has lost its place: {error}"));
        }
    }
}

/// Observes a leader, and then removes it.
async fn observe(program: &Program, name: String, leader: &LockGuard<AnyStore>, quiet_time: Duration) {
    let Ok(mut leaders) = program.call("an observer", program.store.observe(name, 0)).await else { return };
    let mut vacancy = pin!(until_warning(async move {
        while let Some(Ok(change)) = leaders.next().await
            && change.leader.is_some()
        {}
    }));

    tokio::select! {
        biased;
        () = &mut vacancy => return,
        () = remove(program, leader, quiet_time) => {}
    }
    program.expect_reaction("observer", REACTION_MAX, vacancy).await;
}

async fn remove(program: &Program, leader: &LockGuard<AnyStore>, after: Duration) {
    sleep(after).await;
    program.delete(leader.owner_key()).await;
}

/// Puts a key after a pause, and repeats that until it is acknowledged. Returns the revision.
async fn change(program: &Program, rng: &mut SmallRng, key: &str) -> Revision {
    loop {
        pause(rng, 500, 4000).await;
        if let Ok(answer) = program.call("a put", program.store.put(key.to_owned(), "changed")).await {
            return answer.header.revision;
        }
    }
}

/// Watches a key, and starts over whenever the watch ends.
async fn watch(program: &Program) {
    let (mut rng, key) = (program.rng(), program.key("watched"));
    loop {
        pause(&mut rng, 200, 1500).await;
        let request = program.store.watch(KeyRange::key(key.clone()));
        let Ok(mut updates) = program.call("a watch", request).await else { continue };

        loop {
            let revision = change(program, &mut rng, &key).await;
            match program.expect_reaction("watch", REACTION_MAX, reach(&mut updates, revision)).await {
                Some(Ok(())) => {}
                Some(Err(error)) => break program.note_failure("a running watch", &error),
                None => break,
            }
        }
    }
}

async fn reach(updates: &mut WatchStream, revision: Revision) -> Result<(), Error> {
    loop {
        let update = updates.next().await.ok_or(Error::ShuttingDown)??;
        if matches!(update, WatchUpdate::Events { header, .. } if header.revision >= revision) {
            return Ok(());
        }
    }
}

/// Keeps one mirror, which must be in contact again once there is room.
async fn mirror(program: &Program) {
    let (mut rng, key) = (program.rng(), program.key("mirrored"));
    let opening = async {
        loop {
            pause(&mut rng, 200, 1500).await;
            if let Ok(mirror) = program.call("a mirror", program.store.mirror(key.clone())).await {
                return mirror;
            }
        }
    };
    let Some(mirror) = while_full(program, opening).await else { return };

    while let Some(revision) = while_full(program, change(program, &mut rng, &key)).await {
        program
            .expect_reaction("mirror", REACTION_MAX, catch_up_or_lose_contact(program, &mirror, revision))
            .await;
    }
    if program.run.settings.has_room_for_watches() {
        let sync = || program.call("a mirror's sync", mirror.sync()).map(|synced| synced.map(drop)).boxed();
        program.expect_to_resume("a mirror", sync).await;
    }
}

/// Also checks that a mirror which lacks a change is at least as old as that change.
async fn catch_up_or_lose_contact(program: &Program, mirror: &Mirror, revision: Revision) {
    let changed = now();
    while mirror.snapshot().revision() < revision && mirror.is_in_contact() {
        // An embedded mirror uses its member's clock, which a fault can stop.
        let elapsed = now() - changed;
        let has_true_clock = program.host.is_none() || program.was_calm_for(elapsed);
        if has_true_clock && mirror.age() < elapsed.saturating_sub(AGE_SLACK) {
            let what = format!("its age is {:?}, but it lacks a change from {changed:?}", mirror.age());
            return program.violation("silent mirror", &what);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Keeps one registration, whose key must be back once there is room.
async fn register(program: &Program) {
    let (mut rng, key) = (program.rng(), program.key("registered"));
    let ttl = draw_ttl(&mut rng);
    let registering = async {
        loop {
            pause(&mut rng, 200, 1500).await;
            let request = program.store.register(key.clone(), "here").ttl(ttl).timeout(program.timeout);
            if let Ok(registration) = program.call("a registration", request).await {
                return registration;
            }
        }
    };
    let Some(registration) = while_full(program, registering).await else { return };

    let deleting = async {
        while !program.run.full_time_left().is_zero() {
            sleep(draw_quiet_time(&mut rng)).await;
            program.delete(key.as_bytes()).await;
            let reaction = return_or_admit_absence(program, &registration, &key);
            program.expect_reaction("registration", ttl + KEY_REACTION_MAX, reaction).await;
        }
    };
    while_full(program, deleting).await;

    // The last deletion may be recent.
    program
        .expect_reaction(
            "registration",
            ttl + KEY_REACTION_MAX,
            return_or_admit_absence(program, &registration, &key),
        )
        .await;
    program.expect_to_resume("a registration", || find(program, &key).boxed()).await;
}

async fn return_or_admit_absence(program: &Program, registration: &Registration<AnyStore>, key: &str) {
    while registration.is_registered() && find(program, key).await.is_err() {
        sleep(ms(500)).await;
    }
}

/// Fails unless the key exists.
async fn find(program: &Program, key: &str) -> Result<(), Error> {
    let answer = program.call("a get", program.store.get(key.to_owned())).await?;
    answer.value().map(drop).ok_or_else(|| Error::Invalid(format!("{key} is missing")))
}
