//! Grants, renews, revokes and lists client leases.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_raft::{peer_clients::LeaseTime, wire::LeaseRequest};
use quorate_store::state::{Denial, GrantLease, LeaseKeys, LeaseRecord, Need, Operation, OwnersPage, View};
use quorate_types::{
    CallOptions, Error, Grant, Granted, Header, KeptAlive, KeyRange, LeaseId, LeaseInfo, LeaseList,
    LeaseOwner, LeaseSummary, Level, WriteAnswer,
};
use tokio::task::yield_now;

use super::{
    lease_ids::{Requester, SKIPPING_FORMAT},
    write::result_of,
};
use crate::{
    Node,
    call::{Call, cooperate},
};

/// The maximum number of leases returned by one call to [`Node::list_leases`].
const LIST_MAX: u64 = 10_000;

/// A list looks at this many leases, or at as many as it still needs, before it lets other tasks run.
const CHECKED_AT_ONCE: usize = 256;

/// When to try again to open a session that did not fit. Another one must end first.
const SESSION_RETRY_AFTER: Duration = Duration::from_secs(1);

/// What a renewal waits for after the leader has extended the lease.
#[derive(Clone, Copy, Default, PartialEq)]
pub enum Renewal {
    /// The renewal returns at once, so that even a member whose disk hangs can renew leases.
    #[default]
    Plain,
    /// This member catches up with the leader's state. A local read then sees every write that was acknowledged
    /// before the renewal. Unlike a linearizable read, this does not wait for a write that the leader is still applying.
    CatchUp,
}

impl Node {
    pub(crate) async fn lease_info(
        &self,
        lease: LeaseId,
        keys_after: Option<Bytes>,
        options: CallOptions,
    ) -> Result<LeaseInfo, Error> {
        let node = &self.inner;
        let mut call = self.enter(options).await?;
        let permit = node.admission.read_or_queue(&mut call).await?;
        let _permit = call.patience.waits_with_permit.then_some(permit);
        node.leadership.check_is_fit_to_read(&call)?;

        // Only the leader knows the remaining time.
        let request = LeaseRequest { lease, renew: false };
        let LeaseTime { read_index, remaining } = node.leases.lease_time(request, &call).await?;

        // The rest comes from this member's state, once that is as new as the leader's answer.
        node.applied.wait_for(read_index.index, &call).await?;
        let record = node.state.lease(lease).ok_or(Error::LeaseNotFound(lease))?;
        let key_count = self.visible_key_count(lease);
        let page = match keys_after {
            Some(after) => self.keys_of_lease(lease, &after)?,
            None => LeaseKeys::default(),
        };

        Ok(LeaseInfo {
            header: node.header(call.request_id, &node.state.view()),
            id: lease,
            ttl: Duration::from_millis(record.ttl_ms),
            remaining,
            session: record.session,
            key_count,
            keys: page.keys,
            more: page.more,
        })
    }

    pub(crate) async fn list_leases(
        &self,
        after: LeaseId,
        limit: u64,
        options: CallOptions,
    ) -> Result<LeaseList, Error> {
        let node = &self.inner;
        let mut call = self.enter(options).await?;
        let (_permit, _) = self.admit_and_prove(Level::Linearizable.into(), &mut call).await?;

        // Read one lease more than the limit, to learn whether more follow.
        let limit = if limit == 0 { LIST_MAX } else { limit.min(LIST_MAX) } as usize;
        let (mut records, view) = self.visible_leases(after, limit + 1).await?;
        let more = records.len() > limit;
        records.truncate(limit);

        let summary = |record: LeaseRecord| LeaseSummary {
            id: record.lease,
            ttl: Duration::from_millis(record.ttl_ms),
            session: record.session,
            key_count: self.visible_key_count(record.lease),
        };
        let leases = records.into_iter().map(summary).collect();
        Ok(LeaseList { header: node.header(call.request_id, &view), leases, more })
    }

    /// Notes that a client port opens, so that other programs may hold leases.
    pub fn expect_clients(&self) {
        self.inner.leases.expect_clients();
    }

