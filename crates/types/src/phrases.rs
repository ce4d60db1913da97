//! The phrases by which one process recognizes an error of another (docs/adr/0030-released-types.md).
//!
//! Released programs send and expect them, so they cannot be reworded. Each has one constructor and one predicate. Add
//! none: a new kind of error gets a `subject` or a field.

use crate::Error;

/// What a port with TLS answers to a caller without it.
pub const NEEDS_TLS: &str = "this port accepts only TLS";

/// The `waiting_for` of a [`late_arrival`].
pub const REQUEST_TO_ARRIVE: &str = "the request to arrive";

/// The `waiting_for` of a wait for a lock whose time is up.
pub const THE_LOCK: &str = "the lock";

const UNKNOWN_METADATA: &str = "unknown metadata ";

/// Whether a connection was refused with [`NEEDS_TLS`].
pub fn needs_tls(error: &Error) -> bool {
    matches!(error, Error::Connection { why, .. } if why.contains(NEEDS_TLS))
}

/// Returns the error for a request that had no time left as it reached a member.
pub fn late_arrival() -> Error {
    Error::deadline(REQUEST_TO_ARRIVE)
}

/// Whether the error is a [`late_arrival`].
pub fn is_late_arrival(error: &Error) -> bool {
    matches!(error, Error::Deadline { waiting_for, .. } if waiting_for == REQUEST_TO_ARRIVE)
}

/// Returns a client port's error for metadata that has no meaning there, such as that of a call between members.
pub fn unknown_metadata(name: &str, remedy: &str) -> Error {
    Error::Invalid(format!("{UNKNOWN_METADATA}{name}: {remedy}"))
}

/// Whether the error comes from [`unknown_metadata`].
pub fn is_unknown_metadata(error: &Error) -> bool {
    matches!(error, Error::Invalid(why) if why.starts_with(UNKNOWN_METADATA))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_errors_of_released_members_are_recognized() {
        let why = "the server refused the connection: this port accepts only TLS".into();
        let released = [
            Error::Connection { endpoint: "a:1".into(), why, maybe_committed: false },
            Error::deadline("the request to arrive"),
            Error::Invalid("unknown metadata quorate-from: remove it".into()),
        ];
        assert_eq!(released.each_ref().map(needs_tls), [true, false, false]);
        assert_eq!(released.each_ref().map(is_late_arrival), [false, true, false]);
        assert_eq!(released.each_ref().map(is_unknown_metadata), [false, false, true]);
        assert_eq!(released[1..], [late_arrival(), unknown_metadata("quorate-from", "remove it")]);
    }
}
