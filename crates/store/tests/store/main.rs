//! Tests of the logs and the state machine through their public API, in one binary.
#![allow(clippy::unwrap_used)]

mod golden;
mod log;
mod properties;
