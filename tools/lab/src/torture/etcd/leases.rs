//! etcd's `Lease` service.

use std::time::Duration;

use futures::stream;
use quorate_etcd_proto::etcdserverpb as pb;
use quorate_types::{Error, Granted, Header, KeptAlive, LeaseId, WriteAnswer};

use super::EtcdClient;

/// A holder must reach another member before the shortest lease, of 2 s, runs out.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_millis(700);

impl EtcdClient {
    /// Grants a lease for at least `ttl`.
    pub async fn grant(&self, ttl: Duration) -> Result<WriteAnswer<Granted>, Error> {
        let call = self.write();
        let request = pb::LeaseGrantRequest { ttl: ttl.as_secs_f64().ceil() as i64, id: 0 };
        let answer: pb::LeaseGrantResponse = call.unary("/etcdserverpb.Lease/LeaseGrant", request).await?;
        let granted = Granted { id: answer.id as LeaseId, ttl: Duration::from_secs(answer.ttl as u64) };
        Ok(call.answer(answer.header, granted))
    }

    pub async fn revoke(&self, lease: LeaseId) -> Result<Header, Error> {
        let (call, request) = (self.write(), pb::LeaseRevokeRequest { id: lease as i64 });
        let answer: pb::LeaseRevokeResponse = call.unary("/etcdserverpb.Lease/LeaseRevoke", request).await?;
        Ok(call.header(answer.header))
    }

    /// Renews a lease once. Fails with `LeaseNotFound` if it has ended.
    pub async fn keep_alive(&self, lease: LeaseId) -> Result<KeptAlive, Error> {
        let call = self.write().within(KEEP_ALIVE_TIMEOUT);
        let requests = stream::iter([pb::LeaseKeepAliveRequest { id: lease as i64 }]);
        let (answer, _): (pb::LeaseKeepAliveResponse, _) =
            call.stream("/etcdserverpb.Lease/LeaseKeepAlive", requests).await?;

        // etcd reports a lease that has ended with a time to live of 0, and not with an error.
        if answer.ttl <= 0 {
            return Err(Error::LeaseNotFound(lease));
        }
        Ok(KeptAlive {
            header: call.header(answer.header),
            id: lease,
            ttl: Duration::from_secs(answer.ttl as u64),
        })
    }
}
