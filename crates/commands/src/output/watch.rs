//! JSON objects for `watch`, one per line.

use quorate_types::{Revision, WatchEvent};
use serde::Serialize;

use super::PairObject;

/// A put or a deletion.
#[derive(Serialize)]
pub struct EventObject {
    #[serde(rename = "type")]
    kind: &'static str,
    revision: Revision,
    kv: PairObject,
    #[serde(skip_serializing_if = "Option::is_none")]
    prev_kv: Option<PairObject>,
}

impl From<WatchEvent> for EventObject {
    fn from(event: WatchEvent) -> EventObject {
        let WatchEvent { deleted, kv, prev_kv } = event;
        let revision = kv.mod_revision;
        EventObject {
            kind: if deleted { "delete" } else { "put" },
            revision,
            kv: if deleted { PairObject::key_only(kv) } else { kv.into() },
            prev_kv: prev_kv.map(Into::into),
        }
    }
}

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
