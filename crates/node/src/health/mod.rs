//! Examines this member, and keeps it out of the way while it is sick (`raft/health`).
//!
//! A sick member hands over leadership (`give_way`), does not campaign, borrows no read lease, and refuses reads
//! that would wait for it. It still forwards writes and renewals, which do not need its disk. Unless it is stuck, it
//! also serves the callers that cannot move to another member.
//!
//! With the default timeouts, a member that has hung for 0.7 s ends its etcd watches and waiting lock requests, so that
//! clients retry elsewhere. After 20 s, it fails `/livez`.

mod give_way;
mod lateness;
mod reachability;

use std::{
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
use crate::{
    base::{Base, IDLE_TICK},
    data_dir::identity_file::IdentityFile,
    handles::Handles,
    leader::{LeaderTracker, distance::TimeoutAdvice},
    lifecycle::Tasks,
};

/// A timer's delay counts as CPU starvation only as far as it exceeds this multiple of the CPU time that the process
/// has used in the meantime. A leader that is merely busy should not hand over, because its successor would be just
/// as busy.
const BUSY_FACTOR: u32 = 4;

/// After a slow sync, an idle disk is tested again after this long.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// Examines this member and its peers.
pub struct Monitor {
    base: Arc<Base>,
    leadership: Arc<LeaderTracker>,
    identity: Arc<IdentityFile>,
    log: LogStore,
    health: Arc<Health>,
    peers: Arc<Peers>,
    space: Arc<DiskSpace>,
    peer_clients: Arc<PeerClients>,
    /// Times the batches that are applied.
    applying: Stopwatch,
    /// Set while the timeouts are too short for this member's distance from the others.
    timeout_advice: Mutex<Option<TimeoutAdvice>>,
    simulated_lateness_us: AtomicU64,
}

impl Monitor {
    /// Builds the part, and adds its tasks.
    pub fn new(handles: &Handles, leadership: &Arc<LeaderTracker>, tasks: &mut Tasks) -> Arc<Monitor> {
        let monitor = Arc::new(Monitor {
            base: handles.base.clone(),
            leadership: leadership.clone(),
            identity: handles.identity.clone(),
            log: handles.log.clone(),
            health: handles.health.clone(),
            peers: handles.peers.clone(),
            space: handles.space.clone(),
            peer_clients: handles.peer_clients.clone(),
            applying: handles.applying.clone(),
            timeout_advice: Mutex::default(),
            simulated_lateness_us: 0.into(),
        });
        tasks.add("health", examine(monitor.clone()));
        tasks.add("peer probes", reachability::probe_peers(monitor.clone()));
        tasks.add("giving way", give_way::give_way(monitor.clone()));
        monitor
    }

    pub fn timeout_advice(&self) -> Option<TimeoutAdvice> {
        *self.timeout_advice.lock()
    }

    pub fn simulate_starvation(&self, lateness: Duration) {
        self.simulated_lateness_us.store(lateness.as_micros() as u64, Relaxed);
    }
}

/// Measures this member's delays, and publishes whether it is sick. While nothing is written and nothing is late, it does
/// that with each heartbeat, and needs no wake-up of its own.
async fn examine(monitor: Arc<Monitor>) -> ! {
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

        let ran_for = monitor.peers.clock.tick();
        let led = if monitor.leadership.leads() { monitor.leadership.voters() } else { Vec::new() };
        monitor.peers.count_silence(&led);
        monitor.leadership.count_leaderless_time(ran_for);

        if !led.is_empty() {
            health.compare(monitor.base.config.id, &led, &monitor.peers);
        }
        let sickness = diagnosis.update(delays, health.majority_delay(), passed);
        // Keep reporting the time of a slow apply after it has ended. Members that are still applying the same large
        // command compare their delay with this one, and would otherwise conclude that they are sick.
        if health.record_own(delays.longest().max(monitor.applying.recent_peak()), sickness) {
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
    fn delays(&self, lateness: Duration) -> Delays {
        let syncs = self.log.syncs();
        Delays {
            syncing: syncs.running().unwrap_or_default(),
            synced: syncs.last().map_or(Duration::ZERO, |last| last.delay),
            applying: self.applying.running().unwrap_or_default(),
            processor: lateness + Duration::from_micros(self.simulated_lateness_us.load(Relaxed)),
        }
    }

    /// Whether the disk has nothing to do, and the last heartbeat was on time, `passed` after the one before.
    fn is_idle(&self, passed: Duration) -> bool {
        let (syncs, on_time) = (self.log.syncs(), self.base.config.heartbeat * 3 / 2);
        let has_pulse =
            passed < on_time && self.leadership.leader_contact_age().is_some_and(|age| age < on_time);
        syncs.running().or(self.applying.running()).is_none()
            && syncs.last().is_none_or(|last| last.at.elapsed() >= IDLE_TICK)
            && (has_pulse || self.leadership.is_only_voter())
    }

    /// Times another sync if the last one was slow and the disk is idle. Otherwise, one slow sync would remain the
    /// latest measurement until the next write, which may be a long time away.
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
