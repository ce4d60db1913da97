//! Prints the log of the `quorate` binary. `quorate-telemetry` has the rest of a member's telemetry.

#[cfg(feature = "cli")]
pub mod logs;

pub use quorate_telemetry::{stages, trace};
