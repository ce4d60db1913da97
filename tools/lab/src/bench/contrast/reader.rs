//! Measures one kind of read at one member.

use std::{collections::BTreeSet, time::Duration};

use quorate_client::Client;
use quorate_types::{Level, Route};

use super::{pause, roles::Task, writer::Writer};
use crate::bench::{
    connection::ErrorKind,
    pace::{Pace, Window},
    recorder::{Errors, Latencies, Recorder},
};

/// What one reader has seen.
pub(super) struct Measured {
    pub task: Task,
    pub latencies: Latencies,
    pub errors: Errors,
    /// The mechanisms that the evidence has named.
    pub mechanisms: BTreeSet<&'static str>,
    /// The number of stale answers.
    pub stale: u64,
    /// How long the stalest answer had been out of date.
    pub stale_max: Option<Duration>,
}

/// Reads the writer's key until the end of the window.
pub(super) async fn run(task: Task, client: &Client, writer: &Writer, window: Window) -> Measured {
    let pace = Pace::new(window, None);
    let recorder = Recorder::new(window, 1);
    let mut mechanisms = BTreeSet::new();
    let mut stale = 0;
    let mut stale_max = None;

    while let Some(began) = pace.next_start().await {
        let level = match task.level {
            Level::Session { .. } => Level::Session { min_revision: writer.acknowledged.lock().newest() },
            level => level,
        };
        let answer = client.get(writer.key()).at(level).route(Route::Member(task.member)).await;
        let answer = answer.map_err(ErrorKind::from);
        recorder.record(0, began, answer.as_ref().map(drop).map_err(|error| *error));

        match answer {
            Ok(answer) => {
                // Without the key, the member's revision shows whether it lags, or the key was deleted.
                let revision = answer.kv.map_or(answer.header.revision, |kv| kv.mod_revision);
                let staleness = writer.acknowledged.lock().staleness(revision, began);
                stale += u64::from(staleness.is_some());
                stale_max = stale_max.max(staleness);
                mechanisms.insert(answer.evidence.mechanism.name());
            }
            Err(error) => tokio::time::sleep(error.pause()).await,
        }
        pause().await;
    }

    let (latencies, errors) = recorder.total();
    Measured { task, latencies, errors, mechanisms, stale, stale_max }
}
