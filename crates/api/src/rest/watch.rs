//! Waits for the changes after a revision. An answer has only whole revisions, and says where to go on.

use std::{pin::pin, time::Duration};

use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream};
use prost::Message;
use quorate_common::pb::{
    convert,
    v1::{self, watch_request::Request},
};
use quorate_node::Node;
use quorate_transport::CallMemory;
use quorate_types::{
    Error, KeyRange, Revision, Watch, WatchEvent,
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
    rpc::Rpc,
};

/// How long a request waits for a change by default. Proxies commonly give up after 60 s.
const DEFAULT_WAIT_MS: u64 = 30_000;

/// How often a waiting request learns whether its member is cut off.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// The size at which an answer takes no further revision.
const FULL_BYTES: usize = 256 << 10;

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
    let mut changes = ChangesObject { events: Vec::new(), revision: cursor.revision };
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
    let mut responses = rpc.watch().watch(requests).await?.into_inner();

    let mut waited =
        pin!(sleep(Duration::from_millis(args.wait_ms.map_or(DEFAULT_WAIT_MS, |Number(ms)| ms))));
    let mut bytes = 0;
    loop {
        let response = tokio::select! {
            response = responses.message() => response?.ok_or(Error::ShuttingDown)?,
            () = &mut waited, if !finish.is_cancelled() => {
                finish.cancel();
                continue;
            }
        };
        if let Some(reason) = response.cancel {
            return Err(convert::error::from_detail(reason, &response.cancel_message).into());
        }
        if response.out_of_touch && changes.events.is_empty() {
            node.wait_until_in_touch().await?;
        }
        let header = convert::answer::header(response.header)?;
        if !response.created {
            changes.revision = changes.revision.max(header.revision);
        }
        for event in response.events {
            memory.try_hold_buffer(event.encoded_len())?;
            bytes += event.encoded_len();
            changes.events.push(WatchEvent::try_from(event)?.into());
            finish.cancel();
        }
        if bytes >= FULL_BYTES || (response.progress && finish.is_cancelled()) {
            return reply::ok(&AnswerObject::new(header, changes));
        }
    }
}
