//! Watches that last for the whole run. They stay open after the other actors have stopped, and must then reach the
//! last acknowledged write of their keys.

use std::time::Duration;

use quorate_check::history::{DeliveryKind, Operation};
use quorate_types::{KeyRange, Level, Range};
use rand::RngExt;
use tokio::{
    task::{JoinError, JoinSet},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::recorded::RecordedWatch;
use crate::torture::{
    Part,
    workload::actor::{Actor, bytes},
};

/// A watch with events due has stalled if its client gets this many answers to reads first. Time alone would blame
/// the store for a busy machine.
const READS_PER_STALL: u32 = 150;
const READ_INTERVAL: Duration = Duration::from_millis(100);

/// How long to wait for either an event or those answers.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The tasks of the watches.
#[derive(Default)]
pub struct Followers {
    pub tasks: JoinSet<()>,
    pub end: End,
}

/// Tells the watches when to catch up.
#[derive(Clone, Default)]
pub struct End {
    converged: CancellationToken,
    /// Whether the faults may have left a connection that is dead, but still open.
    pub distrusts_streams: bool,
}

impl Followers {
    /// Waits until each watch has reached the last write, or has stalled. The members must have converged.
    pub async fn drain(&mut self) -> Result<(), JoinError> {
        self.end.converged.cancel();
        while let Some(ended) = self.tasks.join_next().await {
            ended?;
        }
        Ok(())
    }
}

/// Follows a part's keys with progress reports, and moves to a new stream every few seconds.
pub async fn resume_often(mut actor: Actor, part: Part, end: End) {
    let mut watch = RecordedWatch::new(&actor, part);
    watch.progress_interval = Some(Duration::from_secs(1));
    loop {
        let life = Duration::from_millis(actor.rng.random_range(3000..15_000));
        if end.converged.run_until_cancelled(timeout(life, watch.follow(&actor))).await.is_none() {
            return catch_up(&actor, watch, &end).await;
        }
        watch.hang_up();
    }
}

/// Follows a part's keys on one stream for as long as that works, because a new stream would hide that one has stalled.
pub async fn stay(actor: Actor, part: Part, end: End) {
    let mut watch = RecordedWatch::new(&actor, part);
    end.converged.run_until_cancelled(watch.follow(&actor)).await;
    catch_up(&actor, watch, &end).await;
}

async fn catch_up(actor: &Actor, mut watch: RecordedWatch, end: &End) {
    // The watch's member has never answered.
    if watch.next == 0 {
        return;
    }
    let is_watched =
        |write: &&Operation| write.written_keys().iter().any(|key| key.starts_with(&*watch.prefix));
    let last_write = actor
        .recorder
        .since(0, |operations| operations.iter().filter(is_watched).map(Operation::revision).max());
    let last_write = last_write.unwrap_or(0);

    if end.distrusts_streams {
        watch.hang_up();
    }

    while watch.next <= last_write {
        let prefix = watch.prefix.clone();
        let has_stalled = tokio::select! {
            biased;
            () = advance(actor, &mut watch) => continue,
            served = timeout(SILENCE_MAX, read_for_a_while(actor, &prefix)) => served.is_ok(),
        };

        // Only an open stream can be blamed for its silence. The checker finds the missing events.
        if has_stalled && watch.is_open() {
            break;
        }

        let id = actor.session();
        actor.recorder.not_checked(format!("the end of watch {id}, which could not reach its member"));
        return;
    }
    watch.end(actor, DeliveryKind::DRAINED);
}

/// Waits until the watch has moved to a later revision.
async fn advance(actor: &Actor, watch: &mut RecordedWatch) {
    let before = watch.next;
    while watch.next <= before {
        watch.step(actor).await;
    }
}

/// Returns once the actor's client has been served [`READS_PER_STALL`] times. The reads are not recorded.
async fn read_for_a_while(actor: &Actor, key: &str) {
    let mut answers = 0;
    while answers < READS_PER_STALL {
        sleep(READ_INTERVAL).await;
        let read = actor.client.range(Range::new(KeyRange::key(bytes(key))), Level::Linearizable.into());
        answers += u32::from(read.await.is_ok());
    }
}
