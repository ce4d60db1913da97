//! Waits for the changes after a revision. An answer has only whole revisions, and says where to go on.

use std::{pin::pin, time::Duration};

use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream};
use prost::{
    DecodeError, Message,
    encoding::{DecodeContext, decode_key, skip_field},
};
use quorate_common::pb::{
    convert,
    v1::{self, watch_request::Request},
};
use quorate_node::Node;
use quorate_transport::CallMemory;
use quorate_types::{
    Error, Header, KeyRange, Revision, Watch, WatchEvent,
    json::{
        Number,
        objects::{AnswerObject, EventObject},
    },
};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{
    cursor::Cursor,
    reply::{self, Reply},
    rpc::{Rpc, undecodable},
};

/// How long a request waits for a change by default. Proxies commonly give up after 60 s.
const DEFAULT_WAIT_MS: u64 = 30_000;

/// How often a waiting request learns whether its member is cut off.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// The size at which an answer takes no further revision.
const FULL_BYTES: usize = 256 << 10;

/// The number of the field `events` in a `WatchResponse`.
const EVENTS_FIELD: u32 = 9;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WatchArgs {
    after_revision: Number,
    cluster_id: Option<Number>,
    #[serde(default)]
    prefix: bool,
    wait_ms: Option<Number>,
}

#[derive(Serialize)]
struct ChangesObject {
    events: Vec<EventObject>,
    revision: Revision,
}

pub async fn watch(rpc: &Rpc, node: &Node, memory: &CallMemory, key: Bytes, args: WatchArgs) -> Reply {
    let cursor = Cursor { cluster: args.cluster_id.map(|Number(id)| id), revision: args.after_revision.0 };
    cursor.check(rpc, node, &key).await?;

    let mut changes = Changes { responses: Vec::new(), bytes: 0, revision: cursor.revision };
    let watch = Watch {
        start_revision: changes.revision.saturating_add(1),
        progress_interval: Some(PROGRESS_INTERVAL),
        ..Watch::new(if args.prefix { KeyRange::prefix(key) } else { KeyRange::key(key) })
    };

    // To finish, ask for a progress report, which follows all events that are available.
    let finish = CancellationToken::new();
    let ask = finish.clone().cancelled_owned().map(|()| Request::Progress(v1::WatchProgress::default()));
    let requests =
        stream::iter([Request::Create(watch.into())]).chain(ask.into_stream()).chain(stream::pending());
    let requests = requests.map(|request| v1::WatchRequest { request: Some(request) });
    let mut responses = rpc.watch(requests).await?;

    let mut waited =
        pin!(sleep(Duration::from_millis(args.wait_ms.map_or(DEFAULT_WAIT_MS, |Number(ms)| ms))));
    let header = loop {
        let encoded = tokio::select! {
            encoded = responses.message() => {
                encoded.map_err(|status| rpc.read_failed(status))?.ok_or(Error::ShuttingDown)?
            }
            () = &mut waited, if !finish.is_cancelled() => {
                finish.cancel();
                continue;
            }
        };

        let (response, has_events) = decode_without_events(&encoded).map_err(undecodable)?;
        if let Some(reason) = response.cancel {
            return Err(convert::error::from_detail(reason, &response.cancel_message).into());
        }
        if response.out_of_touch && changes.responses.is_empty() {
            node.wait_until_in_touch().await?;
        }

        let header = convert::answer::header(response.header)?;
        if !response.created {
            changes.revision = changes.revision.max(header.revision);
        }
        if has_events {
            memory.try_hold_buffer(encoded.len())?;
            changes.bytes += encoded.len();
            changes.responses.push(encoded);
            finish.cancel();
        }
        if changes.bytes >= FULL_BYTES || (response.progress && finish.is_cancelled()) {
            break header;
        }
    };

    // End the watch first, so that it collects no events while the reply waits.
    drop(responses);
    rpc.build(changes.bytes, move || changes.into_reply(header)).await
}

/// The changes that a request has received. They stay encoded until the reply is built, because decoding many events is
/// slow, and takes ten times the memory.
struct Changes {
    /// The encoded `WatchResponse`s that have events.
    responses: Vec<Bytes>,
    bytes: usize,
    revision: Revision,
}

impl Changes {
    fn into_reply(self, header: Header) -> Reply {
        let mut events = Vec::new();
        for response in self.responses {
            for event in v1::WatchResponse::decode(response).map_err(undecodable)?.events {
                events.push(WatchEvent::try_from(event)?.into());
            }
        }

        reply::ok(&AnswerObject::new(header, ChangesObject { events, revision: self.revision }))
    }
}

/// Decodes a response, but skips its events. Also returns whether it has any.
fn decode_without_events(mut encoded: &[u8]) -> Result<(v1::WatchResponse, bool), DecodeError> {
    let mut response = v1::WatchResponse::default();
    let mut has_events = false;

    while !encoded.is_empty() {
        let (field, wire_type) = decode_key(&mut encoded)?;
        if field == EVENTS_FIELD {
            has_events = true;
            skip_field(wire_type, field, &mut encoded, DecodeContext::default())?;
        } else {
            response.merge_field(field, wire_type, &mut encoded, DecodeContext::default())?;
        }
    }
    Ok((response, has_events))
}
