//! Paces requests that are on their way to a distant member at the same time.

use std::time::Duration;

/// A member is distant from this round trip on. Busy processors alone can cause a shorter one.
pub const DISTANT: Duration = Duration::from_millis(5);

/// How long after the last request the next one may leave. `None` if it must wait for an answer, because `depth`
/// requests are in flight.
///
/// Half of the requests may leave at once. The others are spread over the round trip, or else a burst would use up the
/// depth, and the next request would wait for a whole round trip.
pub fn pause(in_flight: usize, depth: usize, round_trip: Duration) -> Option<Duration> {
    match in_flight {
        _ if in_flight >= depth => None,
        _ if in_flight * 2 <= depth => Some(Duration::ZERO),
        _ => Some(round_trip * 2 / depth as u32),
    }
}
