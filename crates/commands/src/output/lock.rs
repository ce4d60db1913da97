//! JSON objects for locks and elections.

use quorate_types::ElectionLeader;
pub use quorate_types::json::objects::{HeldObject, LockEntryObject};
use serde::Serialize;

use super::PairObject;
use crate::lock::{last_run::LastRunObject, queue::TimedEntryObject};

/// The result of `lock inspect`.
#[derive(Serialize)]
pub struct LockQueueObject {
    pub entries: Vec<TimedEntryObject>,
    /// Whether more waiters follow the last one.
    pub more: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_run: Option<LastRunObject>,
}

/// Output of `observe`: one line per change. `leader` is `null` while there is none.
#[derive(Serialize)]
pub struct LeaderObject {
    revision: u64,
    leader: Option<PairObject>,
}

impl From<ElectionLeader> for LeaderObject {
    fn from(leader: ElectionLeader) -> LeaderObject {
        LeaderObject { revision: leader.header.revision, leader: leader.leader.map(Into::into) }
    }
}
