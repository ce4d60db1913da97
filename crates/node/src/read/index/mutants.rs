//! Known bugs of linearizable reads, which the simulator must catch (docs/mutants.md). A release build
//! contains none of this.
//!
//! While one of them is switched on, a faulty relay sits between the reads and the task that confirms them.

use std::sync::Arc;

use quorate_types::{LogId, mutant::Mutant};

use super::{Batcher, Inner, JoinedReads, answer, request_id_of};

const BUGS: [Mutant; 5] = [
    Mutant::FirstCommitUnawaited,
    Mutant::ReadWithoutRound,
    Mutant::RoundShared,
    Mutant::StaleFollower,
    Mutant::StalenessFromReceipt,
];

/// Returns `reads`, or the output of a faulty relay if one of its bugs is switched on.
pub fn inject(node: &Arc<Inner>, reads: JoinedReads) -> JoinedReads {
    if !BUGS.iter().any(|bug| bug.is_on()) {
        return reads;
    }
    let (correct, relayed) = Batcher::new(1);
    let lifecycle = &node.lifecycle;
    lifecycle.spawn_finite("known bug", relay(node.clone(), reads, correct));
    relayed
}

async fn relay(node: Arc<Inner>, mut reads: JoinedReads, correct: Batcher) {
    let applied = || node.state.view().applied.unwrap_or(LogId { term: 0, index: 0 });
    while let Some(mut batch) = reads.next_batch().await {
        let is_unconfirmed = match node.leads() {
            true => Mutant::ReadWithoutRound.is_on(),
            false => Mutant::StaleFollower.is_on() && !request_id_of(&batch).is_empty(),
        };
        let mut confirmed =
            if is_unconfirmed { Ok(applied()) } else { correct.join(request_id_of(&batch)).await };
        if let Ok(id) = &mut confirmed {
            if Mutant::FirstCommitUnawaited.is_on() && node.leads() {
                id.index = applied().index;
            }
            if Mutant::StalenessFromReceipt.is_on() {
                node.read_index.staleness.add(node.env.now(), id.index);
            }
        }
        if Mutant::RoundShared.is_on() {
            reads.take_into(&mut batch);
        }
        answer(batch, &confirmed);
    }
}
