//! Tests the history checker: against brute force, on modified histories, on known anomalies, and on the
//! documented examples.
#![allow(clippy::unwrap_used)]

mod anomalies;
mod brute;
mod compare;
mod documented;
mod known;
mod large;
mod metamorphic;
mod registers;
mod store;
