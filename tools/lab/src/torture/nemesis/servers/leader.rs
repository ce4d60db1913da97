//! Pauses and kills the server that seems to lead. The rotation alone would reach it only in a long run.

use quorate_types::NodeId;

use super::{Turns, failover::Trial, rotation::Rotation};
use crate::torture::{availability::Reaction, nemesis::Nemesis};

impl Turns {
    /// Does nothing if the `trials` of the opening have shown no leader. They begin with the likeliest one.
    pub(super) async fn hit_leader(&self, trials: &[Trial], rotation: &mut Rotation) {
        if !trials.iter().any(|trial| trial.has_led()) {
            return;
        }

        let suspects = Vec::from_iter(trials.iter().map(|trial| trial.id));
        for kind in [Nemesis::Pause, Nemesis::Kill] {
            self.hit_until_writes_stop(kind, &suspects, rotation).await;
        }
    }

    /// Each fault may move the leader, and only its effect on the writes shows whether it has hit the current one.
    async fn hit_until_writes_stop(&self, kind: Nemesis, suspects: &[NodeId], rotation: &mut Rotation) {
        for id in suspects {
            if !self.has_time(self.opening_end()) {
                return;
            }
            let Some(planned) = rotation.out_of_turn(kind, *id) else { return };

            let from = self.injector.recorder.now();
            self.recovering(Box::pin(self.inject_planned(&planned))).await;
            if matches!(self.reaction(*id, from), Reaction::Stopped | Reaction::Resumed) {
                return;
            }
        }
    }
}
