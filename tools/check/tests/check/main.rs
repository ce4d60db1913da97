//! Tests the history checker: against brute force, on modified histories, on known anomalies, and on the
//! documented examples.
#![allow(clippy::unwrap_used)]

mod accumulators;
mod anomalies;
mod assumptions;
mod brute;
mod compare;
mod documented;
mod forms;
mod guarantees;
mod headlines;
mod initial;
mod known;
mod large;
mod long;
mod metamorphic;
mod registers;
mod standards;
mod store;
