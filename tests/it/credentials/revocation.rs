//! A role is granted and revoked under load, while leaders are killed.

use std::cell::{Cell, RefCell};

use futures::future::join_all;
use quorate::{CallOptions, Client, ClientBuilder, KeyRange};
use quorate_lab::torture::access::{self, GUEST, Revocations, WORKER};
use quorate_types::ROOT;

use crate::support::{SOON, cluster::Cluster, eventually};

const WORKERS: usize = 4;
const KILLS: usize = 2;

/// What the clients have achieved so far.
#[derive(Default)]
struct Progress {
    /// Rounds of grant and revocation in which every request of the guest was answered.
    rounds: Cell<u64>,
    /// Writes that were acknowledged and read back, by each worker.
    writes: RefCell<[u64; WORKERS]>,
}

impl Progress {
    /// Waits until the guest and every worker have got further.
    async fn advance(&self) {
        let (rounds, writes) = (self.rounds.get(), *self.writes.borrow());
        eventually("all clients make progress", 2 * SOON, async || {
            let now = (self.rounds.get(), *self.writes.borrow());
            let has_advanced = now.0 > rounds + 1 && now.1.iter().zip(writes).all(|(now, then)| *now > then);
            if has_advanced { Ok(()) } else { Err(format!("{now:?}")) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revocation_holds_and_harms_nobody_else_while_leaders_are_killed() {
    let mut cluster = Cluster::three().await;
    let endpoints = cluster.endpoints();
    let builder = |user| ClientBuilder::new(endpoints.clone()).credentials(access::credentials(user));
    let root = builder(ROOT).build().unwrap();
    let keys = [KeyRange::prefix("work/")];
    eventually("authentication is on", SOON, async || {
        access::enable(&root, &keys).await.map_err(|error| error.to_string())
    })
    .await;

    let progress = Progress::default();
    let workers = (0..WORKERS).map(|number| {
        let pipeline_above = if number % 2 == 0 { 0 } else { usize::MAX };
        work(builder(WORKER).pipeline_above(pipeline_above).build().unwrap(), number, &progress)
    });
    let mut revocations = Revocations::new(root.clone(), builder(GUEST).build().unwrap());
    let revoking = async {
        loop {
            let is_answered = revocations.round().await.unwrap();
            progress.rounds.set(progress.rounds.get() + u64::from(is_answered));
        }
    };
    let killing = async {
        progress.advance().await;
        for _ in 0..KILLS {
            let leader = leader(&root).await;
            cluster.kill(leader);
            progress.advance().await;
            cluster.launch(leader, &[]);
        }
    };
    tokio::select! {
        () = killing => {}
        () = revoking => {}
        _ = join_all(workers) => {}
    }
}

/// Writes and reads without end. A request may fail while there is no leader, but is never refused.
async fn work(client: Client, number: usize, progress: &Progress) {
    let key = format!("work/{number}");
    for value in (0u64..).map(|count| count.to_string()) {
        let round_trip = async {
            client.put(key.clone(), value.clone()).await?;
            client.get(key.clone()).await
        };
        match round_trip.await {
            Ok(read) => {
                assert_eq!(read.value(), Some(&value.into()));
                progress.writes.borrow_mut()[number] += 1;
            }
            Err(error) => assert_eq!(error.refusal(), None, "{error}"),
        }
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
}

async fn leader(root: &Client) -> u64 {
    eventually("there is a leader", SOON, async || {
        let members = root.members(CallOptions::default()).await.map_err(|error| error.to_string())?.members;
        members
            .iter()
            .find(|member| member.is_leader)
            .map(|leader| leader.id)
            .ok_or_else(|| "none".to_owned())
    })
    .await
}
