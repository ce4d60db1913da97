//! JSON objects for locks and elections.

use quorate_types::{ElectionLeader, LeaseId, LockEntry, LockMode};
use serde::{Serialize, Serializer, ser::SerializeStruct};

use super::{BytesField, PairObject};
use crate::lock::last_run::LastRunObject;

/// The result of `lock` and `elect` without a command.
#[derive(Serialize)]
pub struct HeldObject {
    #[serde(flatten)]
    pub owner_key: BytesField,
    pub fencing_token: u64,
    pub lease: LeaseId,
}

/// The result of `lock inspect`.
pub struct LockQueueObject {
    pub entries: Vec<LockEntryObject>,
    /// Whether more waiters follow the last one.
    pub more: bool,
    pub last_run: Option<LastRunObject>,
}

impl Serialize for LockQueueObject {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut object = serializer.serialize_struct("LockQueueObject", 4)?;
        object.serialize_field("entries", &self.entries)?;
        // The first release printed the entries under this name.
        object.serialize_field("places", &self.entries)?;
        object.serialize_field("more", &self.more)?;
        if let Some(run) = &self.last_run {
            object.serialize_field("last_run", run)?;
        }
        object.end()
    }
}

/// A holder or waiter: an element of the `entries` list in `lock inspect`, in queue order.
#[derive(Serialize)]
pub struct LockEntryObject {
    holds: bool,
    mode: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    permits: Option<u32>,
    #[serde(flatten)]
    held: HeldObject,
    #[serde(flatten)]
    value: BytesField,
}

impl From<LockEntry> for LockEntryObject {
    fn from(entry: LockEntry) -> LockEntryObject {
        let LockEntry { kv, mode, holds } = entry;
        let (mode, permits) = match mode {
            LockMode::Exclusive => ("exclusive", None),
            LockMode::Shared => ("shared", None),
            LockMode::Permits(permits) => ("permits", Some(permits)),
        };
        let owner_key = BytesField("owner_key", kv.key);
        let held = HeldObject { owner_key, fencing_token: kv.create_revision, lease: kv.lease };
        LockEntryObject { holds, mode, permits, held, value: BytesField("value", kv.value) }
    }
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
