//! Watches that begin anywhere in the store's history, and end soon.

use std::time::Duration;

use quorate_check::history::DeliveryKind;
use quorate_types::Revision;
use rand::{RngExt, seq::IndexedRandom};
use tokio::time::{Instant, timeout, timeout_at};

use super::{compactor::REVISIONS_KEPT, recorded::RecordedWatch};
use crate::torture::{Part, workload::actor::Actor};

/// How far ahead a watch may begin, in revisions. A slow store reaches only the nearer ones before the watch ends.
const LEADS: [Revision; 4] = [4, 10, 30, 100];

/// Progress reports move a watch's position, so a wrong one hides what the events alone would have shown.
const PROGRESS_INTERVALS: [Option<Duration>; 2] = [None, Some(Duration::from_millis(100))];

/// How long a slow watch lasts, and how long it is read between two pauses.
const SLOW_LIFE: Duration = Duration::from_secs(15);
const SLOW_BURST: Duration = Duration::from_millis(300);

/// Opens one short watch after another.
pub async fn visit(mut actor: Actor, part: Part) {
    let stop = actor.stop_token();
    while actor.sleep(Duration::from_millis(100)).await {
        let mut watch = RecordedWatch::new(&actor, part);
        watch.next = match actor.rng.random_range(0..6) {
            0 => 0,
            1 | 2 => actor.recorder.acknowledged() + LEADS[actor.rng.random_range(0..LEADS.len())],
            _ => draw_old_revision(&mut actor),
        };
        watch.progress_interval = PROGRESS_INTERVALS.choose(&mut actor.rng).copied().flatten();

        let life = Duration::from_millis(actor.rng.random_range(500..1500));
        stop.run_until_cancelled(timeout(life, watch.follow(&actor))).await;
        watch.end(&actor, DeliveryKind::CLOSED);
    }
}

/// Opens watches that begin far behind, and fall further behind because they are rarely read.
pub async fn read_slowly(mut actor: Actor, part: Part) {
    while actor.sleep(Duration::from_millis(100)).await {
        let mut watch = RecordedWatch::new(&actor, part);
        watch.next = draw_old_revision(&mut actor);

        let end = Instant::now() + SLOW_LIFE;
        while Instant::now() < end && !actor.is_stopped() {
            actor.stop_token().run_until_cancelled(read_briefly(&actor, &mut watch)).await;
            let pause = Duration::from_millis(actor.rng.random_range(200..5000));
            actor.sleep(pause).await;
        }
        watch.end(&actor, DeliveryKind::CLOSED);
    }
}

async fn read_briefly(actor: &Actor, watch: &mut RecordedWatch) {
    if !watch.is_open() {
        watch.step(actor).await;
    }

    // A stream that has a backlog is always ready, so the timeout alone would not end the burst.
    let end = Instant::now() + SLOW_BURST;
    while Instant::now() < end && timeout_at(end, watch.step(actor)).await.is_ok() {}
}

/// Returns an earlier revision. If the run compacts, about half of them are gone.
fn draw_old_revision(actor: &mut Actor) -> Revision {
    let age = actor.rng.random_range(0..3 * REVISIONS_KEPT);
    actor.recorder.acknowledged().saturating_sub(age).max(1)
}