    /// Renews a lease at the leader, and then catches up if `renewal` asks for that.
    pub fn renew(
        &self,
        lease: LeaseId,
        renewal: Renewal,
        options: CallOptions,
    ) -> BoxFuture<'_, Result<KeptAlive, Error>> {
        Box::pin(async move {
            let node = &self.inner;
            let call = Call { patience: self.patience.without_failover(), ..self.enter(options).await? };

            // Wait for other renewals first, so that the wait holds no permit.
            node.leases.gather_renewals(self.origin).await;

            let permit = call.patience.waits_with_permit.then_some(node.admission.urgent_read(&call)?);
            let request = LeaseRequest { lease, renew: true };
            let LeaseTime { read_index, remaining } = node.leases.lease_time(request, &call).await?;

            // Renewals that wait for a slow disk must not use up the permits of those that do not.
            drop(permit);
            if renewal == Renewal::CatchUp && !node.applied.has(read_index.index) {
                let _permit = node.admission.read(&call)?;
                node.leadership.check_is_fit_to_read(&call)?;
                self.unless_stuck(node.applied.wait_for(read_index.index, &call)).await?;
            }

            let header = node.header(call.request_id, &node.state.view());
            Ok(KeptAlive { header: Header { term: read_index.term, ..header }, id: lease, ttl: remaining })
        })
    }

    /// Grants a lease, by the rules for ids of the requester's API.
    pub(super) fn grant_for(
        &self,
        requester: Requester,
        grant: Grant,
        mut options: CallOptions,
    ) -> BoxFuture<'_, Result<WriteAnswer<Granted>, Error>> {
        Box::pin(async move {
            cooperate().await;

            // An older format refuses some of etcd's ids, and generates ids that JavaScript rounds.
            self.confirm_log_format(SKIPPING_FORMAT, &mut options).await?;

            let operation = self.grant_operation(requester, grant)?;
            self.write(operation, options, result_of!(Grant)).await
        })
    }

    pub(crate) fn grant_operation(&self, requester: Requester, grant: Grant) -> Result<Operation, Error> {
        if grant.session && grant.id != 0 {
            return Err(Error::Invalid(format!(
                "id is {}: the cluster chooses session ids so that they are never reused; use 0",
                grant.id
            )));
        }

        let log_format = self.inner.members.log_format();
        requester.check_id(grant.id, log_format)?;

        // Log format 1 has no lowest id.
        let applied_index = self.inner.state.view().applied.map_or(0, |at| at.index);
        let generated_id_min = if log_format == 1 {
            0
        } else {
            requester.generated_id_min(self.inner.base.cluster_id, applied_index)
        };

        // The limits travel with the command, so that all members apply the same ones.
        let limits = &self.inner.base.config.limits;
        let auth = self.auth();
        let user = self.caller.name().and_then(|name| auth.user(name));
        let others = user.map(|user| self.inner.state.held_by_others(user.id)).unwrap_or_default();
        let is_restricted = auth.check_root(&self.caller).is_err();
        let share = self.inner.admission.lease_shares.count(self.origin, is_restricted);

        // Sessions also follow the memory. Checking that here keeps them out of the log, and names the cause.
        let that_fit = share.of(self.inner.writes.sessions_that_fit(), others.sessions);
        let configured = share.of(limits.sessions_max, others.sessions);
        if grant.session && that_fit < configured && self.inner.state.session_count() >= that_fit {
            let what = "the memory for sessions".to_owned();
            return Err(Error::Overloaded { what, limit: that_fit, retry_after: SESSION_RETRY_AFTER });
        }

        let grant = GrantLease {
            lease: grant.id,
            ttl_ms: u64::try_from(grant.ttl.as_millis()).unwrap_or(u64::MAX),
            session: grant.session,
            leases_max: share.of(limits.leases_max, others.leases),
            sessions_max: configured.min(that_fit),
            generated_id_min,
        };
        Ok(Operation::Grant(grant))
    }
}

/// What the caller may learn about leases.
impl Node {
    /// Says which user has granted each lease or opened each session.
    pub fn lease_owners(
        &self,
        options: CallOptions,
    ) -> BoxFuture<'_, Result<BTreeMap<LeaseId, LeaseOwner>, Error>> {
        Box::pin(async move {
            let mut owners = BTreeMap::new();
            let mut next_after = Some(0);
            while let Some(after) = next_after {
                let page = self.page_of_owners(after, options.clone()).await?;
                owners.extend(page.owners);
                next_after = page.next_after;
            }
            Ok(owners)
        })
    }

    pub fn page_of_owners(
        &self,
        after: LeaseId,
        options: CallOptions,
    ) -> BoxFuture<'_, Result<OwnersPage, Error>> {
        Box::pin(async move {
            self.read_auth(options).await?;
            let page = self.inner.state.lease_owners(after, LIST_MAX as usize);

            // Check after the read, so that the permission is at least as new as the page.
            self.check(Need::Root)?;
            Ok(page)
        })
    }

    /// Returns the next `limit` or more leases with ids above `after` that the caller may renew or whose keys it may read.
    async fn visible_leases(
        &self,
        mut after: LeaseId,
        limit: usize,
    ) -> Result<(Vec<LeaseRecord>, View), Error> {
        let is_visible = |lease| {
            self.check(Need::RenewLease(lease)).or_else(|_| self.check(Need::ReadLease(lease))).is_ok()
        };

        let mut visible = Vec::new();
        loop {
            let wanted = (limit - visible.len()).max(CHECKED_AT_ONCE);
            let (records, view) = self.inner.state.leases(after, wanted);
            visible.extend(records.iter().filter(|record| is_visible(record.lease)));

            // A caller whose user is gone must get an error, and not an empty list.
            self.check(Need::Identity)?;

            match records.last() {
                Some(last) if records.len() == wanted && visible.len() < limit => after = last.lease,
                _ => return Ok((visible, view)),
            }
            yield_now().await;
        }
    }

    /// Returns the number of a lease's keys, or 0 if the caller may not read them.
    fn visible_key_count(&self, lease: LeaseId) -> u64 {
        let count = self.inner.state.lease_key_count(lease) as u64;
        self.check(Need::ReadLease(lease)).map_or(0, |()| count)
    }

    fn keys_of_lease(&self, lease: LeaseId, after: &[u8]) -> Result<LeaseKeys, Error> {
        let page = self.inner.state.keys_of_lease(lease, after);
        self.check(Need::ReadLease(lease))?;

        // A key on the page may have left the lease before that check.
        let is_hidden = |key: &Bytes| self.check(Need::Read(&KeyRange::key(key.clone()))).is_err();
        if self.is_auth_enabled() && page.keys.iter().any(is_hidden) {
            return Err(Denial::Lease(lease).into());
        }
        Ok(page)
    }
}
