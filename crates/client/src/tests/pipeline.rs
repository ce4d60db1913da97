//! Lets a scripted member serve a pipeline, by treating each of its calls as a separate one.

use std::time::Duration;

use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use quorate_common::pb::metadata::REQUEST_ID;
use tonic::{Request, Status, Streaming, metadata::MetadataMap};

use super::Member;
use crate::pb::v1::{self, kv_server::Kv, pipeline_answer::Answer, pipeline_call};

pub(super) type Responses = BoxStream<'static, Result<v1::PipelineResponse, Status>>;

pub(super) fn serve(member: Member, request: Request<Streaming<v1::PipelineRequest>>) -> Responses {
    let (metadata, _, messages) = request.into_parts();
    let calls = messages.map_ok(|message| stream::iter(message.calls).map(Ok)).try_flatten();
    calls
        .map_ok(move |call| answer(member.clone(), metadata.clone(), call))
        .try_buffer_unordered(1024)
        .boxed()
}

async fn answer(
    member: Member,
    metadata: MetadataMap,
    call: v1::PipelineCall,
) -> Result<v1::PipelineResponse, Status> {
    let mut envelope = Request::new(());
    *envelope.metadata_mut() = metadata;
    envelope.metadata_mut().insert(REQUEST_ID, call.request_id.parse().expect("a request id"));
    envelope.set_timeout(Duration::from_millis(call.timeout_ms));

    let answer = match call.request {
        Some(pipeline_call::Request::Range(range)) => {
            member.range(envelope.map(|()| range)).await.map(|it| Answer::Range(it.into_inner()))
        }
        Some(pipeline_call::Request::Put(put)) => {
            member.put(envelope.map(|()| put)).await.map(|it| Answer::Put(it.into_inner()))
        }
        _ => Err(Status::unimplemented("not scripted")),
    };
    let answer = answer.unwrap_or_else(|status| {
        let (code, message, details) =
            (status.code().into(), status.message().into(), status.details().to_vec());
        Answer::Failure(v1::Failure { code, message, details: details.into() })
    });
    Ok(v1::PipelineResponse { answers: vec![v1::PipelineAnswer { id: call.id, answer: Some(answer) }] })
}
