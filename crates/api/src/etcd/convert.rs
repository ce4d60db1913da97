//! Conversions of keys, ranges and pairs.

use bytes::Bytes;
use quorate_store::state::EtcdRange;
use quorate_types::{Delete, KeyRange, KeyValue, Put, Range, SortBy};

use super::{
    error::{EtcdError, KEY_EMPTY, LEASE_PROVIDED, SORT_OPTION, VALUE_PROVIDED},
    mvccpb,
    pb::{self, range_request::SortOrder, range_request::SortTarget},
};

/// Converts etcd's `key` and `range_end` into a range, which may be empty. An empty `end` selects only `key`,
/// and a single zero byte means that there is no upper bound.
pub fn key_range(key: Bytes, end: Bytes) -> KeyRange {
    match &end[..] {
        [] => KeyRange::key(key),
        [0] => KeyRange::interval(key, None),
        _ => KeyRange::interval(key, Some(end)),
    }
}

pub fn check_key(key: &Bytes) -> Result<(), EtcdError> {
    if key.is_empty() { Err(KEY_EMPTY) } else { Ok(()) }
}

pub fn check_put(put: &pb::PutRequest) -> Result<(), EtcdError> {
    check_key(&put.key)?;
    if put.ignore_value && !put.value.is_empty() {
        return Err(VALUE_PROVIDED);
    }
    if put.ignore_lease && put.lease != 0 {
        return Err(LEASE_PROVIDED);
    }
    Ok(())
}

pub fn put(put: pb::PutRequest) -> Put {
    Put { key: put.key, value: put.value, lease: put.lease as u64, prev_kv: put.prev_kv }
}

pub fn delete(delete: pb::DeleteRangeRequest) -> Result<Delete, EtcdError> {
    check_key(&delete.key)?;
    Ok(Delete { keys: key_range(delete.key, delete.range_end), prev_kv: delete.prev_kv })
}

/// Converts a range request. Negative revisions and limits count as 0. Transactions refuse negative revisions
/// before calling this function.
pub fn range(request: pb::RangeRequest) -> Result<EtcdRange, EtcdError> {
    check_key(&request.key)?;
    let order = SortOrder::try_from(request.sort_order).map_err(|_| SORT_OPTION)?;
    let target = SortTarget::try_from(request.sort_target).map_err(|_| SORT_OPTION)?;

    let non_negative = |number: i64| number.max(0) as u64;
    let mut range = Range {
        keys: key_range(request.key, request.range_end),
        revision: non_negative(request.revision),
        limit: non_negative(request.limit),
        sort_by: match target {
            SortTarget::Key => SortBy::Key,
            SortTarget::Version => SortBy::Version,
            SortTarget::Create => SortBy::CreateRevision,
            SortTarget::Mod => SortBy::ModRevision,
            SortTarget::Value => SortBy::Value,
        },
        descending: order == SortOrder::Descend,
        keys_only: request.keys_only,
        count_only: request.count_only,
        min_mod_revision: non_negative(request.min_mod_revision),
        max_mod_revision: non_negative(request.max_mod_revision),
        min_create_revision: non_negative(request.min_create_revision),
        max_create_revision: non_negative(request.max_create_revision),
    };

    if request.max_mod_revision < 0 || request.max_create_revision < 0 {
        // Every revision exceeds a negative maximum, so set a filter that matches nothing.
        range.min_mod_revision = u64::MAX;
    }

    let has_no_order = order == SortOrder::None && target != SortTarget::Key;
    let sorts_page = has_no_order && range.limit > 0 && !range.has_revision_bounds();
    Ok(EtcdRange { range, sorts_page })
}

pub fn pairs(pairs: Vec<KeyValue>) -> Vec<mvccpb::KeyValue> {
    pairs.into_iter().map(Into::into).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_end_has_three_meanings() {
        let range = |end: &'static [u8]| key_range("b".into(), Bytes::from_static(end));
        assert_eq!(range(b""), KeyRange::key("b"));
        assert_eq!(range(b"\0"), KeyRange::interval("b", None));
        assert!(range(b"a").is_empty());
    }

    #[test]
    fn an_unknown_sort_option_is_refused() {
        let request = |sort_order, sort_target| {
            range(pb::RangeRequest { key: "a".into(), sort_order, sort_target, ..Default::default() })
        };
        assert!(request(2, 4).is_ok());
        assert_eq!((request(3, 0), request(0, 5)), (Err(SORT_OPTION), Err(SORT_OPTION)));
    }
}
