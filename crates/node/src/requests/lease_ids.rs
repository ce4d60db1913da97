//! Which lease ids a client may choose, and which ones the cluster generates for it.

use quorate_store::state::{GENERATED_IDS, GENERATED_IDS_V1};
use quorate_types::{Error, LeaseId};

/// The first log format in which the generator skips the ids that clients have chosen.
pub const SKIPPING_FORMAT: u32 = 3;

/// The API through which a lease is requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requester {
    Native,
    /// Its clients expect ids with 16 hexadecimal digits. They may choose any id, because an import brings the
    /// ids that etcd has made.
    Etcd,
}

impl Requester {
    pub fn generated_id_min(self) -> LeaseId {
        match self {
            Requester::Native => GENERATED_IDS.start,
            Requester::Etcd => GENERATED_IDS_V1.start,
        }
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
    fn a_reserved_id_needs_the_etcd_api_and_an_upgraded_cluster() {
        let id = GENERATED_IDS_V1.start + 5;
        assert_eq!(Requester::Etcd.check_id(id, 3), Ok(()));
        assert!(Requester::Etcd.check_id(id, 2).unwrap_err().to_string().contains("quorate upgrade"));
        assert!(Requester::Native.check_id(id, 3).is_err());
    }
}
