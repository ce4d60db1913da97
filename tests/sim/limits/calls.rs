//! A program's short calls. They come in bursts, which exceed the limits on calls in flight and on stored responses.

use std::time::Duration;

use futures::{
    FutureExt,
    future::{BoxFuture, join_all},
};
use quorate_client::api::KvApi;
use quorate_types::{CallOptions, Error, KeyRange, LimitKind, Op as TxnOp, Put, Txn, WriteAnswer};
use rand::{RngExt, rngs::SmallRng, seq::IndexedRandom};
use tokio::time::sleep;

use super::{
    CLIENT_TIMEOUT,
    program::{POLL_INTERVAL, Program},
};
use crate::{
    workload::{Call, Op, Outcome, padded, pause},
    world::{ms, now},
};

/// The size of a large value. The smallest budget for stored responses holds only a few.
const LARGE_BYTES: usize = 9000;

const BURST_SIZES: [usize; 5] = [1, 2, 4, 12, 24];

/// An idle program frees its large stored responses within this time.
const IDLE_TIME_MAX: Duration = Duration::from_secs(5);

/// While transactions wait for room for their responses, one must succeed at least this often.
const STALL_MAX: Duration = Duration::from_secs(2);

/// The key of the large value that all programs read.
const LARGE: &str = "large";

/// Sends bursts of calls while the limits are full.
pub async fn work(program: &Program) {
    let mut rng = program.rng();
    let mut has_large_value = false;
    let mut serial = 0;

    while !program.run.full_time_left().is_zero() {
        if !has_large_value {
            has_large_value = put_large_value(program).await.is_ok();
        }

        // The session of a crashed program keeps its responses until it expires, which would be after the run.
        let can_crash = program.host.is_some() && !(program.run.is_calm() && program.is_healthy());
        let has_large_responses = !can_crash && rng.random_bool(0.3);

        let mut burst = Vec::new();
        for _ in 0..*BURST_SIZES.choose(&mut rng).expect("there are sizes") {
            serial += 1;
            let mark = format!("w{}.{serial}", program.number);
            burst.push(if has_large_responses {
                large_transaction(program, mark, draw_timeout(&mut rng)).boxed()
            } else {
                small_call(program, &mut rng, mark)
            });
        }
        join_all(burst).await;
        pause(&mut rng, 300, 4000).await;
    }
}

async fn put_large_value(program: &Program) -> Result<(), Error> {
    program.call("a large put", program.store.put(LARGE, padded(LARGE, LARGE_BYTES))).await.map(drop)
}

/// Most calls have the default timeout. The others have one that is often too short to outlast a refusal.
fn draw_timeout(rng: &mut SmallRng) -> Option<Duration> {
    rng.random_bool(0.25).then(|| ms(rng.random_range(50..1000)))
}

/// Returns a random call.
fn small_call<'a>(program: &'a Program, rng: &mut SmallRng, mark: String) -> BoxFuture<'a, ()> {
    let own_timeout = draw_timeout(rng);
    let time = own_timeout.unwrap_or(program.timeout);
    let (store, key) = (&program.store, program.key("calls"));

    match rng.random_range(0..12) {
        0..5 => {
            let put = Put { key: key.into(), value: mark.clone().into(), ..Put::default() };
            let options = CallOptions { timeout: own_timeout, ..CallOptions::default() };
            let call = program.call_within("a put", time, store.put_with(put, options));
            record(program, mark, call).map(drop).boxed()
        }
        5..7 => program.call("a get", store.get(key)).map(drop).boxed(),
        7..9 => program.call_within("a get", time, store.get(LARGE).timeout(time)).map(drop).boxed(),
        9 => program.call("an update", store.update(key, |_| "updated")).map(drop).boxed(),
        10 => program.call("a lease", store.lease(Duration::from_secs(3))).map(drop).boxed(),
        _ => program.free("a delete", store.delete(KeyRange::key(key))).map(drop).boxed(),
    }
}

