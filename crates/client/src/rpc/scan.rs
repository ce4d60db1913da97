//! Scans: streaming reads of ranges of any size, at one revision.
//!
//! Only the start of a scan is retried. A stream that breaks later ends with an error. To resume, start a new
//! scan just after the last key received, using the revision from the first scan's header.

use std::time::Duration;

use futures::{Stream, StreamExt, TryStreamExt, future::BoxFuture, stream};
use quorate_common::pb::convert::{self, RequestKind, answer};
use quorate_types::{CallOptions, Consistency, Error, Evidence, Header, KeyValue, Level, Scan};
use tokio::time::timeout;
use tonic::{Request, Response, Status, Streaming};

use crate::{
    Client, ScanAnswer,
    call::{Answered, Plan, failure::without_members_end},
    connection::{pipeline::Transport, services},
    pb::v1,
};

impl Client {
    /// Streams all pairs of a range at one revision. The timeout limits the wait for each chunk,
    /// not the whole scan.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// use futures::TryStreamExt;
    /// # use quorate_client as quorate;
    /// use quorate::{CallOptions, Consistency, KeyRange, Scan};
    ///
    /// let users = Scan { keys: KeyRange::prefix("users/"), revision: 0, keys_only: false };
    /// let mut scan = client.scan(users, Consistency::default(), CallOptions::default()).await?;
    /// while let Some(chunk) = scan.chunks.try_next().await? {
    ///     println!("{} more users at revision {}", chunk.len(), scan.header.revision);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The same as for [`Client::range`].
    pub fn scan(
        &self,
        scan: Scan,
        consistency: Consistency,
        options: CallOptions,
    ) -> BoxFuture<'_, Result<ScanAnswer, Error>> {
        self.in_task(move |client| async move {
            let chunk_timeout = options.timeout.unwrap_or(client.inner.settings.timeout);
            let plan = client.plan_stream(consistency, options)?;
            let Scan { keys, revision, keys_only } = scan;
            let request = v1::ScanRequest {
                keys: Some(keys.into()),
                revision,
                keys_only,
                consistency: Some(consistency.into()),
            };
            let send = |to: Transport, request| async move {
                read_first(services::kv(to.channel).scan(without_deadline(request)).await?).await
            };
            let answered = client.call(&plan, || request.clone(), send).await?;
            let (first, rest) = answered.split_first("scan", chunk_timeout)?;
            let (header, evidence) =
                client.begin_stream(&rest.endpoint, first.header, first.evidence, consistency.level)?;
            client.review_evidence(&rest.endpoint, plan.route, &evidence);
            // The message with the header is not a chunk, unless it has pairs.
            let chunks = stream::iter((!first.kvs.is_empty()).then(|| Ok(pairs(first.kvs))));
            let chunks = chunks.chain(rest.into_chunks().map_ok(|chunk| pairs(chunk.kvs)));
            Ok(ScanAnswer { header, evidence, chunks: Box::pin(chunks) })
        })
    }

    /// Prepares a streaming read. At the level `eventual` it is not hedged, because the other member may be far behind.
    pub(crate) fn plan_stream(&self, consistency: Consistency, options: CallOptions) -> Result<Plan, Error> {
        let mut plan = self.plan_read(consistency, true, options)?;
        plan.may_hedge &= consistency.level != Level::Eventual;
        Ok(plan)
    }

    /// Converts the header and the evidence in the first message of a stream, and updates the cluster view.
    pub(crate) fn begin_stream(
        &self,
        endpoint: &str,
        header: Option<v1::Header>,
        evidence: Option<v1::Evidence>,
        level: Level,
    ) -> Result<(Header, Evidence), Error> {
        let protocol = |error: Error| Error::Protocol(error.to_string());
        let header = answer::header(header).map_err(protocol)?;
        let evidence = convert::evidence(evidence, level).map_err(protocol)?;
        self.learn_from_read(endpoint, &header, evidence.leader_id)?;
        Ok((header, evidence))
    }
}

/// Removes the deadline of the whole call, because a stream can run arbitrarily long. Each of its chunks has
/// a timeout instead.
pub(crate) fn without_deadline<T>(mut request: Request<T>) -> Request<T> {
    request.metadata_mut().remove("grpc-timeout");
    request
}

/// A stream whose first message has been read.
pub(crate) struct Opened<T> {
    /// The first message, or `None` if the stream was empty.
    first: Option<T>,
    stream: Streaming<T>,
}

/// Waits for the first message of a stream. The wait is part of the retried attempt, because a member that
/// cannot meet the consistency level sends an error instead of that message.
pub(crate) async fn read_first<T>(response: Response<Streaming<T>>) -> Result<Response<Opened<T>>, Status> {
    let mut stream = response.into_inner();
    let first = stream.message().await?;
    Ok(Response::new(Opened { first, stream }))
}

impl<T> Answered<Opened<T>> {
    /// Returns the first message and the rest of the stream. `what` names the stream in the error if it is
    /// empty.
    pub fn split_first(self, what: &str, chunk_timeout: Duration) -> Result<(T, Rest<T>), Error> {
        let Opened { first, stream } = self.message;
        let first = first.ok_or_else(|| Error::Protocol(format!("the {what} stream is empty")))?;
        Ok((first, Rest { stream, endpoint: self.endpoint, chunk_timeout }))
    }
}

/// The remainder of a stream after its first chunk.
pub(crate) struct Rest<T> {
    stream: Streaming<T>,
    pub endpoint: String,
    chunk_timeout: Duration,
}

impl<T> Rest<T> {
    pub fn into_chunks(self) -> impl Stream<Item = Result<T, Error>> {
        stream::try_unfold(self, |mut rest| async { Ok(rest.next().await?.map(|chunk| (chunk, rest))) })
    }

    async fn next(&mut self) -> Result<Option<T>, Error> {
        let late = |_| Error::deadline(format!("the next chunk from {}", self.endpoint));
        let chunk = timeout(self.chunk_timeout, self.stream.message()).await.map_err(late)?;
        chunk
            .map_err(|status| convert::from_status(&status, &self.endpoint, RequestKind::Read))
            .map_err(without_members_end)
    }
}

fn pairs(kvs: Vec<v1::KeyValue>) -> Vec<KeyValue> {
    kvs.into_iter().map(KeyValue::from).collect()
}
