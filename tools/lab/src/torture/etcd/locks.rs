//! etcd's `Lock` and `Election` services. The fencing token of a holder is the create revision of its key.

use bytes::Bytes;
use quorate_etcd_proto::{v3electionpb as election, v3lockpb as lock};
use quorate_types::{
    Compare, CompareTarget, Error, Guard, Held, KeyRange, KeyValue, LeaseId, Level, Op, Operator, Put, Txn,
    WriteAnswer,
};

use super::EtcdClient;

impl EtcdClient {
    /// Waits for a lock. After any error, the lease may still be in the queue.
    pub async fn lock(&self, name: &str, lease: LeaseId) -> Result<Held, Error> {
        let request = lock::LockRequest { name: name.to_owned().into(), lease: lease as i64 };
        let lock::LockResponse { key, .. } = self.write().unary("/v3lockpb.Lock/Lock", request).await?;

        // The answer has no token.
        let found = self.range(&KeyRange::key(key.clone()), Level::Linearizable.into()).await;
        let (header, found) = found.map_err(|error| Error::UnknownOutcome(error.to_string()))?;
        let gone = || Error::UnknownOutcome("the lock was lost before its token was read".to_owned());
        let fencing_token = found.kvs.first().ok_or_else(gone)?.create_revision;

        Ok(Held { owner_key: key, fencing_token, header })
    }

    pub async fn unlock(&self, guard: Guard) -> Result<(), Error> {
        let request = lock::UnlockRequest { key: guard.owner_key };
        self.write().unary::<_, lock::UnlockResponse>("/v3lockpb.Lock/Unlock", request).await.map(drop)
    }

    /// Waits to be elected.
    pub async fn campaign(&self, name: &str, lease: LeaseId) -> Result<Guard, Error> {
        let request = election::CampaignRequest {
            name: name.to_owned().into(),
            lease: lease as i64,
            value: Bytes::new(),
        };
        let answer: election::CampaignResponse =
            self.write().unary("/v3electionpb.Election/Campaign", request).await?;

        let leader =
            answer.leader.ok_or_else(|| Error::UnknownOutcome("the answer names no leader".to_owned()))?;
        Ok(Guard { owner_key: leader.key, fencing_token: leader.rev as u64 })
    }

    pub async fn resign(&self, name: &str, lease: LeaseId, guard: Guard) -> Result<(), Error> {
        let (name, key, rev) = (name.to_owned().into(), guard.owner_key, guard.fencing_token as i64);
        let request = election::ResignRequest {
            leader: Some(election::LeaderKey { name, key, rev, lease: lease as i64 }),
        };
        self.write()
            .unary::<_, election::ResignResponse>("/v3electionpb.Election/Resign", request)
            .await
            .map(drop)
    }

    /// Writes if the holder's key still exists, as etcd recommends. Fails with `LockLost` otherwise.
    pub async fn put_guarded(&self, put: Put, guard: &Guard) -> Result<WriteAnswer<Option<KeyValue>>, Error> {
        let Guard { owner_key, fencing_token: token } = guard.clone();
        let keys = KeyRange::key(owner_key.clone());
        let target = CompareTarget::CreateRevision(token);
        let compares = vec![Compare { keys, operator: Operator::Equal, target }];
        let txn = Txn { compares, then_ops: vec![Op::Put(put)], ..Txn::default() };

        let WriteAnswer { header, result, write } = self.txn(txn).await?;
        if !result.succeeded {
            return Err(Error::LockLost { owner_key, token, current_token: 0 });
        }
        Ok(WriteAnswer { header, result: None, write })
    }
}
