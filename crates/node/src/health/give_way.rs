//! Hands leadership to a healthy voter while this member is sick. A transfer does not need the leader's disk.

use std::{convert::Infallible, future::pending, sync::Arc, time::Duration};

use quorate_telemetry::warn;
use quorate_types::mutant::Mutant;
use tokio::time::Instant;

use super::Monitor;

/// How long a slow leader waits after its first hand-over. Each further one doubles the pause, in case it is the
/// work of leading that makes members slow. A sickness that outlasts its hand-over disproves that, and ends the pause.
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_mins(5);

pub async fn give_way_when_sick(monitor: Arc<Monitor>) -> Infallible {
    let (mut changes, mut pauses) = (monitor.health.changes(), Pauses::default());
    loop {
        if changes.wait_for(Option::is_some).await.is_err() || Mutant::SickLeaderStays.is_on() {
            return pending().await;
        }
        if !monitor.leadership.leads() {
            // A member recovers within `slow_for` once the cause has gone.
            pauses.end_if_older_than(monitor.health.patience.slow_for * 2);
        }
        // A leader that is stuck serves nobody, so it does not wait.
        let sickness = monitor.health.sickness().filter(|sickness| sickness.is_stuck || pauses.is_over());
        // A transfer cannot be undone.
        let is_better = |id| monitor.leadership.can_win(id) && monitor.health.would_lead_better(id);
        if let Some(why) = sickness
            && let Ok(successor) = monitor.leadership.successor_among(is_better)
        {
            warn!(%why, successor, "this leader is sick, and gives way");
            // A starved leader sees every follower as behind. If the successor really is, the others elect another.
            if monitor
                .leadership
                .transfer_to(successor, Instant::now() + monitor.leadership.handover_timeout())
                .await
                .is_err()
            {
                // Raft has stopped, and so does the member.
                return pending().await;
            }
            pauses.begin();
        }
        monitor.base.tick(monitor.health.patience.interval()).await;
    }
}

/// The pauses after this member's hand-overs.
#[derive(Default)]
struct Pauses {
    /// When the last one began, and its length.
    last: Option<(Instant, Duration)>,
}

impl Pauses {
    fn is_over(&self) -> bool {
        self.last.is_none_or(|(began, pause)| began.elapsed() >= pause)
    }

    fn end_if_older_than(&mut self, age: Duration) {
        self.last.take_if(|(began, _)| began.elapsed() > age);
    }

    fn begin(&mut self) {
        let recent = self.last.filter(|(began, _)| began.elapsed() < PAUSE_MAX * 2);
        let pause = recent.map_or(PAUSE_MIN, |(_, pause)| PAUSE_MAX.min(pause * 2));
        self.last = Some((Instant::now(), pause));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_member_that_is_sick_whenever_it_leads_gives_way_less_and_less_often() {
        let (mut pauses, mut handed_over) = (Pauses::default(), Vec::new());
        for second in 0..1000 {
            if pauses.is_over() {
                pauses.begin();
                handed_over.push(second);
            }
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert_eq!(handed_over, [0, 5, 15, 35, 75, 155, 315, 615, 915]);
        pauses.end_if_older_than(Duration::from_secs(4));
        assert!(pauses.is_over(), "the member is still sick, although it has not led for a while");
    }
}
