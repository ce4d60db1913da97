//! A program that uses a client or embeds a member, and the deadlines by which it judges them.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use quorate::Node;
use quorate_client::AnyStore;
use quorate_types::{Error, KeyRange, LimitKind};
use rand::rngs::SmallRng;
use tokio::time::{sleep, timeout};

use super::{Run, calls, lasting, refusals};
use crate::world::{ms, now};

/// How much later than its timeout a call may end.
const TIMEOUT_SLACK: Duration = Duration::from_millis(100);

/// How soon work must resume once there is room.
const RESUME_MAX: Duration = Duration::from_secs(8);

/// The pause between two attempts, or two looks at a condition.
pub const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub struct Program {
    pub run: Arc<Run>,
    pub number: u64,
    pub store: AnyStore,
    /// The member that the program embeds.
    pub host: Option<u64>,
    /// The default timeout of `store`.
    pub timeout: Duration,
}

impl Program {
    pub fn new(run: Arc<Run>, store: AnyStore, host: Option<u64>, timeout: Duration) -> Program {
        let (number, _) = run.enroll();
        Program { run, number, store, host, timeout }
    }

    pub fn embedding(run: Arc<Run>, node: &Node) -> Program {
        Program::new(run, AnyStore::new(node), Some(node.id()), node.config().default_timeout)
    }

    /// Works while the limits are full, and then checks that new work succeeds.
    pub fn work(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            tokio::join!(biased; calls::work(&self), lasting::work(&self));
            calls::resume(&self).await;
        })
    }

    /// Returns random choices for one of the program's activities.
    pub fn rng(&self) -> SmallRng {
        self.run.enroll().1
    }

    /// Returns a key or a lock name that only this program uses.
    pub fn key(&self, name: &str) -> String {
        format!("p{}/{name}", self.number)
    }

    pub fn note(&self, what: impl AsRef<str>) {
        self.run.world().trace.event(&format!("p{}", self.number), what);
    }

    /// Reports that the program has seen a broken promise.
    pub fn violation(&self, promise: &str, what: &str) {
        let store = self.host.map_or("a client".to_owned(), |id| format!("embedded in n{id}"));
        self.run.world().trace.violation(format!("{promise}: {what} (p{}, {store})", self.number));
    }

    /// Whether the program can reach a majority once the cluster is calm.
    pub fn is_healthy(&self) -> bool {
        self.host.is_none_or(|id| !self.run.world().member(id).is_broken_for_good())
    }

    /// Whether no fault has affected the program during the last `time`.
    pub fn was_calm_for(&self, time: Duration) -> bool {
        self.is_healthy() && now() >= self.run.calm_from + time
    }

    /// Makes a call that has the default timeout.
    pub fn call<'a, T: Send + 'a>(
        &'a self,
        what: &'static str,
        request: impl IntoFuture<Output = Result<T, Error>, IntoFuture: Send + 'a>,
    ) -> BoxFuture<'a, Result<T, Error>> {
        self.call_within(what, self.timeout, request)
    }

    /// Makes a call, and reports a violation unless it ends within `time`.
    pub fn call_within<'a, T: Send + 'a>(
        &'a self,
        what: &'static str,
        time: Duration,
        request: impl IntoFuture<Output = Result<T, Error>, IntoFuture: Send + 'a>,
    ) -> BoxFuture<'a, Result<T, Error>> {
        let call = request.into_future();
        Box::pin(async move {
            let Ok(result) = timeout(time + TIMEOUT_SLACK, call).await else {
                self.violation("timeout", &format!("{what} has outlasted its {time:?}"));
                return Err(Error::Deadline { waiting_for: what.into(), maybe_committed: true });
            };

            if let Err(error) = &result {
                self.note_failure(what, error);
            }
            result
        })
    }

    pub fn note_failure(&self, what: &str, error: &Error) {
        self.note(format!("{what} fails: {error}"));
        refusals::count(self.run.world(), error);
    }

    /// Makes a call that frees room, which a full cluster must not refuse.
    pub fn free<'a, T: Send + 'a>(
        &'a self,
        what: &'static str,
        request: impl IntoFuture<Output = Result<T, Error>, IntoFuture: Send + 'a>,
    ) -> BoxFuture<'a, Result<T, Error>> {
        let call = self.call(what, request);
        Box::pin(async move {
            let result = call.await;
            if let Err(error) = &result
                && matches!(error.limit_kind(), Some(LimitKind::Cluster | LimitKind::Member))
            {
                self.violation("room", &format!("{what} is refused: {error}"));
            }
            result
        })
    }

    /// Reports a violation unless `thing` reacts within `time` to a change that has just been acknowledged. The time
    /// counts only while the cluster is calm. Returns `None` if there was no reaction.
    pub async fn expect_reaction<F: Future>(
        &self,
        thing: &str,
        time: Duration,
        reaction: F,
    ) -> Option<F::Output> {
        let changed = now();
        let reaction = timeout(self.run.calm_from.saturating_sub(changed) + time, reaction).await.ok();

        match reaction {
            Some(_) => self.run.world().cover(format!("{thing} reacted")),
            None if self.is_healthy() => {
                self.violation(
                    &format!("silent {thing}"),
                    &format!("no reaction to a change at {changed:?}"),
                );
            }
            None => {}
        }
        reaction
    }

    /// Waits until there is room, and reports a violation unless an `attempt` then succeeds soon.
    pub async fn expect_to_resume<'a>(
        &'a self,
        what: &str,
        attempt: impl Fn() -> BoxFuture<'a, Result<(), Error>>,
    ) {
        self.run.room.cancelled().await;
        if !self.is_healthy() {
            return;
        }

        let deadline = now() + RESUME_MAX;
        while let Err(error) = attempt().await {
            if now() > deadline {
                return self
                    .violation("resumption", &format!("{what} fails although there is room: {error}"));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Deletes a key as an operator would, and repeats that until it is acknowledged.
    pub async fn delete(&self, key: &[u8]) {
        while self.free("a delete", self.store.delete(KeyRange::key(key.to_vec()))).await.is_err() {
            sleep(ms(500)).await;
        }
        self.note(format!("has deleted {}", String::from_utf8_lossy(key)));
    }
}
