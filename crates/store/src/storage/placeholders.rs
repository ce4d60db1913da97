//! Keeps sled from writing new values three times (docs/adr/0020-sled-eviction.md).
//!
//! A page of sled is rewritten with all its values when it splits, and after every ten changes. The new keys of a large
//! batch are therefore inserted with empty values first. Their pages then split while they are small, and each takes
//! fewer than ten real values afterwards.
//!
//! The placeholders cannot be part of the atomic batch, so they are listed under a key that the batch removes. If that
//! key has survived a crash, the batch has not.

use sled::Db;

use super::Batch;

/// The list of placeholders. Each is a length and a key.
const PENDING: &[u8] = b"\xff\xffplaceholders";

/// A smaller batch mostly fills existing pages, and smaller values cost less to rewrite than a placeholder does.
const PAIRS_MIN: usize = 32;
const VALUE_BYTES_MIN: usize = 1 << 10;

/// Inserts placeholders for `batch` if that pays. `writes` must be applied before anything is read.
pub fn insert(db: &Db, batch: &Batch, writes: &mut sled::Batch) -> sled::Result<()> {
    let puts = batch.ops().iter().filter_map(|(key, value)| Some((key, value.as_ref()?.len())));
    let (pairs, bytes) = puts.clone().fold((0, 0), |(pairs, bytes), (_, length)| (pairs + 1, bytes + length));
    if pairs < PAIRS_MIN || bytes < pairs * VALUE_BYTES_MIN {
        return Ok(());
    }
    let mut list = Vec::new();
    for (key, _) in puts {
        if let Ok(length) = u8::try_from(key.len())
            && !db.contains_key(key)?
        {
            list.push(length);
            list.extend_from_slice(key);
        }
    }
    db.insert(PENDING, &*list)?;
    writes.remove(PENDING);
    keys(&list).try_for_each(|key| db.insert(key, &[]).map(drop))
}

/// Removes the placeholders of a batch that a crash has interrupted.
pub fn remove_leftovers(db: &Db) -> sled::Result<()> {
    let Some(list) = db.get(PENDING)? else { return Ok(()) };
    for key in keys(&list) {
        // An earlier release may have run since, and have stored a real value.
        let _ = db.compare_and_swap(key, Some([]), None::<&[u8]>)?;
    }
    db.remove(PENDING).map(drop)
}

fn keys(mut list: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let length = usize::from(*list.split_off_first()?);
        list.split_off(..length)
    })
}
