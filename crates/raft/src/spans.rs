//! The spans of a traced write on each member that stores and applies its entry.

use quorate_telemetry::trace::{Span, Tracer};

use super::types::{Entry, EntryPayload};

/// Begins a span for a step that `entry` goes through, if its write is traced.
pub fn entry_span(tracer: &Tracer, name: &'static str, entry: &Entry) -> Option<Span> {
    let EntryPayload::Normal(proposal) = &entry.payload else { return None };
    let mut span = tracer.span(name, Some(proposal.trace()?));
    span.set("quorate.log_index", entry.log_id.index());
    Some(span)
}
