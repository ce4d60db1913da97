//! Pauses and kills the user's clients, one at a time.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use quorate_check::history::{Fault, FaultKind};
use rand::{RngExt, SeedableRng, rngs::SmallRng, seq::IndexedRandom};
use rustix::process::Signal;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::{Fleet, instance::Control};
use crate::torture::{nemesis::outlasting, recorder::Recorder};

/// The time before each fault.
const GAP: Duration = Duration::from_millis(1500);

/// How long a holder stays paused after its rival got the lock. Its driver sends it a request meanwhile.
const WAKING_TIME: Duration = Duration::from_millis(100);

/// Returns how long a paused holder waits for its rival. Some stores free a lock only after twice its `ttl`.
pub fn longest_pause(ttl: Duration) -> Duration {
    outlasting(ttl * 3)
}

/// A fault of a client, as chosen with `--nemesis`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientFault {
    /// SIGSTOP for longer than a lock lives.
    Pause,
    /// SIGKILL. The client's driver then starts it again.
    Kill,
}

impl ClientFault {
    pub const ALL: [ClientFault; 2] = [ClientFault::Pause, ClientFault::Kill];

    /// The name on the command line and in the summary.
    pub fn name(self) -> &'static str {
        match self {
            ClientFault::Pause => "client-pause",
            ClientFault::Kill => "client-kill",
        }
    }
}

impl Fleet {
    /// Injects the chosen faults in turn, until `heal` is cancelled.
    pub async fn inject_faults(self: Arc<Fleet>, recorder: Arc<Recorder>, heal: CancellationToken) {
        let mut rng = SmallRng::seed_from_u64(self.workload.seed);
        for fault in self.program.faults.iter().cycle() {
            if heal.run_until_cancelled(sleep(GAP)).await.is_none() {
                return;
            }

            let prefers_holder = *fault == ClientFault::Pause || rng.random();
            let Some(client) = self.choose(prefers_holder, &mut rng) else { continue };

            let from = recorder.now();
            let (kind, verb, landed) = match fault {
                ClientFault::Pause => (FaultKind::Pause, "paused", self.pause(&client, &heal).await),
                ClientFault::Kill => (FaultKind::Kill, "killed", client.kill()),
            };

            let what = format!("client {} {verb}", client.number);
            let to = Some(recorder.now());
            let record = Fault { kind, what, nodes: Vec::new(), from, to, landed, breaks: None };
            recorder.fault(fault.name(), record);
        }
    }

    fn choose(&self, prefers_holder: bool, rng: &mut SmallRng) -> Option<Arc<Control>> {
        let mut clients: Vec<_> = self.running.lock().values().filter_map(Weak::upgrade).collect();
        clients.retain(|client| client.process.is_alive() && client.state.lock().paused_until.is_none());
        // A fault would hide that a client hangs.
        clients.retain(|client| client.state.lock().due.is_none_or(|due| Instant::now() < due));
        let holders: Vec<_> =
            clients.iter().filter(|client| prefers_holder && client.state.lock().lock.is_some()).collect();
        holders.choose(rng).copied().or_else(|| clients.choose(rng)).cloned()
    }

    /// Pauses a client for longer than a lock lives, and a holder until its rival has the lock. Returns whether the process
    /// was seen to be stopped.
    async fn pause(&self, client: &Control, heal: &CancellationToken) -> bool {
        let latest = Instant::now() + longest_pause(self.ttl());
        client.interrupt(Signal::STOP, Some(latest + WAKING_TIME));

        let has_lock = || {
            let held = client.state.lock().lock.clone();
            held.is_some_and(|(lock, token)| self.tokens.lock().get(&lock) == Some(&token))
        };
        let lasting = async {
            sleep(outlasting(self.ttl())).await;
            while has_lock() && Instant::now() < latest {
                sleep(WAKING_TIME).await;
            }
        };
        heal.run_until_cancelled(lasting).await;

        client.state.lock().paused_until = Some(Instant::now() + WAKING_TIME);
        sleep(WAKING_TIME).await;

        let landed =
            quorate_platform::Process::find(client.process.pid()).is_some_and(|found| found.is_stopped);
        client.interrupt(Signal::CONT, None);
        landed
    }
}

impl Control {
    pub(super) fn interrupt(&self, signal: Signal, paused_until: Option<Instant>) {
        let mut state = self.state.lock();
        state.paused_until = paused_until;
        state.interruptions += 1;
        self.group.signal(signal);
    }

    /// Returns whether the process was alive. If it was not, it has crashed, and its driver reports that.
    fn kill(&self) -> bool {
        let was_alive = self.process.is_alive();
        self.state.lock().is_killed |= was_alive;
        self.group.signal(Signal::KILL);
        was_alive
    }
}
