//! Known bugs of linearizable reads, which the simulator must catch (docs/testing.md). A release build
//! contains none of this.
//!
//! While one of them is switched on, a faulty relay sits between the reads and the task that confirms them.

use std::sync::Arc;

use quorate_types::{LogId, mutant::Mutant};

use super::batcher::{Batcher, JoinedReads, answer, request_id_of};
use crate::read::Reads;

const BUGS: [Mutant; 5] = [
    Mutant::FirstCommitUnawaited,
    Mutant::ReadWithoutRound,
    Mutant::RoundShared,
    Mutant::StaleFollower,
    Mutant::StalenessFromReceipt,
];

/// Returns `joined`, or the output of a faulty relay if one of its bugs is switched on.
pub fn inject(reads: &Arc<Reads>, joined: JoinedReads) -> JoinedReads {
    if !BUGS.iter().any(|bug| bug.is_on()) {
        return joined;
    }
    let (correct, relayed) = Batcher::new(1);
    let lifecycle = &reads.base.lifecycle;
    lifecycle.spawn_finite("known bug", relay(reads.clone(), joined, correct));
    relayed
}

async fn relay(reads: Arc<Reads>, mut joined: JoinedReads, correct: Batcher) {
    let applied = || reads.state.view().applied.unwrap_or(LogId { term: 0, index: 0 });
    while let Some(mut batch) = joined.next_batch().await {
        let is_unconfirmed = match reads.leadership.leads() {
            true => Mutant::ReadWithoutRound.is_on(),
            false => Mutant::StaleFollower.is_on() && !request_id_of(&batch).is_empty(),
        };
        let mut confirmed =
            if is_unconfirmed { Ok(applied()) } else { correct.join(request_id_of(&batch)).await };
        if let Ok(id) = &mut confirmed {
            if Mutant::FirstCommitUnawaited.is_on() && reads.leadership.leads() {
                id.index = applied().index;
            }
            if Mutant::StalenessFromReceipt.is_on() {
                reads.read_index.staleness.add(reads.base.env.now(), id.index);
            }
        }
        if Mutant::RoundShared.is_on() {
            joined.take_into(&mut batch);
        }
        answer(batch, &confirmed);
    }
}
