//! The drills `disk-hang`, `disk-slow` and `starve`: one member is sick, and the others must go on serving.

use std::{future::pending, time::Duration};

use quorate_client::{
    Client,
    api::{KvApi, LeaseApi},
};
use quorate_types::{CallOptions, Error, Grant, LeaseId, NodeId, Put};
use rand::{RngExt, rngs::SmallRng};
use rustix::process::Signal;
use tokio::time::{Instant, sleep, sleep_until};

use super::{FaultInjector, Injected, Nemesis, plan::Target};

/// How long the member is sick. It is longer than [`TTL`], so that a lease which cannot be renewed is lost.
const LENGTH: Duration = Duration::from_secs(9);
const TTL: Duration = Duration::from_secs(6);

/// The longest time for which the healthy members may acknowledge no write.
const PAUSE_MAX: Duration = Duration::from_secs(5);

const HANG: Duration = Duration::from_hours(1);
const SLOW_SYNC: Duration = Duration::from_millis(300);
/// A starved member is stopped and continued in turn, for these times.
const STOPPED: Duration = Duration::from_millis(97);
const RUNNING: Duration = Duration::from_millis(3);

/// No workload reads this key, which keeps it out of the history.
const KEY: &str = "sickness/progress";

impl FaultInjector {
    /// Makes a member sick, most often the leader. It is a violation if writes stop, if a lease that is renewed in
    /// time ends, or if the member still leads at the end.
    pub(super) async fn sicken(&self, drill: Nemesis, rng: &mut SmallRng) -> Result<Injected, String> {
        let monitor = self.cluster.lock().await.monitor().clone();
        let leader = monitor.leader().await.map(|(leader, _)| leader);
        let target = if rng.random_bool(0.7) { Target::Leader } else { Target::Follower(rng.random()) };
        let id = target.resolve(leader, self.nodes).filter(|_| self.nodes > 2);
        let id = id.ok_or("it needs a leader and three voters")?;

        let client = monitor.new_client_without(id).map_err(|error| error.to_string())?;
        let grant = client.grant(Grant { id: 0, ttl: TTL, session: false }, CallOptions::default()).await;
        let lease = grant.map_err(|error| error.to_string())?.result.id;

        let until = Instant::now() + LENGTH;
        let observing = async {
            let (held, pause) = tokio::join!(hold(&client, lease, until), longest_pause(&client, until));
            // The status is taken before the cure, while the member still reports its sickness.
            let status = monitor.status(id).await;
            (held, pause, status)
        };
        let (held, pause, status) = tokio::select! {
            observed = observing => observed,
            never = self.afflict(drill, id) => match never {},
        };
        self.cure(id).await;

        let status = status.ok();
        let still_leads = status.as_ref().is_some_and(|status| status.leader_id == status.id);
        let failures = [
            held.err().map(|why| format!("a lease that was renewed in time is lost: {why}")),
            (pause > PAUSE_MAX).then(|| format!("no write was acknowledged for {pause:.1?}")),
            still_leads.then(|| format!("it is still the leader after {LENGTH:?}")),
        ];
        for failure in failures.into_iter().flatten() {
            self.recorder.violation(format!("during {drill} of member {id}, {failure}"));
        }

        let landed = still_leads || status.is_some_and(|status| status.sickness.is_some());
        let what = format!("member {id} is sick; writes paused for at most {pause:.1?}");
        Ok(Injected::new(what, &[id], landed))
    }

    async fn afflict(&self, drill: Nemesis, id: NodeId) -> ! {
        if drill != Nemesis::Starve {
            self.delay_syncs(id, if drill == Nemesis::DiskHang { HANG } else { SLOW_SYNC }).await;
            pending::<!>().await;
        }

        loop {
            for (signal, time) in [(Signal::STOP, STOPPED), (Signal::CONT, RUNNING)] {
                self.cluster.lock().await.process(id).inspect(|process| process.signal(signal));
                sleep(time).await;
            }
        }
    }

    async fn cure(&self, id: NodeId) {
        self.delay_syncs(id, Duration::ZERO).await;
        self.cluster.lock().await.resume(id);
    }

    async fn delay_syncs(&self, id: NodeId, delay: Duration) {
        if let Err(error) = self.cluster.lock().await.delay_syncs(id, delay) {
            self.recorder.warn(error.to_string());
        }
    }
}

fn within(timeout: Duration) -> CallOptions {
    CallOptions { timeout: Some(timeout), ..CallOptions::default() }
}

/// Renews a lease every third of its time to live. Fails once its holder would have to give it up.
async fn hold(client: &Client, lease: LeaseId, until: Instant) -> Result<(), Error> {
    let mut renewed = Instant::now();
    while Instant::now() < until {
        // A holder counts from the time of sending, because the leader may have renewed the lease right then.
        let sent = Instant::now();
        match client.keep_alive(lease, within(TTL / 3)).await {
            Ok(_) => {
                renewed = sent;
                sleep_until(until.min(sent + TTL / 3)).await;
            }
            Err(error) if matches!(error, Error::LeaseNotFound(_)) || renewed.elapsed() > TTL => {
                return Err(error);
            }
            Err(_) => sleep(Duration::from_millis(100)).await,
        }
    }
    Ok(())
}

/// Writes again and again, and returns the longest time without an acknowledgement.
async fn longest_pause(client: &Client, until: Instant) -> Duration {
    let mut acknowledged = Instant::now();
    let mut longest = Duration::ZERO;

    while Instant::now() < until {
        let put = Put { key: KEY.into(), ..Put::default() };
        let is_written = client.put_with(put, within(Duration::from_secs(2))).await.is_ok();

        // A failed write counts too, because the pause may last until the end.
        longest = longest.max(acknowledged.elapsed());
        if is_written {
            acknowledged = Instant::now();
        }
        sleep(Duration::from_millis(50)).await;
    }
    longest
}
