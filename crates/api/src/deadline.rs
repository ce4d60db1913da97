//! Parses the `grpc-timeout` of a call, and caps it at the configured maximum.
//!
//! gRPC libraries enforce `grpc-timeout` in the client. When it expires, they drop the call and report a bare
//! error, which does not say whether a write may have been applied. The node therefore gets slightly less
//! time, so that its own answer arrives first (see [`margin`]). That answer can still be late if the timeout
//! is very short or a machine stalls. The client then treats the outcome of a write as unknown.
//!
//! etcd's clients are an exception. An error is not sent to them during the margin, because clientv3 takes a timeout
//! that precedes its own as a reason to send the request again.

use std::time::Duration;

use quorate_types::Error;

/// The metadata key of the timeout.
pub const METADATA: &str = "grpc-timeout";

/// The maximum number of digits that gRPC allows in a timeout.
pub const DIGITS_MAX: usize = 8;

/// Parses a `grpc-timeout`: 1 to 8 digits and one of the units `H M S m u n`.
///
/// # Errors
/// `Invalid` for any other value.
pub fn parse(text: &str) -> Result<Duration, Error> {
    try_parse(text).ok_or_else(|| {
        Error::Invalid(format!(
            "{METADATA} is {text:?}: it must be 1 to {DIGITS_MAX} digits and a unit (H, M, S, m, u or n)"
        ))
    })
}

fn try_parse(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let valid = (1..=DIGITS_MAX).contains(&digits.len()) && digits.bytes().all(|byte| byte.is_ascii_digit());
    let count: u64 = valid.then(|| digits.parse().ok())??;
    match unit {
        "H" => Some(Duration::from_secs(count * 3600)),
        "M" => Some(Duration::from_secs(count * 60)),
        "S" => Some(Duration::from_secs(count)),
        "m" => Some(Duration::from_millis(count)),
        "u" => Some(Duration::from_micros(count)),
        "n" => Some(Duration::from_nanos(count)),
        _ => None,
    }
}

/// Returns how much of the client's timeout the node may use, so that the node answers before tonic aborts
/// the call.
pub fn budget(timeout: Duration, timeout_max: Duration) -> Duration {
    (timeout - margin(timeout)).min(timeout_max)
}

/// Returns the time reserved for sending the response and for scheduling delays: a tenth of the
/// timeout, at most 50 ms.
pub fn margin(timeout: Duration) -> Duration {
    (timeout / 10).min(Duration::from_millis(50))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_unit_of_the_protocol_is_parsed() {
        let table = [
            ("2H", Duration::from_secs(7200)),
            ("3M", Duration::from_secs(180)),
            ("4S", Duration::from_secs(4)),
            ("250m", Duration::from_millis(250)),
            ("7u", Duration::from_micros(7)),
            ("9n", Duration::from_nanos(9)),
            ("0S", Duration::ZERO),
            ("00000001m", Duration::from_millis(1)),
            ("99999999H", Duration::from_secs(99_999_999 * 3600)),
        ];
        for (text, timeout) in table {
            assert_eq!(parse(text), Ok(timeout), "{text}");
        }
    }

    #[test]
    fn an_invalid_timeout_is_refused_and_quoted_in_the_error() {
        for text in ["", "S", "5", "5s", "-5S", "+5S", "5 S", "1.5S", "123456789m", "5Sm", "5é", "é", "٣S"]
        {
            let error = parse(text).expect_err(text);
            assert!(matches!(&error, Error::Invalid(why) if why.contains(&format!("{text:?}"))), "{error}");
        }
    }

    #[test]
    fn the_node_gets_less_time_than_the_client_waits() {
        let ms = Duration::from_millis;
        let cap = ms(60_000);
        assert_eq!(budget(ms(1000), cap), ms(950));
        assert_eq!(budget(ms(20), cap), ms(18));
        assert_eq!(budget(Duration::ZERO, cap), Duration::ZERO);
        assert_eq!(budget(Duration::from_secs(3600), cap), cap);
    }
}
