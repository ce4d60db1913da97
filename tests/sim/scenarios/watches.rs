//! A scenario with a watch that is not read for a while, and the watcher that other scenarios use.

use std::{sync::Arc, time::Duration};

use futures::StreamExt;
use quorate_client::{
    Client,
    api::{KvApi, WatchApi, WatchStream},
};
use quorate_types::{CallOptions, Error, KeyRange, Op, Put, Revision, Txn, Watch, WatchUpdate};
use tokio::{sync::watch, task::JoinHandle};

use super::{Scenario, Stage};
use crate::{
    workload::Watched,
    world::{ms, now},
};

/// How long a watch may take to deliver the last events.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);

/// Number and size of the values that one large transaction writes. Together they exceed the 1 MiB at which a
/// watch splits its messages.
const LARGE_VALUES: usize = 12;
const LARGE_BYTES: usize = 100 << 10;

pub fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("a_reader_that_does_not_read", 3, |s| Box::pin(unread(s)))]
}

/// Watches all keys that the scripts write, with `prev_kv` set.
pub struct Watcher {
    /// The last revision to wait for, or 0 if it is not known yet.
    until: watch::Sender<Revision>,
    /// Whether the stream is being read.
    reads: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl Watcher {
    /// Starts a watch through a client or a member's own node.
    pub async fn begin(stage: &Arc<Stage>, store: &impl WatchApi) -> Watcher {
        let watch = Watch {
            prev_kv: true,
            progress_interval: Some(ms(500)),
            start_revision: 1,
            ..Watch::new(KeyRange::prefix("k"))
        };
        let ((until, wanted), (reads, reading)) = (watch::channel(0), watch::channel(true));
        let (stage, updates) = (stage.clone(), store.watch_with(watch.clone()).await);
        let task = tokio::spawn(async move {
            let name = "watch of the scripts' keys".to_owned();
            let mut watched = Watched { name, watch, from: 1, events: Vec::new(), until: 0 };
            if let Err(why) = receive(updates, &mut watched, wanted, reading).await {
                let until = watched.until;
                stage
                    .world()
                    .trace
                    .violation(format!("liveness: a watch is stuck at revision {until}: {why}"));
            }
            stage.clients.history().watched.push(watched);
        });
        Watcher { until, reads, task }
    }

    /// Resumes or pauses reading.
    pub fn read(&self, reads: bool) {
        self.reads.send_replace(reads);
    }

    /// Waits until the watch has delivered everything that was written, then stops the watch.
    pub async fn wait_caught_up(self, stage: &Stage, client: &Client) {
        let mark = stage.put_at(client, "k").await;
        self.until.send_replace(mark);
        let _ = self.task.await;
    }
}

async fn receive(
    updates: Result<WatchStream, Error>,
    watched: &mut Watched,
    until: watch::Receiver<Revision>,
    mut reading: watch::Receiver<bool>,
) -> Result<(), String> {
    let mut updates = updates.map_err(|error| error.to_string())?;
    let mut deadline = None;
    while *until.borrow() == 0 || watched.until < *until.borrow() {
        if *until.borrow() > 0 && now() > *deadline.get_or_insert(now() + CATCH_UP_TIMEOUT) {
            return Err("it never caught up".to_owned());
        }
        let _ = reading.wait_for(|reads| *reads).await;
        let Ok(update) = tokio::time::timeout(ms(200), updates.next()).await else { continue };
        match update.ok_or("its stream ended")?.map_err(|error| error.to_string())? {
            WatchUpdate::Created(_) => {}
            WatchUpdate::Progress(header) => watched.until = watched.until.max(header.revision),
            WatchUpdate::Events { header, events } => {
                watched.until = watched.until.max(header.revision);
                watched.events.push((header.revision, events));
            }
        }
    }
    Ok(())
}

/// While the client is not reading, large revisions are split into several messages and overflow
/// the watch's buffer.
async fn unread(stage: Arc<Stage>) {
    stage.leader(None).await;
    let client = stage.client_for(&[1, 2, 3], Duration::from_secs(5));
    stage.put_until_acked(&client, "k").await;
    let watcher = Watcher::begin(&stage, &client).await;
    for round in 0..4 {
        watcher.read(round == 0);
        let put = |at: usize| {
            let (key, value) = (format!("k{at}"), vec![b'a' + round; LARGE_BYTES]);
            Op::Put(Put { key: key.into(), value: value.into(), ..Put::default() })
        };
        let txn = Txn { then_ops: (0..LARGE_VALUES).map(put).collect(), ..Txn::default() };
        let written = client.txn_with(txn, CallOptions::default()).await;
        stage
            .world()
            .trace
            .event("script", format!("writes a large revision: {:?}", written.map(|w| w.header.revision)));
        tokio::time::sleep(ms(500)).await;
    }
    watcher.read(true);
    watcher.wait_caught_up(&stage, &client).await;
}
