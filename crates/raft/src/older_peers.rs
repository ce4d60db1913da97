//! Rejects peers whose release is too old to run beside this one (docs/upgrade.md).
//!
//! Members do not compare version numbers. A peer is too old if it omits something that the previous release always
//! sends. The functions here are the only readers of those values, so no check can be skipped for lack of one.

use quorate_types::Error;
use tonic::metadata::MetadataMap;

use crate::{
    envelope::{self, DIALLED, PROCESS},
    wire::AppendReply,
};

/// Reads the address that the caller has dialled, which every call names.
pub fn dialled(metadata: &MetadataMap) -> Result<&str, Error> {
    envelope::text(metadata, DIALLED).ok_or_else(|| too_old(DIALLED))
}

/// Reads the number of the calling process, which every call names that counts toward a quorum. It is never 0.
pub fn process(metadata: &MetadataMap) -> Result<u64, Error> {
    let process = envelope::text(metadata, PROCESS).and_then(|text| text.parse().ok());
    process.filter(|process| *process != 0).ok_or_else(|| too_old(PROCESS))
}

/// Fails if a follower does not know commit notices. It would reply to them, and the leader would take such a reply for
/// the acknowledgement of later entries.
pub fn check_follower(reply: &AppendReply) -> Result<(), Error> {
    if reply.takes_notices { Ok(()) } else { Err(too_old("takes_notices")) }
}

fn too_old(missing: &str) -> Error {
    Error::Invalid(format!(
        "a member does not send {missing}, so its release is too old to run beside the others: upgrade one release at \
         a time, or stop all members and start them with the new version (docs/upgrade.md#supported-upgrades)"
    ))
}

#[test]
fn only_a_follower_that_knows_notices_is_accepted() {
    let rejected = check_follower(&AppendReply::default()).expect_err("an older follower");
    assert!(rejected.to_string().contains("docs/upgrade.md"), "{rejected}");
    assert_eq!(check_follower(&AppendReply { takes_notices: true, ..AppendReply::default() }), Ok(()));
}
