//! `examples/service.rs` under load, while its copies are added, removed, and lose their disks.

use std::{ops::Range, path::Path, process::Command, sync::Arc, time::Duration};

use quorate::{Bytes, Client, ClientBuilder, Guard};
use tokio::{
    sync::{RwLock, watch},
    task::JoinHandle,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{Machine, list, voters};
use crate::support::{SOON, cli, eventually, http, ports};

/// The pause between two increments of one counter.
const PAUSE: Duration = Duration::from_millis(10);

/// The web addresses of the copies that get requests. A request holds the lock, so a copy is drained before it is
/// taken out. Each increment therefore has a known outcome, unless the store fails to provide one.
type Balancer = Arc<RwLock<Vec<String>>>;

/// A task that increments a counter until it is stopped. It panics if an increment fails.
struct Counter {
    acknowledged: watch::Receiver<u64>,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl Counter {
    /// `increment` receives the number of increments so far, and returns whether it has added one.
    fn start<F: Future<Output = bool> + Send>(increment: impl Fn(u64) -> F + Send + 'static) -> Counter {
        let ((count, acknowledged), stop) = (watch::channel(0), CancellationToken::new());
        let stopped = stop.clone();
        let task = tokio::spawn(async move {
            let mut total = 0;
            while !stopped.is_cancelled() {
                let added = increment(total);
                total += u64::from(added.await);
                count.send_replace(total);
                sleep(PAUSE).await;
            }
        });
        Counter { acknowledged, stop, task }
    }

    async fn wait_for_progress(&mut self) {
        let before = *self.acknowledged.borrow();
        let progress = timeout(SOON, self.acknowledged.wait_for(|count| *count > before)).await;
        progress.expect("the counter advances").expect("no increment fails");
    }

    /// Returns the number of acknowledged increments.
    async fn finish(self) -> u64 {
        self.stop.cancel();
        self.task.await.expect("no increment fails");
        *self.acknowledged.borrow()
    }
}

/// Increments `visits` with the embedded members' `update`, through each copy in turn.
async fn visit(balancer: Balancer, turn: u64) -> bool {
    let copies = balancer.read().await;
    let Some(index) = (turn as usize).checked_rem(copies.len()) else { return false };
    let reply = http::request(&copies[index], "POST", "/keys/visits").await.expect("an answer");
    assert_eq!(reply, (200, (turn + 1).to_string()));
    true
}

/// Increments `jobs` with a client's `update`, which succeeds only under the lock.
async fn work(client: Client, lock: Guard) -> bool {
    let updated = client.update("jobs", |old| (old.as_ref().map_or(0, number) + 1).to_string());
    updated.guarded(lock).await.expect("an increment under the lock");
    true
}

fn number(text: &Bytes) -> u64 {
    String::from_utf8_lossy(text).parse().expect("a number")
}

struct Service {
    machines: Vec<Machine>,
    webs: Vec<String>,
    balancer: Balancer,
    counters: Vec<Counter>,
}

impl Service {
    /// Starts the copies `started` with a list of the first `listed` machines, and waits until they serve the load.
    async fn start(&mut self, started: Range<usize>, listed: usize) {
        let peers = list(&self.machines[..listed]);
        for index in started.clone() {
            let program = Path::new(env!("CARGO_BIN_EXE_quorate")).with_file_name("examples/service");
            let (machine, mut command) = (&mut self.machines[index], cli::isolated(Command::new(program)));
            command.args([&self.webs[index], &machine.client, &machine.peer, &peers]);
            machine.spawn(command);
        }
        for web in &self.webs[started] {
            let answers = async || http::request(web, "GET", "/").await.map_err(|error| error.to_string());
            eventually("the copy serves its users", SOON, answers).await;
            self.balancer.write().await.push(web.clone());
        }
        for counter in &mut self.counters {
            counter.wait_for_progress().await;
        }
    }

    async fn drain(&self, index: usize) {
        self.balancer.write().await.retain(|web| *web != self.webs[index]);
    }

    /// Restarts the first `running` copies one at a time, with a list of `listed` machines.
    async fn change_list(&mut self, running: usize, listed: usize) {
        for index in 0..running {
            self.drain(index).await;
            self.machines[index].stop().await;
            self.start(index..index + 1, listed).await;
        }
    }

    async fn leave(&mut self, index: usize) {
        self.drain(index).await;
        assert_eq!(http::request(&self.webs[index], "POST", "/leave").await.expect("an answer").0, 202);
        assert_eq!(self.machines[index].exit_code().await, Some(0));
    }
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn it_grows_shrinks_and_loses_each_disk_under_load() {
    let (machines, webs) = (0..5).map(|_| (Machine::new(), ports::free_addr())).unzip();
    let mut service = Service { machines, webs, balancer: Balancer::default(), counters: Vec::new() };
    service.start(0..1, 1).await;
    let client =
        ClientBuilder::new([service.machines[0].client.clone()]).timeout(SOON).build().expect("a client");
    let lock = client.lock("jobs").await.expect("the lock");
    let (balancer, worker, guard) = (service.balancer.clone(), client.clone(), lock.guard());
    service.counters.push(Counter::start(move |turn| visit(balancer.clone(), turn)));
    service.counters.push(Counter::start(move |_| work(worker.clone(), guard.clone())));

    for (from, to) in [(1, 3), (3, 5)] {
        service.change_list(from, to).await;
        service.start(from..to, to).await;
        voters(&service.machines[..to], &[]).await;
    }

    service.leave(4).await;
    service.leave(3).await;
    service.change_list(3, 3).await;
    voters(&service.machines[..3], &[]).await;

    for index in 0..3 {
        service.drain(index).await;
        service.machines[index].lose_disk();
        service.start(index..index + 1, 3).await;
    }
    assert_eq!(voters(&service.machines[..3], &[]).await, [6, 7, 8]);

    for (key, counter) in ["visits", "jobs"].into_iter().zip(service.counters) {
        let acknowledged = counter.finish().await;
        println!("{key}: {acknowledged} increments");
        assert_eq!(
            client.get(key).await.expect("the counter").value().map(number),
            Some(acknowledged),
            "{key}"
        );
    }
    assert!(lock.is_held(), "{:?}", lock.loss());
    lock.release().await.expect("the lock is released");
}
