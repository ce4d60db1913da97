//! Encoding of the commands that grant, age and expire leases.

use quorate_store::state::{Expire, ExpiredLease, GrantLease, IdleLease, LeaseProgress};
use quorate_types::same_fields;

use crate::wire as pb;

same_fields!(GrantLease, pb::Grant { lease, ttl_ms, session, leases_max, sessions_max, generated_id_min });
same_fields!(LeaseProgress, pb::LeaseProgress { term, clock_ms, applied_index, resumed, [idle] });
same_fields!(IdleLease, pb::IdleLease { lease, since_ms });

impl From<Expire> for pb::Expire {
    fn from(expire: Expire) -> Self {
        let numbers = |expired: ExpiredLease| (expired.lease, expired.granted_at);
        let (leases, granted_at) = expire.leases.into_iter().map(numbers).unzip();
        pb::Expire { leases, term: expire.term, granted_at }
    }
}

impl From<pb::Expire> for Expire {
    fn from(expire: pb::Expire) -> Self {
        // Earlier versions did not write `granted_at`. 0 matches any grant.
        let granted_at = expire.granted_at.into_iter().chain(std::iter::repeat(0));
        let expired = |(lease, granted_at)| ExpiredLease { lease, granted_at };
        Expire { leases: expire.leases.into_iter().zip(granted_at).map(expired).collect(), term: expire.term }
    }
}
