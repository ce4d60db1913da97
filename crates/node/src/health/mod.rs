//! Examines this member, and keeps it out of the way while it is sick (`raft/health`).
//!
//! A sick member hands over leadership (`give_way`), does not campaign, borrows no read lease, and refuses reads
//! that would wait for it. It still forwards writes and renewals, which do not need its disk. Unless it is stuck, it
//! also serves the callers that cannot move to another member.

mod give_way;
mod lateness;
mod reachability;

use std::{
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use quorate_common::env::is_simulated;
use quorate_raft::{
    health::{Delays, Diagnosis, Health, Stopwatch},
    log_store::LogStore,
    peer_clients::PeerClients,
    peers::Peers,
    space::DiskSpace,
};
use quorate_telemetry::{info, warn};
use tokio::time::{Instant, sleep_until};

use self::lateness::Lateness;
pub use self::{give_way::give_way, reachability::probe_peers};
use crate::{
    base::{Base, IDLE_TICK},
    leader::{Leadership, distance::TimeoutAdvice},
};

/// A timer that is late counts as starved only beyond this multiple of the CPU time that the process has used
/// meanwhile. A leader that is merely busy would be just as busy on another machine.
const BUSY_FACTOR: u32 = 4;

/// After a slow sync, an idle disk is tested again after this long.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// Examines this member and its peers.
pub struct Monitor {
    pub base: Arc<Base>,
    pub leadership: Arc<Leadership>,
    pub log: LogStore,
    pub health: Arc<Health>,
    pub peers: Arc<Peers>,
    pub space: Arc<DiskSpace>,
    pub peer_clients: Arc<PeerClients>,
    pub vitals: Vitals,
}

/// What the examination needs besides the log.
pub struct Vitals {
    /// Times the batches that are applied.
    applying: Stopwatch,
    /// Set while the timeouts are too short for this member's distance from the others.
    pub timeout_advice: Mutex<Option<TimeoutAdvice>>,
    simulated_lateness_us: AtomicU64,
}

impl Vitals {
    pub fn new(applying: Stopwatch) -> Vitals {
        Vitals { applying, timeout_advice: Mutex::default(), simulated_lateness_us: 0.into() }
    }
}

/// Measures this member's delays, and publishes whether it is sick. While nothing is written and nothing is late, it does
/// that with each heartbeat, and needs no wake-up of its own.
pub async fn examine(monitor: Arc<Monitor>) -> Infallible {
    let (health, timeouts) = (&monitor.health, monitor.peers.timeouts());
    let (mut diagnosis, mut lateness) = (Diagnosis::new(timeouts), Lateness::default());
    let (mut examined, mut used) = (Instant::now(), processor_time());
    let mut is_calm = false;
    loop {
        let due = match is_calm {
            true => Instant::now() + monitor.peers.pulse.overdue_after(),
            false => monitor.base.next_tick(timeouts.examination()),
        };
        match is_calm {
            true => monitor.peers.pulse.next().await,
            false => sleep_until(due).await,
        }
        let (passed, worked) = (examined.elapsed(), processor_time().saturating_sub(used));
        (examined, used) = (examined + passed, used + worked);
        let delays = monitor.delays(due.elapsed().saturating_sub(worked * BUSY_FACTOR));
        let longest = lateness.add(due.elapsed().max(delays.processor), monitor.base.first_tick.elapsed());
        health.record_lateness(if longest < timeouts.examination() { Duration::ZERO } else { longest });
        let led = if monitor.leadership.leads() { monitor.leadership.voters() } else { Vec::new() };
        monitor.peers.count_silence(&led);
        if !led.is_empty() {
            health.compare(monitor.base.config.id, &led, &monitor.peers);
        }
        let sickness = diagnosis.update(delays, health.majority_delay(), passed);
        // A member that is done with a large command keeps reporting it, for the sake of those that are not.
        if health.record_own(delays.longest().max(monitor.vitals.applying.recent_peak()), sickness) {
            match sickness {
                Some(why) => warn!(%why, "this member is sick (docs/runbook.md#sick-member)"),
                None => info!("this member is healthy again"),
            }
        }
        let may_campaign = monitor.leadership.update_campaigning();
        is_calm = may_campaign && health.lateness().is_zero() && monitor.is_idle(passed);
        if sickness.is_some_and(|sickness| sickness.is_stuck) && !monitor.leadership.leads() {
            health.give_up();
        }
        monitor.probe_slow_disk();
    }
}

fn processor_time() -> Duration {
    if is_simulated() { Duration::ZERO } else { quorate_platform::own_cpu_time() }
}

impl Monitor {
    pub fn simulate_starvation(&self, lateness: Duration) {
        self.vitals.simulated_lateness_us.store(lateness.as_micros() as u64, Relaxed);
    }

    fn delays(&self, lateness: Duration) -> Delays {
        let syncs = self.log.syncs();
        Delays {
            syncing: syncs.running().unwrap_or_default(),
            synced: syncs.last().map_or(Duration::ZERO, |last| last.delay),
            applying: self.vitals.applying.running().unwrap_or_default(),
            processor: lateness + Duration::from_micros(self.vitals.simulated_lateness_us.load(Relaxed)),
        }
    }

    /// Whether the disk has nothing to do, and the last heartbeat was on time, `passed` after the one before.
    fn is_idle(&self, passed: Duration) -> bool {
        let (syncs, on_time) = (self.log.syncs(), self.base.config.heartbeat * 3 / 2);
        let has_pulse =
            passed < on_time && self.leadership.leader_contact_age().is_some_and(|age| age < on_time);
        syncs.running().or(self.vitals.applying.running()).is_none()
            && syncs.last().is_none_or(|last| last.at.elapsed() >= IDLE_TICK)
            && (has_pulse || self.leadership.is_only_voter())
    }

    /// Without this, one slow sync would count until the next write, however late that comes.
    fn probe_slow_disk(&self) {
        let (syncs, delay_min) = (self.log.syncs(), self.peers.timeouts().delay_min);
        let is_due =
            syncs.last().is_some_and(|last| last.delay >= delay_min && last.at.elapsed() >= PROBE_INTERVAL);
        // During an election, the probe would delay a vote.
        if is_due && syncs.running().is_none() && self.leadership.leader_id().is_some() {
            self.log.probe();
        }
    }
}
