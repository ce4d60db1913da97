//! Queues log lines for a Python thread, which passes them to `logging`.

use std::{
    fmt::{Debug, Write},
    iter::successors,
    process,
    sync::OnceLock,
};

use pyo3::prelude::*;
use quorate::{Error, telemetry::logs::parse_filter};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tracing::{
    Event, Level, Metadata, Subscriber, callsite, field::Field, span, subscriber::set_global_default,
};
use tracing_subscriber::filter::Targets;

use crate::{error::invalid, feed::Feed};

/// Further lines are dropped while Python is busy.
const QUEUED_MAX: usize = 4096;

/// Python's number for the level, and the text. `None` ends the feed.
type Line = Option<(u64, String)>;

/// The queues of this process and its ancestors. They form a list, because a fork could leave a mutex locked.
static FIRST: OnceLock<Box<Queue>> = OnceLock::new();

static CHOSEN_FILTER: OnceLock<Targets> = OnceLock::new();

struct Queue {
    pid: u32,
    lines: mpsc::Sender<Result<Line, Error>>,
    next: OnceLock<Box<Queue>>,
}

fn last_queue() -> Option<&'static Queue> {
    successors(FIRST.get(), |queue| queue.next.get()).last().map(Box::as_ref)
}

fn send(line: Line) {
    if let Some(queue) = last_queue().filter(|queue| queue.pid == process::id()) {
        let _ = queue.lines.try_send(Ok(line));
    }
}

/// Returns this process's log, but only to the first caller.
#[pyfunction]
pub fn open_log() -> PyResult<Option<Feed>> {
    let slot = match last_queue() {
        Some(queue) if queue.pid == process::id() => return Ok(None),
        Some(parent) => &parent.next,
        None => {
            set_global_default(Forward(parse_filter("info").map_err(invalid)?)).map_err(invalid)?;
            &FIRST
        }
    };
    let (lines, received) = mpsc::channel(QUEUED_MAX);
    slot.get_or_init(|| Box::new(Queue { pid: process::id(), lines, next: OnceLock::new() }));
    Ok(Some(Feed::new(received, CancellationToken::new(), None)))
}

/// Ends the feed after the lines that are queued.
#[pyfunction]
pub fn close_log() {
    send(None);
}

#[pyfunction]
pub fn filter_log(filter: &str) -> PyResult<()> {
    CHOSEN_FILTER
        .set(parse_filter(filter).map_err(invalid)?)
        .map_err(|_| invalid("logging is already set up"))?;
    callsite::rebuild_interest_cache();
    Ok(())
}

/// The subscriber that forwards events to Python's `logging`, with its default filter. It ignores spans, so it needs no
/// lock.
struct Forward(Targets);

impl Subscriber for Forward {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event()
            && CHOSEN_FILTER.get().unwrap_or(&self.0).would_enable(metadata.target(), metadata.level())
    }

    fn event(&self, event: &Event<'_>) {
        let (mut message, mut fields) = (String::new(), String::new());
        event.record(&mut |field: &Field, value: &dyn Debug| {
            let _ = match field.name() {
                "message" => write!(message, "{value:?}"),
                name => write!(fields, " {name}={value:?}"),
            };
        });
        let level = match *event.metadata().level() {
            Level::ERROR => 40,
            Level::WARN => 30,
            Level::INFO => 20,
            _ => 10,
        };
        send(Some((level, (message + &fields).replace(char::is_control, " "))));
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}
