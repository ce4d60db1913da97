//! Lists a prefix in pages, which all show the same revision.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use quorate_node::Node;
use quorate_types::{
    ClusterId, KeyRange, Range, RangeAnswer, Revision,
    json::{
        Number,
        objects::{AnswerObject, RangeObject},
    },
};
use serde::{Deserialize, Serialize};

use super::{
    cursor::Cursor,
    input::invalid,
    kv::GetArgs,
    reply::{self, Reply},
    rpc::Rpc,
};

const DEFAULT_LIMIT: u64 = 1000;

/// Separates the last key from the cluster's id in a page token.
const SEPARATOR: [u8; 4] = [0; 4];

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ListArgs {
    limit: Option<Number>,
    page: Option<String>,
    keys_only: bool,
    consistency: Option<String>,
    max_age_ms: Option<Number>,
    min_revision: Option<Number>,
}

#[derive(Serialize)]
struct PageObject {
    #[serde(flatten)]
    range: RangeObject,
    revision: Revision,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_page: Option<String>,
}

pub async fn list(rpc: &Rpc, node: &Node, prefix: Bytes, args: ListArgs) -> Reply {
    let ListArgs { limit, page, keys_only, consistency, max_age_ms, min_revision } = args;
    let limit = limit.map_or(DEFAULT_LIMIT, |Number(limit)| limit);
    let mut range = Range { limit, keys_only, ..Range::new(KeyRange::prefix(prefix.clone())) };
    if let Some(page) = page.filter(|page| !page.is_empty()) {
        let position = parse_page(&page).filter(|(_, last)| last.starts_with(&prefix));
        let (cursor, last) = position.ok_or_else(|| invalid("page must be a `next_page` of this prefix"))?;
        cursor.check(rpc, node, &prefix).await?;
        (range.revision, range.keys.start) = (cursor.revision, after(&last));
    }
    let (fixed, level) = (range.revision, GetArgs { consistency, max_age_ms, min_revision }.level()?);
    rpc.reply_from_range(range, level, move |answer| as_page(answer, fixed, keys_only)).await
}

/// Formats a page. `fixed` is the revision of the earlier pages, or 0 if this is the first.
fn as_page(RangeAnswer { header, result, evidence }: RangeAnswer, fixed: Revision, keys_only: bool) -> Reply {
    let revision = if fixed == 0 { header.revision } else { fixed };
    let last = result.kvs.last().filter(|_| result.more);
    let next_page = last.map(|last| page_token(header.cluster_id, revision, &last.key));
    let page = PageObject { range: RangeObject::new(result, keys_only), revision, next_page };
    reply::ok(&AnswerObject::read(header, page, evidence))
}

fn after(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

/// Returns `REVISION.KEY`, with the cluster's id appended to the key.
fn page_token(cluster: ClusterId, revision: Revision, last: &[u8]) -> String {
    let position = [last, &SEPARATOR, &cluster.to_be_bytes()].concat();
    format!("{revision}.{}", URL_SAFE_NO_PAD.encode(position))
}

/// Returns the listing's cluster and revision, and the last key of the previous page.
fn parse_page(text: &str) -> Option<(Cursor, Vec<u8>)> {
    let (digits, position) = text.split_once('.')?;
    let (revision, position) = (digits.parse().ok()?, URL_SAFE_NO_PAD.decode(position).ok()?);
    let (last, id) = position.split_last_chunk()?;
    let cluster = Some(ClusterId::from_be_bytes(*id));
    Some((Cursor { cluster, revision }, last.strip_suffix(&SEPARATOR)?.to_vec()))
}
