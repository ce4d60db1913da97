//! `--fault` with `--serve`: the user's commands run on the host of one server after another.

use std::{fs::File, io, process::Stdio, time::Duration};

use parking_lot::Mutex;
use quorate_types::NodeId;
use tokio::{
    process::{Child, Command},
    time::sleep,
};

use super::Turns;
use crate::torture::deployment::{
    effect::Observer,
    faults::{Course, Landings, UserFault, finish_start, success},
};

/// The pauses before the attempts to end a fault, as on the user's own cluster.
const END_PAUSES_S: [u64; 3] = [0, 1, 2];

/// The requests of this period before the fault are compared with those during it.
const QUIET_TIME: Duration = Duration::from_secs(1);

impl Turns {
    /// Starts, ends and records the `--fault` with this index. If a command fails, the run is void, and its faults end.
    pub(super) async fn run_commands(&self, index: usize, id: NodeId, landings: &Mutex<Landings>) {
        let (injector, fault) = (&self.injector, &self.commands.faults[index]);
        match injector.allowing_exit(id, Box::pin(self.observe(fault, id))).await {
            Ok(landed) => landings.lock().add(index, landed, &injector.heal),
            Err(why) => {
                self.commands.report_failure(&why, &injector.recorder);
                injector.heal.cancel();
            }
        }
    }

    /// Returns whether the fault had a visible effect.
    async fn observe(&self, fault: &UserFault, id: NodeId) -> io::Result<bool> {
        let (recorder, heal) = (&self.injector.recorder, &self.injector.heal);
        let log = self.commands.open_log(fault, recorder)?;
        let observer = Observer::new(None, recorder, fault.kind, QUIET_TIME).await;

        let lasting = async {
            let from = recorder.now();
            let started = async { finish_start(self.spawn(&fault.start, id, &log).await?, heal).await }.await;
            if started.is_ok() {
                self.injector.wait(self.commands.time).await;
            }

            let ended = self.end(&fault.end, id, &log).await;
            Course { from, started, ended, to: recorder.now() }
        };
        let (course, effect) = observer.during(Box::pin(lasting)).await;

        self.injector.start(&[id]).await;
        fault.record(course, effect, vec![id], recorder)
    }

    async fn end(&self, line: &str, id: NodeId, log: &File) -> Result<(), String> {
        let mut ended = Ok(());
        for pause in END_PAUSES_S {
            sleep(Duration::from_secs(pause)).await;
            ended = async { success(&mut self.spawn(line, id, log).await?).await }.await;
            if ended.is_ok() {
                break;
            }
        }
        ended
    }

    /// Runs a command beside a server. A host ends with its server, so one that has exited is started first.
    async fn spawn(&self, line: &str, id: NodeId, log: &File) -> Result<Child, String> {
        if !self.injector.cluster.lock().await.is_alive(id) {
            self.injector.start(&[id]).await;
        }

        let cluster = self.injector.cluster.lock().await;
        let spawn = || {
            let mut command = Command::from(cluster.beside_server(id, line)?);
            command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log.try_clone()?);
            command.env("TORTURE_LEADER", "0").process_group(0).kill_on_drop(true).spawn()
        };
        spawn().map_err(|error| error.to_string())
    }
}
