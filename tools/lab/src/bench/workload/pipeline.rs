//! Runs single-key operations over one `Kv.Pipeline` stream per connection. To save CPU time, a single task
//! drives all operations on a stream. The task has a fixed number of *slots*. Each slot runs one operation at
//! a time, like a client in the other workloads.

use std::{sync::Arc, time::Instant};

use futures::FutureExt;
use quorate_client::pb::v1::{PipelineAnswer, pipeline_call::Request};
use tokio::time::{sleep, sleep_until};

use super::{Shared, random};
use crate::bench::{
    connection::{ErrorKind, PipelineConnector, PipelineStream, outcome},
    keys::Random,
    options::Workload,
};

/// Runs up to `slots` concurrent operations on one stream, and reopens it when it fails.
pub(super) async fn run(shared: Arc<Shared>, connector: PipelineConnector, number: usize, slots: usize) {
    let mut slots = Slots {
        started: vec![None; slots],
        free: (0..slots as u64).collect(),
        paused: Vec::new(),
        resume_at: Instant::now(),
        is_over: false,
        random: random(number),
        shared,
        connector,
        number,
    };
    while !slots.is_over {
        let failure = match slots.connector.open().await {
            Ok(stream) => slots.run(stream).await.err(),
            Err(error) => {
                // Without a stream, the operations that are due fail immediately.
                slots.start_due();
                Some(error)
            }
        };
        if let Some(error) = failure {
            slots.fail_all(error);
            sleep(error.pause()).await;
            slots.free.append(&mut slots.paused);
        }
    }
}

/// The operations in flight on a stream. A slot's number doubles as its call id.
struct Slots {
    shared: Arc<Shared>,
    connector: PipelineConnector,
    /// The index of this stream among the run's streams.
    number: usize,
    random: Random,
    /// The start time of each slot's operation. `None` for free and paused slots.
    started: Vec<Option<Instant>>,
    free: Vec<u64>,
    /// Slots whose last operation failed. They become free at `resume_at`.
    paused: Vec<u64>,
    resume_at: Instant,
    /// Whether the run is over. No new operations start after that.
    is_over: bool,
}

enum Event {
    /// An operation became due at this time. `None` at the end of the run.
    Due(Option<Instant>),
    Answers(Result<Vec<PipelineAnswer>, ErrorKind>),
    PauseOver,
}

impl Slots {
    /// Runs operations until the stream fails, or until the run is over and none are in flight.
    async fn run(&mut self, mut stream: PipelineStream) -> Result<(), ErrorKind> {
        while !self.is_over || self.is_busy() {
            let (has_free, has_paused) = (!self.free.is_empty(), !self.paused.is_empty());
            let event = tokio::select! {
                biased;
                () = async { sleep_until(self.resume_at.into()).await }, if has_paused => Event::PauseOver,
                start = self.shared.pace.next_start(), if has_free && !self.is_over => Event::Due(start),
                answers = stream.next(), if self.is_busy() => Event::Answers(answers),
            };
            match event {
                Event::Due(Some(start)) => {
                    let mut requests: Vec<_> = self.start(start).into_iter().collect();
                    requests.extend(self.start_due());
                    stream.send(requests).await?;
                }
                Event::Due(None) => self.is_over = true,
                Event::Answers(answers) => {
                    answers?.into_iter().for_each(|answer| self.end(answer.id, outcome(answer.answer)));
                }
                Event::PauseOver => self.free.append(&mut self.paused),
            }
        }
        Ok(())
    }

    /// Starts all operations that are due, as long as there are free slots.
    fn start_due(&mut self) -> Vec<(u64, Request)> {
        let mut requests = Vec::with_capacity(self.free.len());
        while !self.free.is_empty() && !self.is_over {
            match self.shared.pace.next_start().now_or_never() {
                Some(Some(start)) => requests.extend(self.start(start)),
                Some(None) => self.is_over = true,
                None => break,
            }
        }
        requests
    }

    /// Starts an operation in a free slot. Returns the call's id and request.
    fn start(&mut self, start: Instant) -> Option<(u64, Request)> {
        let slot = self.free.pop()?;
        self.started[slot as usize] = Some(start);
        let (keys, random) = (&self.shared.keys, &mut self.random);
        let key = keys.draw_key(random);
        let request = match self.shared.options.workload {
            _ if self.shared.is_get(random) => self.connector.get(key),
            Workload::Txn => self.connector.put_existing(key, keys.draw_value(random)),
            _ => self.connector.put(key, keys.draw_value(random)),
        };
        Some((slot, request))
    }

    /// Records the result of a slot's operation, and frees or pauses the slot.
    fn end(&mut self, slot: u64, result: Result<(), ErrorKind>) {
        let Some(start) = self.started.get_mut(slot as usize).and_then(Option::take) else { return };
        match result {
            Ok(()) => self.free.push(slot),
            Err(error) => {
                self.paused.push(slot);
                self.resume_at = Instant::now() + error.pause();
            }
        }
        self.shared.recorder.record(self.number, start, result);
    }

    /// Records a failure for all operations in flight.
    fn fail_all(&mut self, error: ErrorKind) {
        (0..self.started.len() as u64).for_each(|slot| self.end(slot, Err(error)));
    }

    fn is_busy(&self) -> bool {
        self.free.len() + self.paused.len() < self.started.len()
    }
}
