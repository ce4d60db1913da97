//! Which lease ids a client may choose, and which ones the cluster generates for it.

use std::ops::Range;

use quorate_store::state::{GENERATED_IDS, GENERATED_IDS_V1};
use quorate_types::{ClusterId, Error, LeaseId};

/// The first log format in which the generator skips the ids that clients have chosen.
pub const SKIPPING_FORMAT: u32 = 3;

/// How far into their range the ids of a cluster begin. A client that outlives its cluster must not renew or revoke a
/// stranger's lease in the next one, and etcd's clients do not check the cluster's id.
///
/// Earlier releases used no offset, and their ids are below the start. The end is below 2^40, because
/// `LockKey::of_entry` takes only nearer ids for those of one leader, which may resume its election after an upgrade.
/// It is also well within the distance at which the generator skips the ids that clients have chosen.
const OFFSETS: Range<u64> = 1 << 38..3 << 38;

/// The API through which a lease is requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requester {
    Native,
    /// etcd's clients expect ids with 16 hexadecimal digits. They may choose any id, because an import brings
    /// the ids that etcd has made.
    Etcd,
}

impl Requester {
    /// Returns the number to which the generator adds the log index of a grant.
    pub fn generated_id_min(self, cluster_id: ClusterId, applied_index: u64) -> LeaseId {
        let start = match self {
            Requester::Native => GENERATED_IDS.start,
            Requester::Etcd => GENERATED_IDS_V1.start,
        };

        // Only a restored log is this far. It begins above all ids of its predecessor, and an offset would upset that.
        if applied_index >= OFFSETS.end {
            return start;
        }
        start + OFFSETS.start + cluster_id % (OFFSETS.end - OFFSETS.start)
    }

    /// Fails if the requester must not choose `id`.
    pub fn check_id(self, id: LeaseId, log_format: u32) -> Result<(), Error> {
        let Some(reserved) = [GENERATED_IDS, GENERATED_IDS_V1].into_iter().find(|ids| ids.contains(&id))
        else {
            return Ok(());
        };

        let remedy = match self {
            Requester::Etcd if log_format >= SKIPPING_FORMAT => return Ok(()),
            Requester::Etcd => "use another id, or 0, or lift this limit with `quorate upgrade`",
            Requester::Native => "use another id, or 0",
        };

        let (first, last) = (reserved.start, reserved.end - 1);
        Err(Error::Invalid(format!(
            "id is {id}: ids from {first} to {last} are reserved for the cluster; {remedy}"
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restored_cluster_continues_above_the_ids_of_its_predecessor() {
        let id = |cluster_id, index| Requester::Native.generated_id_min(cluster_id, index) + index;
        let restored_at = 1_800_000_000_000_000;
        let ids = [id(u64::MAX, 9), id(u64::MAX - 1, restored_at), id(1, restored_at + 1_000_000_000)];
        assert!(ids.is_sorted() && ids.iter().all(|id| GENERATED_IDS.contains(id)), "{ids:?}");
    }

    #[test]
    fn a_reserved_id_needs_the_etcd_api_and_an_upgraded_cluster() {
        let id = GENERATED_IDS_V1.start + 5;
        assert_eq!(Requester::Etcd.check_id(id, 3), Ok(()));
        assert!(Requester::Etcd.check_id(id, 2).unwrap_err().to_string().contains("quorate upgrade"));
        assert!(Requester::Native.check_id(id, 3).is_err());
    }
}
