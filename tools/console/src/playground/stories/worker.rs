//! A program that adds to a balance under a lock, and that can be frozen between its read and its write.
//!
//! It has its own thread, runtime and connections. Blocking that thread stops everything it does, including the
//! renewals of its lock, as a long garbage collection would.

use std::{thread, time::Duration};

use quorate_check::history::Text;
use quorate_client::{Client, ClientBuilder, recipes::LockGuard};
use quorate_types::{Consistency, Error, Guard, Revision};
use tokio::{runtime::Builder, sync::oneshot};

use super::stage::{PATIENCE, Surprise};
use crate::playground::{Playground, journal::Actor};

/// The key that the workers update.
pub const BALANCE: &str = "playground/balance";
/// The lock that protects it.
pub const LOCK: &str = "playground/lock";

/// How often a worker asks for the lock. A short time to live leaves a busy machine little time to answer.
const LOCK_ATTEMPTS: usize = 10;

/// What a worker wants to do.
#[derive(Clone, Copy)]
pub struct Deposit {
    pub name: &'static str,
    pub amount: u64,
    pub is_guarded: bool,
    /// How long its lock outlives the last renewal.
    pub ttl: Duration,
}

/// A worker that holds the lock, has read the balance, and is frozen. Dropping it ends it without a write.
pub struct Frozen {
    pub token: Revision,
    pub read: u64,
    wake: oneshot::Sender<()>,
    written: oneshot::Receiver<Result<bool, Error>>,
}

/// Starts a worker, and waits until it is frozen.
pub async fn start(playground: &Playground, deposit: Deposit) -> Result<Frozen, Surprise> {
    let client = ClientBuilder::new(playground.cluster.endpoints().to_vec()).timeout(PATIENCE);
    let actor = Actor::new(&playground.journal, deposit.name, PATIENCE);
    let (report, reported) = oneshot::channel();
    let work = move || match Worker::prepare(client, actor, deposit.ttl) {
        Ok(worker) => worker.finish(deposit, report),
        Err(surprise) => drop(report.send(Err(surprise))),
    };
    thread::Builder::new().name(deposit.name.into()).spawn(work)?;
    reported.await?
}

impl Frozen {
    /// Lets the worker write. Returns false if the cluster refused the write.
    pub async fn wake(self) -> Result<bool, Surprise> {
        let _ = self.wake.send(());
        Ok(self.written.await??)
    }
}

/// Reads the balance.
pub async fn balance(actor: &mut Actor, client: &Client) -> Result<u64, Surprise> {
    let value = actor.read(client, &BALANCE.into(), Consistency::default()).await?;
    let number = value.and_then(|value| value.parse::<u32>().ok()).map(u64::from);
    number.ok_or_else(|| Surprise(format!("Another client has changed `{BALANCE}`.")))
}

async fn lock(actor: &mut Actor, client: &Client, ttl: Duration) -> Result<LockGuard<Client>, Error> {
    let name = Text::from(LOCK);
    for _ in 1..LOCK_ATTEMPTS {
        if let Ok(lock) = actor.lock(client, &name, ttl).await {
            return Ok(lock);
        }
    }
    actor.lock(client, &name, ttl).await
}

/// Sends a worker's write on new connections, because members close those of a client that has been frozen for long.
async fn write(
    actor: &mut Actor,
    client: ClientBuilder,
    value: u64,
    guard: Option<Guard>,
) -> Result<bool, Error> {
    let (client, key, value) = (client.build()?, Text::from(BALANCE), Text::from(value.to_string()));
    match guard {
        Some(guard) => actor.write_guarded(&client, &key, value, &LOCK.into(), guard).await,
        None => actor.write(&client, &key, value).await.map(|()| true),
    }
}

/// A worker that holds the lock and has read the balance.
struct Worker {
    lock: LockGuard<Client>,
    read: u64,
    client: ClientBuilder,
    actor: Actor,
    runtime: tokio::runtime::Runtime,
}

impl Worker {
    fn prepare(client: ClientBuilder, mut actor: Actor, ttl: Duration) -> Result<Worker, Surprise> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (lock, read) = runtime.block_on(async {
            let client = client.clone().build()?;
            let lock = lock(&mut actor, &client, ttl).await?;
            let read = balance(&mut actor, &client).await?;
            Ok::<_, Surprise>((lock, read))
        })?;
        Ok(Worker { lock, read, client, actor, runtime })
    }

    fn finish(self, deposit: Deposit, report: oneshot::Sender<Result<Frozen, Surprise>>) {
        let Worker { lock, read, client, mut actor, runtime } = self;
        let ((wake, woken), (answer, written)) = (oneshot::channel(), oneshot::channel());
        let _ = report.send(Ok(Frozen { token: lock.token(), read, wake, written }));
        // The runtime is not running here, so nothing renews the lock.
        let is_woken = woken.blocking_recv().is_ok();
        runtime.block_on(async {
            if is_woken {
                let guard = deposit.is_guarded.then(|| lock.guard());
                let _ = answer.send(write(&mut actor, client, read + deposit.amount, guard).await);
            }
            // The lock may have expired long ago.
            let _ = lock.release().await;
        });
    }
}
