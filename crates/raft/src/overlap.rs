//! Paces requests that are on their way to a distant member at the same time.

use std::time::Duration;

/// A member counts as distant if its round trip is at least this long. Shorter round trips can be caused by busy
/// processors alone.
pub const DISTANT: Duration = Duration::from_millis(5);

/// Returns how long to wait after the previous request before sending the next one. `depth` is the maximum number of
/// requests in flight. Returns `None` if it is reached, so that the next request must wait for an answer.
///
/// The first half of the `depth` requests are sent without a pause. The rest are spread over one round trip.
/// Otherwise a burst would reach the maximum at once, and the next request would wait for a whole round trip.
pub fn pause(in_flight: usize, depth: usize, round_trip: Duration) -> Option<Duration> {
    match in_flight {
        _ if in_flight >= depth => None,
        _ if in_flight * 2 <= depth => Some(Duration::ZERO),
        _ => Some(round_trip * 2 / depth as u32),
    }
}
