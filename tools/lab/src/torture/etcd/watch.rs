//! etcd's `Watch` service.

use std::{future::ready, time::Duration};

use futures::{Stream, StreamExt, TryStreamExt, stream};
use quorate_client::api::WatchStream;
use quorate_etcd_proto::etcdserverpb::{self as pb, watch_request::RequestUnion};
use quorate_types::{Error, Header, KeyRange, Level, NodeId, Revision, Watch, WatchEvent, WatchUpdate};
use tokio::time::sleep;

use super::{EtcdClient, client::header_of, kv::bounds};

impl EtcdClient {
    /// Opens a watch on one member. The stream does not resume after an error.
    pub async fn watch(&self, watch: Watch) -> Result<WatchStream, Error> {
        let (key, range_end) = bounds(&watch.keys);
        // etcd does not say where a watch without a start revision begins.
        let start = match watch.start_revision {
            0 => self.range(&KeyRange::key(key.clone()), Level::Linearizable.into()).await?.0.revision + 1,
            start => start,
        };

        let (start_revision, prev_kv) = (start as i64, watch.prev_kv);
        let create = pb::WatchCreateRequest { key, range_end, start_revision, prev_kv, ..Default::default() };
        let reported = self.watches_per_stream - 1;
        let creations = (0..=reported).map(move |watch_id| {
            RequestUnion::CreateRequest(pb::WatchCreateRequest { watch_id, ..create.clone() })
        });
        let requests = stream::iter(creations)
            .chain(progress_requests(watch.progress_interval.unwrap_or(Duration::MAX)))
            .map(|request| pb::WatchRequest { request_union: Some(request) });

        let call = self.read();
        let (first, rest): (pb::WatchResponse, _) =
            call.stream("/etcdserverpb.Watch/Watch", requests).await?;

        // Of the watches that share the stream, only the last one is reported. The others just fill it.
        let member = call.member;
        let responses = stream::once(ready(Ok(first))).chain(rest);
        let responses =
            responses.try_filter(move |response| ready(!(0..reported).contains(&response.watch_id)));
        let updates = responses.map(move |response| match response {
            Ok(response) => update(member, start, response),
            Err(status) => Err(Error::NotReady(status.message().to_owned())),
        });
        Ok(updates.boxed())
    }
}

/// Asks for a progress notification at each `interval`, as Kubernetes' API server does while a read waits.
fn progress_requests(interval: Duration) -> impl Stream<Item = RequestUnion> {
    stream::repeat(())
        .then(move |()| sleep(interval))
        .map(|()| RequestUnion::ProgressRequest(Default::default()))
}

/// Converts a response. The header of an update names the revision up to which the watch is complete, while etcd's
/// names the member's revision, which can be further ahead.
fn update(member: NodeId, start: Revision, response: pb::WatchResponse) -> Result<WatchUpdate, Error> {
    if response.compact_revision != 0 {
        return Err(Error::Compacted { requested: start, compacted: response.compact_revision as u64 });
    }
    if response.canceled {
        return Err(Error::NotReady(response.cancel_reason));
    }

    let header = header_of(member, response.header);
    let events: Vec<WatchEvent> = response.events.into_iter().map(Into::into).collect();
    Ok(match events.last().map(|last| last.kv.mod_revision) {
        Some(revision) => WatchUpdate::Events { header: Header { revision, ..header }, events },
        None if response.created => WatchUpdate::Created(Header { revision: start - 1, ..header }),
        None => WatchUpdate::Progress(header),
    })
}
