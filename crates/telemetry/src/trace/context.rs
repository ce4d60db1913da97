//! The position in a trace, and its form in the header `traceparent` (W3C Trace Context, section 3.2).

use std::fmt;

use futures::future::Either;

/// The name of the header.
pub const TRACEPARENT: &str = "traceparent";

/// The flag by which a caller says that it records the trace.
const SAMPLED: u128 = 1;

tokio::task_local! {
    static CURRENT: TraceContext;
}

/// Identifies a span of a trace that is being recorded. It is displayed as the value of `traceparent`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceContext {
    pub trace_id: u128,
    pub span_id: u64,
    /// Whether the span belongs to another process.
    pub is_remote: bool,
}

impl TraceContext {
    /// Parses the value of `traceparent`. Returns `None` if the caller does not record the trace, or if the
    /// value is malformed. The standard does not allow a request to fail because of this header.
    pub fn parse(text: &str) -> Option<TraceContext> {
        let mut fields = text.split('-');
        let mut hex = |digits: usize| {
            let is_hex = |field: &&str| field.len() == digits && field.bytes().all(|c| c.is_ascii_hexdigit());
            u128::from_str_radix(fields.next().filter(is_hex)?, 16).ok()
        };
        let (version, trace_id, span_id, flags) = (hex(2)?, hex(32)?, hex(16)? as u64, hex(2)?);
        // Later versions may have more fields.
        let is_well_formed = version != 0xff && (version > 0 || fields.next().is_none());
        let is_recorded = trace_id != 0 && span_id != 0 && flags & SAMPLED != 0;
        (is_well_formed && is_recorded).then_some(TraceContext { trace_id, span_id, is_remote: true })
    }
}

impl fmt::Display for TraceContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "00-{:032x}-{:016x}-{SAMPLED:02x}", self.trace_id, self.span_id)
    }
}

/// Returns the span [`within`] which the calling task runs.
pub fn current() -> Option<TraceContext> {
    CURRENT.try_with(|context| *context).ok()
}

/// Runs `work` with `span` as the [`current`] span, if there is one.
pub fn within<F: Future>(span: Option<TraceContext>, work: F) -> impl Future<Output = F::Output> {
    match span {
        Some(span) => Either::Left(CURRENT.scope(span, work)),
        None => Either::Right(work),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDS: &str = "000102030405060708090a0b0c0d0e0f-00000000000000ff";

    #[test]
    fn a_sampled_traceparent_is_read_and_written_back() {
        for text in [format!("00-{IDS}-01"), format!("00-{IDS}-03"), format!("01-{IDS}-01-more")] {
            assert_eq!(TraceContext::parse(&text).expect(&text).to_string(), format!("00-{IDS}-01"));
        }
    }

    #[test]
    fn any_other_traceparent_is_ignored() {
        let ignored = [
            String::new(),
            format!("00-{IDS}-00"),
            format!("00-{IDS}"),
            format!("00-{IDS}-+1"),
            format!("00-{IDS}-01-more"),
            format!("ff-{IDS}-01"),
            format!("00-{:032x}-{:016x}-01", 0, 1),
            format!("00-{:032x}-{:016x}-01", 1, 0),
        ];
        for text in ignored {
            assert_eq!(TraceContext::parse(&text), None, "{text}");
        }
    }
}