/// Writes a small key and reads the large value. In a calm cluster, such a transaction may lose every race for the room
/// that its response needs. But it must keep trying, and others must be winning those races.
async fn large_transaction(program: &Program, mark: String, short_timeout: Option<Duration>) {
    let began = now();
    let write = read_and_write(program, mark.clone(), short_timeout.unwrap_or(CLIENT_TIMEOUT));
    let Some(error) = record(program, mark, write).await else {
        program.run.large_response_at.send_replace(now());
        return;
    };

    let took = now() - began;
    let is_checked = error.limit_kind() == Some(LimitKind::Session)
        && short_timeout.is_none()
        && program.was_calm_for(took);
    let has_given_up = took < CLIENT_TIMEOUT / 2;
    let have_all_stalled = *program.run.large_response_at.borrow() + STALL_MAX < now();
    if is_checked && (has_given_up || have_all_stalled) {
        program.violation("stalled transaction", &format!("it fails after {took:?}: {error}"));
    }
}

fn read_and_write(
    program: &Program,
    mark: String,
    time: Duration,
) -> BoxFuture<'_, Result<WriteAnswer<()>, Error>> {
    let then_ops = vec![TxnOp::put(program.key("calls"), mark), TxnOp::get(KeyRange::key(LARGE))];
    let options = CallOptions { timeout: Some(time), ..CallOptions::default() };
    let call = program.store.txn_with(Txn { then_ops, ..Txn::default() }, options);

    Box::pin(async move {
        let WriteAnswer { header, write, .. } = program.call_within("a transaction", time, call).await?;
        Ok(WriteAnswer { header, write, result: () })
    })
}

/// Adds a write to the history, which shows whether it was applied exactly once. Returns its error.
async fn record<T>(
    program: &Program,
    mark: String,
    write: BoxFuture<'_, Result<WriteAnswer<T>, Error>>,
) -> Option<Error> {
    let began = now();
    let answer = write.await;
    let error = answer.as_ref().err().cloned();

    let (call, outcome) = (Call::Write { mark, session: true }, Outcome::written(answer));
    program.run.clients.history().ops.push(Op { client: program.number, began, ended: now(), call, outcome });
    error
}

/// Checks that each kind of new work succeeds once there is room.
pub async fn resume(program: &Program) {
    let (store, key) = (&program.store, program.key("resumed"));

    let put = || program.call("a put", store.put(key.clone(), "")).map(|put| put.map(drop)).boxed();
    program.expect_to_resume("a put", put).await;

    let lease = || program.call("a lease", store.lease(CLIENT_TIMEOUT)).map(|lease| lease.map(drop)).boxed();
    program.expect_to_resume("a lease", lease).await;

    let watch =
        || program.call("a watch", store.watch(KeyRange::key(key.clone()))).map(|it| it.map(drop)).boxed();
    program.expect_to_resume("a watch", watch).await;
}

/// Gets one large response, and checks that the cluster soon stops storing it although no other write follows.
pub async fn go_idle(program: &Program) {
    program.expect_to_resume("a large put", || put_large_value(program).boxed()).await;

    // The other programs have ended, so what is still stored after this pause will stay.
    sleep(IDLE_TIME_MAX).await;
    let bytes_max = stored_bytes(program) + LARGE_BYTES as u64 / 2;

    let transaction =
        || read_and_write(program, "idle".to_owned(), CLIENT_TIMEOUT).map(|answer| answer.map(drop)).boxed();
    program.expect_to_resume("a transaction", transaction).await;

    let deadline = now() + IDLE_TIME_MAX;
    while stored_bytes(program) > bytes_max {
        if now() > deadline {
            return program.violation("idle program", "its large response is still stored");
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn stored_bytes(program: &Program) -> u64 {
    let nodes = program.run.healthy_members().filter_map(|member| member.node());
    nodes.map(|node| node.member().status_now().session_bytes).max().unwrap_or(0)
}
