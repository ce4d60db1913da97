//! Conversions between the protobuf types of [`crate::pb::v1`] and [`quorate_types`]. Client and
//! server share them.
//!
//! Conversions to protobuf cannot fail. Conversions from protobuf fail if a field is missing or unknown. The
//! error is [`Error::Invalid`] for a request; [`answer`] describes the errors for answers. Sizes and ranges
//! are validated later, by the store. Only the depth of nested transactions is limited here, because the
//! conversion is recursive.
//!
//! Durations are sent in whole milliseconds or microseconds. A limit that the client requests, such as a
//! maximum age, is rounded down. A bound that a member reports, such as the staleness of a read, is rounded
//! up. Rounding therefore never overstates a guarantee.

pub mod answer;
mod auth;
pub mod error;
mod kv;
pub mod lease;
pub mod lock;
mod member;
mod read;
mod txn;
mod watch;
mod write_options;

use std::time::Duration;

use quorate_types::Error;

pub use self::answer::RequestKind;
pub use self::auth::auth_change;
pub use self::error::{code, from_status, root_cause, to_status};
pub use self::member::member_change;
pub use self::read::{consistency, evidence};
pub use self::txn::txn;
pub use self::write_options::{with_write_options, write_options};

/// Unwraps a required field.
///
/// # Errors
/// `Invalid` naming the field if it is missing.
pub fn required<T>(field: &str, value: Option<T>) -> Result<T, Error> {
    value.ok_or_else(|| Error::Invalid(format!("{field} is missing")))
}

/// Converts the numeric value of an enum field.
fn enumerated<E: TryFrom<i32>>(field: &str, number: i32) -> Result<E, Error> {
    E::try_from(number).map_err(|_| Error::Invalid(format!("{field} has unknown value {number}")))
}

/// Whole milliseconds, rounded down. Used for limits that a client requests.
fn millis_floor(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Whole milliseconds, rounded up. Used for bounds that a member reports.
fn millis_ceil(time: Duration) -> u64 {
    u64::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

/// Whole microseconds, rounded down. Used for measurements.
fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// Converts every element. Fails with the first error.
pub fn all<A, B: TryFrom<A>>(items: Vec<A>) -> Result<Vec<B>, B::Error> {
    items.into_iter().map(B::try_from).collect()
}

/// Converts every element.
pub fn each<A, B: From<A>>(items: Vec<A>) -> Vec<B> {
    items.into_iter().map(B::from).collect()
}
