//! `quorate.v1.Maintenance`.

use futures::{StreamExt, TryStreamExt, stream};
use quorate_client::BackupAnswer;
use quorate_common::pb::{convert, v1};
use quorate_store::state::Import;
use quorate_types::{Error, Header};
use tonic::Request;

use crate::{Handlers, Messages, Reply, context::RpcContext};

impl Handlers {
    /// Streams a backup file until it is complete or the deadline passes.
    async fn backup(
        &self,
        request: v1::BackupRequest,
        call: RpcContext,
    ) -> Result<Messages<v1::BackupResponse>, Error> {
        let consistency = convert::consistency(request.consistency)?;
        let BackupAnswer { header, evidence, parts } =
            self.node(&call).backup(consistency, call.options()?).await?;
        let head = v1::BackupResponse {
            header: Some(header.into()),
            evidence: Some(evidence.into()),
            ..Default::default()
        };
        let parts = stream::try_unfold((parts, call), |(mut parts, call)| async move {
            let next = call.next_chunk(parts.try_next()).await.flatten();
            let data = next.map_err(|error| call.status(&error))?;
            Ok(data.map(|data| (v1::BackupResponse { data, ..Default::default() }, (parts, call))))
        });
        Ok(stream::once(async { Ok(head) }).chain(parts).boxed())
    }
}

#[tonic::async_trait]
impl v1::maintenance_server::Maintenance for Handlers {
    type BackupStream = Messages<v1::BackupResponse>;

    async fn backup(&self, request: Request<v1::BackupRequest>) -> Reply<Self::BackupStream> {
        let (call, request) = RpcContext::split(request)?;
        call.respond(self.backup(request, call.clone()).await)
    }

    async fn import(&self, request: Request<v1::ImportRequest>) -> Reply<v1::ImportResponse> {
        let (call, request) = RpcContext::split(request)?;
        let v1::ImportRequest { source_revision, pairs, deletions, write_options } = request;
        let import = Import { source_revision, pairs: convert::each(pairs), deletions };
        let import = async { self.node(&call).import(import, call.write_options(write_options)?).await };
        call.respond(import.await)
    }

    async fn state_hash(&self, request: Request<v1::StateHashRequest>) -> Reply<v1::StateHashResponse> {
        let (call, request) = RpcContext::split(request)?;
        let hashed =
            call.within("the state hash", self.node(&call).state_hash(request.revision)).await.flatten();
        call.respond(hashed.map(|hash| v1::StateHashResponse {
            header: Some(Header { request_id: call.id().into(), ..hash.header }.into()),
            hash: format!("{:032x}", hash.hash),
            revision: hash.revision,
            keys: hash.keys,
            leases_hash: format!("{:032x}", hash.leases_hash),
        }))
    }
}
