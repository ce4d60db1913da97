//! Removes the records that a compaction has made obsolete, in small steps.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use quorate_common::env::blocking;
use quorate_raft::space::Purpose;
use quorate_store::state::{Compactor, Step};
use tokio::time::{Instant, sleep};

use super::Capacity;
use crate::{lifecycle::Failure, ticker::Ticker};

/// How often to check whether there is enough space to compact.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How often to check for compaction work.
const IDLE_INTERVAL: Duration = Duration::from_millis(50);
/// The longest pause between compaction steps.
const COMPACTION_INTERVAL: Duration = Duration::from_millis(200);
/// The shortest pause between compaction steps, used while compaction is falling behind.
const COMPACTION_PAUSE_MIN: Duration = Duration::from_millis(2);
/// The pause after a step, as a multiple of the step's duration. It leaves CPU time for reads and writes.
const COMPACTION_PAUSE_FACTOR: u32 = 4;
/// Bytes of block data to read per step. This takes about a millisecond.
const COMPACTION_BYTES: usize = 32 << 10;
/// How many bytes to read per step while compaction is falling behind. The larger step lets compaction
/// reclaim space as fast as clients consume it.
const COMPACTION_BYTES_LAGGING: usize = 256 << 10;
/// How long a scan may delay a compaction. A stalled client must not be able to fill the disk.
const HOLD_MAX: Duration = Duration::from_secs(60);

/// Incrementally removes data made obsolete by compaction. Pauses while the disk is
/// full, because the engine rewrites the remaining data before it frees any space.
pub async fn compact(capacity: Arc<Capacity>, compactor: Compactor, mut ticker: Ticker) -> Failure {
    let (mut bytes, mut held_since) = (COMPACTION_BYTES, None);
    loop {
        if capacity.space.check(Purpose::Reclaim).is_err() {
            sleep(SPACE_CHECK_INTERVAL).await;
            continue;
        }
        let wanted = capacity.state.view().compact_revision;
        if compactor.is_known_idle() {
            capacity.removed_upto.store(wanted, Relaxed);
            held_since = None;
            ticker.next(IDLE_INTERVAL).await;
            continue;
        }
        let (stepping, started) = (compactor.clone(), Instant::now());
        let step = match blocking(move || stepping.step(bytes)).await {
            Ok(Ok(step)) => step,
            Ok(Err(error)) => return Failure::of(&error),
            Err(panic) => return Failure::other(panic),
        };
        match step {
            Step::Held if held_since.get_or_insert(started).elapsed() >= HOLD_MAX => {
                compactor.break_holds();
                held_since = None;
            }
            // Compaction is paused for a snapshot, which is throttled if a backup has requested it. Lift the
            // throttle.
            Step::Paused if capacity.is_short_of_room() => capacity.snapshots.pacing().speed_up(),
            _ => {}
        }
        let proportional = started.elapsed() * COMPACTION_PAUSE_FACTOR;
        let pause;
        (bytes, pause) = match step {
            Step::More if capacity.is_short_of_room() => (COMPACTION_BYTES_LAGGING, COMPACTION_PAUSE_MIN),
            Step::More => (COMPACTION_BYTES, proportional.clamp(COMPACTION_PAUSE_MIN, COMPACTION_INTERVAL)),
            Step::Lagging => (COMPACTION_BYTES_LAGGING, COMPACTION_PAUSE_MIN),
            Step::Idle => (COMPACTION_BYTES, COMPACTION_PAUSE_MIN),
            Step::Paused | Step::Held => (COMPACTION_BYTES, COMPACTION_INTERVAL),
        };
        sleep(pause).await;
    }
}
