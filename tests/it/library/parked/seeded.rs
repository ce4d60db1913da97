//! Parks calls at drawn moments. `QUORATE_PARKED_SEEDS=100..300` tries other seeds.
//!
//! A seed fixes the calls and the number of their polls. The sockets are real, so a run does not repeat exactly.

use std::{ops::Range, time::Duration};

use futures::future::{MaybeDone, join_all, maybe_done};
use quorate::{AuthApi, AuthChange, Credentials, KeyRange, Store};
use quorate_types::ROOT;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use tokio::{
    runtime::Builder,
    task::yield_now,
    time::{sleep, timeout},
};

use super::{
    Served, TIMEOUT,
    calls::{Call, Kind, LISTED},
    poll_once,
};
use crate::node_and_client::member::options;

const LOCK_TTL: Duration = Duration::from_secs(3);

/// What a seed has drawn for one run.
#[derive(Debug)]
struct Case {
    /// Kinds of call, each with the most polls that one of its calls gets.
    parked: Vec<(Kind, u32)>,
    /// Whether the handle has made calls before. It then holds a lock.
    is_used: bool,
    loses_leader: bool,
}

#[test_tag::tag(long)]
#[test]
fn parked_calls_of_a_client_stall_no_other() {
    for_each_seed(async |served, case, random| {
        let mut client = served.client();
        if random.random() {
            enable_auth(served).await;
            client = client.credentials(Credentials::password(ROOT, "secret"));
        }
        run(&client.build().unwrap(), served, case, random).await;
    });
}

#[test]
fn parked_calls_of_a_node_stall_no_other() {
    for_each_seed(async |served, case, random| {
        let id = if case.loses_leader { 2 } else { random.random_range(1..=2) };
        run(&served.members.node(id).clone(), served, case, random).await;
    });
}

fn for_each_seed(test: impl AsyncFn(&mut Served, Case, &mut StdRng)) {
    for seed in seeds() {
        // Five seeds in a row cover all kinds.
        let mut random = StdRng::seed_from_u64(seed);
        let in_turn = Kind::ALL.into_iter().skip(seed as usize % 5).step_by(5);
        let kinds = in_turn.chain(Kind::ALL.choose(&mut random).copied());
        let parked = kinds.map(|kind| (kind, random.random_range(1..=8))).collect();

        let case = Case { parked, is_used: seed % 2 == 1, loses_leader: seed % 3 == 0 };
        println!("seed {seed}: {case:?}");

        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            // Parked calls that kept their permits would use up these limits.
            let mut served = Served::start(3, 48).await;
            test(&mut served, case, &mut random).await;
        });
    }
}

fn seeds() -> Range<u64> {
    let seeds = std::env::var("QUORATE_PARKED_SEEDS").unwrap_or("0..5".into());
    let (first, end) = seeds.split_once("..").expect("a range such as 100..300");
    first.parse().unwrap()..end.parse().unwrap()
}

async fn enable_auth(served: &Served) {
    let add = AuthChange::AddUser { user: ROOT.into(), password: Some("secret".into()) };
    let grant = AuthChange::GrantRole { user: ROOT.into(), role: ROOT.into() };
    for change in [add, grant, AuthChange::Enable] {
        served.members.node(3).change_auth(change, options()).await.unwrap();
    }
}

async fn run(store: &impl Store, served: &mut Served, case: Case, random: &mut StdRng) {
    served.members.node(3).put(LISTED, "").await.unwrap();
    let mut lock = None;
    if case.is_used {
        each_kind_finishes(store, "before").await;
        lock = Some(store.lock("held").ttl(LOCK_TTL).await.unwrap());
    }

    let mut parked = Vec::new();
    for (group, (kind, polls_max)) in case.parked.into_iter().enumerate() {
        parked.extend(park(store, group, kind, polls_max, random).await);
    }
    if case.loses_leader {
        served.stop(1).await;
    }

    each_kind_finishes(store, "meanwhile").await;
    if let Some(lock) = lock {
        sleep(LOCK_TTL + LOCK_TTL / 10).await;
        store.put("guarded", "").guarded(&lock).await.expect("the lock has lasted");
    }

    join_all(parked.into_iter().map(|call| call.resume(store))).await;
    let written = store.range(KeyRange::prefix("parked/")).keys_only().await.unwrap().result.kvs;
    assert!(written.iter().all(|pair| pair.version == 1), "{written:?}");
}

struct Parked<'a> {
    kind: Kind,
    key: String,
    polls: u32,
    call: MaybeDone<Call<'a>>,
}

/// Starts calls of one kind, and polls each a few times. Drops some, and returns the others.
async fn park<'a>(
    store: &'a impl Store,
    group: usize,
    kind: Kind,
    polls_max: u32,
    random: &mut StdRng,
) -> Vec<Parked<'a>> {
    let mut calls = Vec::from_iter((0..80).map(|number| {
        let key = format!("parked/{group}/{number:02}");
        let call = maybe_done(kind.call(store, key.clone()));
        Parked { kind, key, polls: random.random_range(1..=polls_max), call }
    }));

    for round in 0..polls_max {
        if random.random() {
            yield_now().await;
        } else {
            sleep(Duration::from_millis(1)).await;
        }

        for parked in calls.iter_mut().filter(|parked| round < parked.polls) {
            poll_once(&mut parked.call);
        }
    }

    calls.retain(|_| random.random_ratio(7, 8));
    calls
}

impl Parked<'_> {
    /// The call's own time may have run out, but what it reports must be true.
    async fn resume(mut self, store: &impl Store) {
        (&mut self.call).await;
        let MaybeDone::Done(outcome) = self.call else { unreachable!() };
        let error = outcome.err();

        if self.kind.writes_its_key() && !error.as_ref().is_some_and(|error| error.maybe_committed()) {
            let is_written = store.get(self.key).await.unwrap().kv.is_some();
            assert_eq!(is_written, error.is_none(), "{:?}: {error:?}", self.kind);
        }
    }
}

async fn each_kind_finishes(store: &impl Store, prefix: &str) {
    let failure =
        async |kind: Kind| match timeout(TIMEOUT, kind.call(store, format!("{prefix}/{kind:?}"))).await {
            Ok(Ok(_)) => None,
            Ok(Err(error)) => Some(format!("{kind:?}: {error}")),
            Err(_) => Some(format!("{kind:?} has stalled")),
        };

    let failures = Vec::from_iter(join_all(Kind::ALL.map(failure)).await.into_iter().flatten());
    assert!(failures.is_empty(), "{prefix}: {failures:#?}");
}
