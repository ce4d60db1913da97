//! Reads all of etcd's keys page by page, in linear time.
//!
//! etcd counts every key in the range of a request, whatever its limit. Pages that are open-ended would therefore
//! take quadratic time. So each page gets an upper bound, from a listing of the keys ahead. Only the listings are
//! open-ended, and their number is fixed.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_etcd_proto::etcdserverpb::{RangeRequest, RangeResponse};
use quorate_types::{KeyRange, KeyValue, Revision};

use super::Stop;

/// The number of keys per page.
const PAGE_KEYS: usize = 200;

/// A listing has this fraction of the keys. Larger ones would cost etcd more memory: before 3.7, it loads the values
/// too.
const LISTINGS: usize = 32;
const LISTING_KEYS_MIN: usize = 5 * PAGE_KEYS;

/// All pairs of a range, in key order.
pub struct Page {
    pub keys: KeyRange,
    /// The last key of the range. `None` if the range is open-ended.
    pub until: Option<Bytes>,
    pub pairs: Vec<KeyValue>,
}

#[derive(Default)]
pub struct Pages {
    /// The last keys of the next pages.
    bounds: VecDeque<Bytes>,
    /// Whether the last listing reached the last key.
    is_listed: bool,
    /// The largest number of keys that a listing has counted.
    keys_counted: usize,
    keys_left: usize,
}

impl Pages {
    /// An estimate of the number of keys that remain to be read.
    pub fn keys_left(&self) -> u64 {
        self.keys_left as u64
    }

    /// Reads the page that follows the key `after`, at `revision`.
    pub async fn next(
        &mut self,
        read: impl AsyncFn(RangeRequest) -> Result<RangeResponse, Stop>,
        revision: Revision,
        after: &[u8],
    ) -> Result<Page, Stop> {
        let start = successor(after);
        while self.bounds.front().is_some_and(|bound| *bound < start) {
            self.bounds.pop_front();
        }
        if self.bounds.is_empty() && !self.is_listed {
            let limit = (self.keys_counted / LISTINGS).max(LISTING_KEYS_MIN);
            self.add_listing(read(RangeRequest { keys_only: true, ..request(&start, None, limit) }).await?);
        }
        let bound = self.bounds.front();
        let answer =
            read(RangeRequest { revision: revision as i64, ..request(&start, bound, PAGE_KEYS) }).await?;
        let pairs: Vec<KeyValue> = answer.kvs.into_iter().map(Into::into).collect();
        // The range may have more keys at this revision than it had in the listing.
        let until = pairs.last().filter(|_| answer.more).map(|pair| &pair.key).or(bound).cloned();
        self.keys_left = self.keys_left.saturating_sub(pairs.len());
        Ok(Page { keys: KeyRange::interval(start, until.as_deref().map(successor)), until, pairs })
    }

    fn add_listing(&mut self, listing: RangeResponse) {
        // Copy the keys, because each would keep the whole answer in memory.
        let last_keys = listing.kvs.chunks(PAGE_KEYS).filter_map(<[_]>::last);
        self.bounds = last_keys.map(|pair| Bytes::copy_from_slice(&pair.key)).collect();
        self.is_listed = !listing.more;
        self.keys_left = listing.count as usize;
        self.keys_counted = self.keys_counted.max(self.keys_left);
    }
}

fn request(start: &Bytes, until: Option<&Bytes>, limit: usize) -> RangeRequest {
    let range_end = until.map_or("\0".into(), |until| successor(until));
    RangeRequest { key: start.clone(), range_end, limit: limit as i64, ..RangeRequest::default() }
}

fn successor(key: &[u8]) -> Bytes {
    [key, b"\0"].concat().into()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use quorate_etcd_proto::mvccpb;

    use super::*;

    /// Reads all pages of `keys`, of which a listing shows only `listed`. Returns how many keys etcd has counted.
    async fn read_all(keys: &[Bytes], listed: &[Bytes]) -> usize {
        let counted = Cell::new(0);
        let etcd = async |request: RangeRequest| {
            let keys = if request.keys_only { listed } else { keys };
            let index = |bound: &Bytes| keys.partition_point(|key| key < bound);
            let end = if request.range_end == "\0" { keys.len() } else { index(&request.range_end) };
            let (found, limit) = (&keys[index(&request.key)..end], request.limit as usize);
            counted.set(counted.get() + found.len());
            let kvs = found
                .iter()
                .take(limit)
                .map(|key| mvccpb::KeyValue { key: key.clone(), ..Default::default() });
            Ok(RangeResponse {
                header: None,
                kvs: kvs.collect(),
                more: found.len() > limit,
                count: found.len() as i64,
            })
        };
        let (mut pages, mut after, mut read) = (Pages::default(), Some(Bytes::new()), Vec::new());
        while let Some(key) = after {
            let page = pages.next(&etcd, 1, &key).await.unwrap();
            assert!(page.pairs.iter().all(|pair| page.keys.contains(&pair.key)));
            read.extend(page.pairs.into_iter().map(|pair| pair.key));
            after = page.until;
        }
        assert_eq!(read, keys);
        counted.get()
    }

    fn keys(count: usize) -> Vec<Bytes> {
        (0..count).map(|number| format!("/registry/pods/default/{number:08}").into()).collect()
    }

    #[tokio::test]
    async fn etcd_counts_each_key_a_bounded_number_of_times() {
        for count in [0, 1, PAGE_KEYS, 40_000, 160_000] {
            let keys = keys(count);
            let counted = read_all(&keys, &keys).await;
            assert!(counted <= 20 * count, "{counted} for {count} keys");
        }
    }

    #[tokio::test]
    async fn keys_that_a_listing_lacks_are_read_too() {
        let keys = keys(3000);
        read_all(&keys, &keys[1000..1300]).await;
    }
}
