//! `v3lockpb.Lock`.

use quorate_client::api::KvApi;
use quorate_types::{Delete, KeyRange};
use tonic::{Request, Response};

use super::{
    super::Reply,
    Etcd,
    call::{EtcdCall, FENCING_TOKEN},
    convert,
    error::EtcdError,
    header,
    queue::{self, Entry},
    v3lockpb::{self, LockRequest, LockResponse, UnlockRequest, UnlockResponse},
};

impl Etcd {
    /// Waits until the lock is acquired, the client's deadline passes, or the client cancels the call.
    async fn acquire(
        &self,
        request: LockRequest,
        call: &EtcdCall,
    ) -> Result<Response<LockResponse>, EtcdError> {
        let LockRequest { name, lease } = request;
        let node = self.node(call);

        // The steps are boxed, so that a waiter keeps only the state of the current one.
        let options = call.write_options()?;
        let mut entry = Box::pin(Entry::enter(node, &name, lease as u64, "".into(), options)).await?;
        let granted = call.wait_on(self.node.unless_stuck(Box::pin(entry.wait()))).await?;

        let response = LockResponse { header: Some(header(&granted)), key: entry.key.clone() };
        let mut response = Response::new(response);
        response.metadata_mut().insert(FENCING_TOKEN, entry.created.into());
        Ok(response)
    }

    async fn release(&self, request: UnlockRequest, call: &EtcdCall) -> Result<UnlockResponse, EtcdError> {
        convert::check_key(&request.key)?;
        let delete = Delete { keys: KeyRange::key(request.key), prev_kv: false };
        let answer = self.node(call).delete_with(delete, call.write_options()?).await?;
        Ok(UnlockResponse { header: Some(header(&answer.header)) })
    }
}

#[tonic::async_trait]
impl v3lockpb::lock_server::Lock for Etcd {
    async fn lock(&self, request: Request<LockRequest>) -> Reply<LockResponse> {
        let (call, request) = EtcdCall::begin(request)?;
        let admitted =
            queue::admit(&self.node(&call), &call.context, &request.name, request.lease as u64).await;
        admitted.map_err(|error| call.status(error))?;

        call.respond(self.acquire(request, &call).await.map_err(EtcdError::unknown))
    }

    async fn unlock(&self, request: Request<UnlockRequest>) -> Reply<UnlockResponse> {
        let (call, request) = EtcdCall::begin(request)?;
        call.reply(self.release(request, &call).await.map_err(EtcdError::unknown))
    }
}
