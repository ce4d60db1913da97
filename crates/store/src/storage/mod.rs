//! The ordered key-value engine below the state machine.
//!
//! [`Engine`] has two implementations that must agree, [`SledEngine`] and [`MemoryEngine`]. A [`WriteBuffer`]
//! sits in front of the on-disk engine.
//!
//! The engine is *not* the durability boundary. Acknowledged writes are in a quorum of Raft logs.
//! The engine is a materialized view that can be rebuilt from the newest snapshot and the log at
//! any time.

pub(crate) mod eviction;
mod generations;
mod keys;
mod memory;
mod placeholders;
mod sled;
#[cfg(test)]
mod tests;
mod write_buffer;

pub use self::{
    generations::{DiskGenerations, FreshGeneration, Generations, MemoryGenerations},
    keys::Key,
    memory::MemoryEngine,
    sled::SledEngine,
    write_buffer::WriteBuffer,
};

use std::io;

use bytes::Bytes;

/// An atomic set of writes. A later operation on a key overrides an earlier one.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    ops: Vec<(Bytes, Option<Bytes>)>,
}

impl Batch {
    pub fn put(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.ops.push((key.into(), Some(value.into())));
    }

    pub fn delete(&mut self, key: impl Into<Bytes>) {
        self.ops.push((key.into(), None));
    }

    /// The operations in order. `None` deletes the key.
    pub fn ops(&self) -> &[(Bytes, Option<Bytes>)] {
        &self.ops
    }
}

/// A storage engine error. It is fatal to the state machine that uses the engine, but only
/// [`EngineError::Damaged`] means that the data is bad.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// An operation failed because of a full disk, a missing permission, or a hardware fault. The data is
    /// unchanged.
    #[error("cannot {what}: {error}")]
    Io { what: String, error: io::Error },
    /// The data cannot be decoded, or the engine reported corruption.
    #[error("storage engine: {0}")]
    Damaged(String),
}

impl EngineError {
    /// Returns an error of the same kind with the same message. `io::Error` cannot be cloned.
    fn duplicate(&self) -> EngineError {
        match self {
            EngineError::Io { what, error } => failed(what)(io::Error::new(error.kind(), error.to_string())),
            EngineError::Damaged(why) => EngineError::Damaged(why.clone()),
        }
    }
}

/// Converts an OS error. `what` is the operation that failed.
fn failed(what: &str) -> impl Fn(io::Error) -> EngineError + Copy {
    move |error| EngineError::Io { what: what.to_owned(), error }
}

/// A key and its value.
pub type Pair = (Bytes, Bytes);

pub type Pairs<'a> = Box<dyn Iterator<Item = Result<Pair, EngineError>> + 'a>;

/// An ordered map from bytes to bytes with atomic batches.
///
/// Reads can run concurrently with a write. Each read sees either the whole batch or none of it.
pub trait Engine: Send + Sync + 'static {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError>;

    /// Returns the pair with the greatest key that is not greater than `key`.
    fn floor(&self, key: &[u8]) -> Result<Option<Pair>, EngineError>;

    /// Returns all pairs with `from <= key < to`, in order.
    fn scan(&self, from: &[u8], to: &[u8]) -> Pairs<'_>;

    /// Applies a batch atomically. After a crash, the engine holds the effects of a prefix of all
    /// batches.
    fn write(&self, batch: &Batch) -> Result<(), EngineError>;

    /// Whether reading a single pair can take milliseconds.
    fn has_slow_reads(&self) -> bool {
        false
    }

    /// Whether the engine can take a batch without blocking on earlier ones.
    fn has_capacity(&self) -> bool {
        true
    }

    /// Returns how full the engine's write buffer is. At 1, writes block.
    fn buffer_fill(&self) -> f64 {
        0.0
    }

    /// Writes out buffered batches, so that the engine has capacity again. Slow.
    fn drain(&self) -> Result<(), EngineError> {
        Ok(())
    }

    /// Hands everything written so far to the operating system, so that it survives a process crash. Slow: do
    /// not call this while applying entries.
    fn flush(&self) -> Result<(), EngineError>;

    /// The approximate size in bytes, on disk or in memory.
    fn size(&self) -> u64;
}
