//! Recorded histories: client requests and the answers they received.
//!
//! All times are in nanoseconds since the start of the history, on the recorder's monotonic clock.
//! Keys and values are strings. Written values should be unique: that makes a history cheap to
//! check.

mod answer;
mod fault;
mod operation;
mod stream;

use quorate_types::json::number;
use serde::{Deserialize, Serialize};

pub use self::{
    answer::{nanos, text},
    fault::{Fault, FaultKind, FinalState, Leadership},
    operation::{Action, Condition, Expected, Found, Operation, Outcome, Seen, Step},
    stream::{Delivery, DeliveryKind, Event},
};
use crate::Standard;

/// Nanoseconds since the start of the history.
pub type Nanos = u64;

/// A key or a value. In a history that was read from a file, equal strings share memory.
pub type Text = std::sync::Arc<str>;

/// The `part` of the reads with which a run ends, once the store has settled. What they lack is lost.
pub const FINAL_READS: &str = "last";

/// A recorded run.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// Metadata about the run.
    pub about: About,
    /// Operations in call order.
    pub operations: Vec<Operation>,
    /// Messages received on watches, in order of arrival.
    pub deliveries: Vec<Delivery>,
    /// Injected faults, ordered by start time.
    pub faults: Vec<Fault>,
    /// Observed leaders, in chronological order.
    pub leaders: Vec<Leadership>,
    /// Final state of each member, after all faults were healed.
    pub finals: Vec<FinalState>,
}

/// Metadata about a run. This is the first line of a history file. All fields except the version are
/// optional.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct About {
    /// Version of the format: 1.
    pub quorate_history: u32,
    /// Title of the run, for the report.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub title: String,
    /// Command that recorded the history.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub command: String,
    /// Wall-clock start time, in RFC 3339 format.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub started: String,
    /// Seed for all random choices.
    #[serde(deserialize_with = "number", skip_serializing_if = "Option::is_none")]
    pub seed: Option<u64>,
    /// Number of members.
    #[serde(deserialize_with = "number", skip_serializing_if = "Option::is_none")]
    pub nodes: Option<u64>,
    /// Maximum difference in clock rates that leases tolerate, as a fraction: 0.02 is 2 %.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock_bound: Option<f64>,
    /// The standard that the store promises, by which `quorate check` judges the history unless it is given another.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standard: Option<Standard>,
    /// Whether the history contains every change since the store was empty, so that every revision was
    /// created by a recorded operation.
    pub complete: bool,
}
