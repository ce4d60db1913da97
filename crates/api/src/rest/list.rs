//! Lists a prefix in pages, which all show the same revision.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use quorate_types::{
    KeyRange, Range, RangeAnswer, Revision,
    json::{
        Number,
        objects::{AnswerObject, RangeObject},
    },
};
use serde::{Deserialize, Serialize};

use super::{
    input::invalid,
    kv::GetArgs,
    reply::{self, Reply},
    rpc::Rpc,
};

const DEFAULT_LIMIT: u64 = 1000;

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

pub async fn list(rpc: &Rpc, prefix: Bytes, args: ListArgs) -> Reply {
    let ListArgs { limit, page, keys_only, consistency, max_age_ms, min_revision } = args;
    let limit = limit.map_or(DEFAULT_LIMIT, |Number(limit)| limit);
    let mut range = Range { limit, keys_only, ..Range::new(KeyRange::prefix(prefix.clone())) };
    if let Some(page) = page.filter(|page| !page.is_empty()) {
        let position = parse_page(&page).filter(|(_, last)| last.starts_with(&prefix));
        let (revision, last) =
            position.ok_or_else(|| invalid("page must be a `next_page` of this prefix"))?;
        (range.revision, range.keys.start) = (revision, [&last[..], &[0]].concat().into());
    }
    let (fixed, level) = (range.revision, GetArgs { consistency, max_age_ms, min_revision }.level()?);
    let RangeAnswer { header, result, evidence } = rpc.range(range, level).await?;
    let revision = if fixed == 0 { header.revision } else { fixed };
    let last = result.kvs.last().filter(|_| result.more);
    let next_page = last.map(|last| format!("{revision}.{}", URL_SAFE_NO_PAD.encode(&last.key)));
    let page = PageObject { range: RangeObject::new(result, keys_only), revision, next_page };
    reply::ok(&AnswerObject::read(header, page, evidence))
}

/// Returns the listing's revision, and the last key of the previous page.
fn parse_page(text: &str) -> Option<(Revision, Vec<u8>)> {
    let (revision, last) = text.split_once('.')?;
    Some((revision.parse().ok()?, URL_SAFE_NO_PAD.decode(last).ok()?))
}
