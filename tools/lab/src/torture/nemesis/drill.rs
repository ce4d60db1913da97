//! Drills: faults with a required outcome. All other faults end before a drill, because they could excuse
//! another outcome. The clients keep working.

use std::time::Duration;

use rand::{SeedableRng, rngs::SmallRng};

use super::{
    FaultInjector, Injected, Nemesis, Plan,
    plan::{FAULT_TIME_MIN, QUIET_TIME},
};

/// The time between two drills, during which the other faults happen.
const ROUND: Duration = Duration::from_secs(18);

/// How long most drills take. If less is left of the run, the other faults continue instead.
const DRILL_TIME: Duration = Duration::from_secs(9);

/// How long the members may take to recover from the faults before a drill.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);

impl FaultInjector {
    /// Alternates between the faults of `plan` and each of `drills` in turn, until `heal` is cancelled at the time `end`.
    /// A drill that has begun is completed.
    pub async fn run(&self, mut plan: Plan, drills: &[Nemesis], end: Duration, seed: u64) {
        let has_faults = !plan.faults.is_empty();
        let mut rng = SmallRng::seed_from_u64(seed);

        // The seed chooses the first drill, because a short run has time for only a few.
        for drill in drills.iter().cycle().skip(seed as usize % drills.len().max(1)) {
            let round_time = if has_faults { ROUND } else { QUIET_TIME };
            let round_end = self.recorder.elapsed() + round_time;
            if has_faults && round_end + DRILL_TIME > end {
                break;
            }

            self.round(&mut plan, round_end).await;
            if self.heal.is_cancelled() {
                return;
            }
            self.drill(*drill, &mut rng).await;
        }

        self.round(&mut plan, end).await;
    }

    /// Continues the plan, and ends its faults at the time `end`.
    async fn round(&self, plan: &mut Plan, end: Duration) {
        plan.postpone(self.recorder.elapsed());

        let round = FaultInjector { heal: self.heal.child_token(), ..self.clone() };
        let healing = async {
            self.wait(end.saturating_sub(self.recorder.elapsed())).await;
            round.heal.cancel();
        };
        tokio::join!(round.inject_until(plan, end.saturating_sub(FAULT_TIME_MIN)), healing);
    }

    /// Runs and records a drill, once all members are ready.
    async fn drill(&self, drill: Nemesis, rng: &mut SmallRng) {
        // A drill has a required outcome, and what is left of another fault could excuse a different one.
        self.heal_all().await;
        let monitor = self.cluster.lock().await.monitor().clone();
        let recovered = monitor.wait_converged(RECOVERY_TIMEOUT).await;

        let from = self.recorder.now();
        let injected = match (recovered, drill) {
            (Err(why), _) => Err(why),
            (Ok(_), Nemesis::Bandwidth) => Ok(self.limit_bandwidth(rng).await),
            (Ok(_), Nemesis::Wipe) => self.wipe(rng).await.map_err(|error| error.to_string()),
            (Ok(_), Nemesis::DiskHang | Nemesis::DiskSlow | Nemesis::Starve) => self.sicken(drill, rng).await,
            (Ok(_), _) => unreachable!("{drill} is not a drill"),
        };

        let injected = injected.unwrap_or_else(|why| {
            let what = format!("the {drill} drill was not completed: {why}");
            self.recorder.warn(what.clone());
            Injected::new(what, &[], false)
        });
        self.record(drill, drill.fault_kind(), from, injected);
    }
}
