//! Bounds sled's page cache, which sled 0.34.7 does not do itself (docs/adr/0020-sled-eviction.md).
//!
//! sled splits its cache into 256 shards by page id. A shard evicts only once per 64 accesses, and never
//! evicts its most recent page. A scan accesses each page only once, so it triggers few evictions and leaves
//! thousands of pages in memory. In addition, sled counts a page of large values as just a few bytes, so it
//! hardly ever evicts such a page.
//!
//! The engine therefore sets sled's cache capacity to the minimum, and keeps one tiny *decoy* page in each
//! shard. Reading a decoy 65 times makes it the most recent page and triggers an eviction, which empties the
//! shard. The shards are emptied in turn as data passes through the engine.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use sled::{Db, Tree};

const SHARDS: u64 = 256;

/// The smallest cache capacity that sled accepts, in bytes.
pub const NO_CAPACITY: u64 = SHARDS;

/// The number of reads that force an eviction. A shard queues 64 accesses and processes them when the next
/// one arrives.
const READS_TO_EVICT: usize = 65;

/// The number of decoy keys per page. When keys are inserted in order, each page split leaves this many keys
/// in the left page.
const KEYS_PER_PAGE: u64 = 9;

/// Empties the shards of sled's cache in turn.
pub struct Evictor {
    decoys: Tree,
    /// One shard is emptied each time this many bytes have been read or written.
    step_bytes: u64,
    total_bytes: AtomicU64,
}

impl Evictor {
    /// Creates the decoys if they are missing. Call this before anything else is written, so that the decoy
    /// pages get consecutive ids and cover all shards.
    pub fn open(db: &Db, cache_bytes: u64) -> sled::Result<Evictor> {
        let decoys = db.open_tree("decoys")?;
        let last = SHARDS * KEYS_PER_PAGE;
        if !decoys.contains_key(last.to_be_bytes())? {
            for key in 0..=last {
                decoys.insert(key.to_be_bytes(), &[])?;
            }
        }
        Ok(Evictor {
            decoys,
            step_bytes: cache_bytes.div_ceil(SHARDS).max(1),
            total_bytes: AtomicU64::new(0),
        })
    }

    /// Records that `bytes` were read or written, and empties the shards that are due. Emptying a shard takes
    /// about 30 µs.
    pub fn record(&self, bytes: usize) -> sled::Result<()> {
        let before = self.total_bytes.fetch_add(bytes as u64, Relaxed);
        let due = before / self.step_bytes..(before + bytes as u64) / self.step_bytes;
        for turn in due.take(SHARDS as usize) {
            let decoy = (turn % SHARDS * KEYS_PER_PAGE).to_be_bytes();
            for _ in 0..READS_TO_EVICT {
                self.decoys.get(decoy)?;
            }
        }
        Ok(())
    }
}
