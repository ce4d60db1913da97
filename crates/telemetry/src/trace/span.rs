//! A span: one step of a request.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use quorate_common::env::random;

use super::{Queue, TraceContext};

/// A step of a request, which ends when this value is dropped. If the request is not traced, the span is
/// empty, and its methods do nothing.
#[derive(Debug, Default)]
pub struct Span(Option<Box<(Arc<Queue>, Record)>>);

/// What is known about a span.
#[derive(Debug)]
pub struct Record {
    pub name: &'static str,
    pub kind: Kind,
    pub context: TraceContext,
    pub parent: Option<TraceContext>,
    pub began: SystemTime,
    pub ended: SystemTime,
    pub attributes: Vec<(&'static str, Attribute)>,
    /// The name of the error, if the step has failed.
    pub failure: Option<&'static str>,
}

/// The role of a span in a call between processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Internal,
    Server,
    Client,
}

/// The value of an attribute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Attribute {
    Text(String),
    Number(u64),
}

impl From<&str> for Attribute {
    fn from(text: &str) -> Attribute {
        Attribute::Text(text.to_owned())
    }
}

impl From<u64> for Attribute {
    fn from(number: u64) -> Attribute {
        Attribute::Number(number)
    }
}

impl Span {
    /// Begins a span. Without a parent, it is the root of a new trace.
    pub(super) fn begin(queue: Arc<Queue>, name: &'static str, parent: Option<TraceContext>) -> Span {
        // An id must not be zero.
        let id = || random().max(1);
        let trace_id = parent.map_or_else(|| u128::from(id()) << 64 | u128::from(id()), |its| its.trace_id);
        let context = TraceContext { trace_id, span_id: id(), is_remote: false };
        let (began, kind, attributes) = (SystemTime::now(), Kind::Internal, Vec::new());
        let record = Record { name, kind, context, parent, began, ended: began, attributes, failure: None };
        Span(Some(Box::new((queue, record))))
    }

    /// Returns the context for the children of this span, or `None` if it is empty.
    pub fn context(&self) -> Option<TraceContext> {
        self.0.as_ref().map(|open| open.1.context)
    }

    /// Sets the kind, which is [`Kind::Internal`] at first.
    pub fn set_kind(&mut self, kind: Kind) {
        self.update(|record| record.kind = kind);
    }

    /// Adds an attribute.
    pub fn set(&mut self, name: &'static str, value: impl Into<Attribute>) {
        self.update(|record| record.attributes.push((name, value.into())));
    }

    /// Marks the step as failed.
    pub fn fail(&mut self, reason: &'static str) {
        self.update(|record| record.failure = Some(reason));
    }

    /// Moves the beginning back, for a step that is recorded only once it is over.
    pub fn backdate(&mut self, took: Duration) {
        self.update(|record| record.began = record.began.checked_sub(took).unwrap_or(record.began));
    }

    fn update(&mut self, change: impl FnOnce(&mut Record)) {
        if let Some(open) = &mut self.0 {
            change(&mut open.1);
        }
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        if let Some(open) = self.0.take() {
            let (queue, record) = *open;
            queue.push(record);
        }
    }
}
