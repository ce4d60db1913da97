//! JSON objects for `watch`, one per line.

use quorate_types::Revision;
pub use quorate_types::json::objects::EventObject;
use serde::Serialize;

/// Progress: all events up to this revision have been delivered.
#[derive(Serialize)]
pub struct ProgressObject {
    #[serde(rename = "type")]
    kind: &'static str,
    revision: Revision,
}

impl ProgressObject {
    pub fn new(revision: Revision) -> ProgressObject {
        ProgressObject { kind: "progress", revision }
    }
}
