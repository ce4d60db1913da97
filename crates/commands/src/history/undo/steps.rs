//! The steps of a plan. A large plan is kept in a temporary file, which has no name and vanishes with the process.

use std::{
    env,
    io::{self, BufReader, BufWriter, Read, Seek, Write},
    iter,
};

use bytes::Bytes;
use prost::{Enumeration, Message};
use quorate_types::{KeyValue, LeaseId, Revision};
use tempfile::{SpooledTempFile, spooled_tempfile};

use crate::{
    Failure,
    transfer::{BATCH_BYTES, BATCH_PAIRS},
};

/// A plan up to this size stays in memory.
const MEMORY_BYTES_MAX: usize = 16 << 20;

/// What happens to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Enumeration)]
#[repr(i32)]
pub(super) enum Action {
    Restore = 0,
    Delete = 1,
    /// An unnamed revision has changed the key again.
    Conflict = 2,
    /// The cluster's limits reject the old value.
    TooLarge = 3,
    /// The key is an entry in the queue of a lock.
    LeaveLockEntry = 4,
    /// Writing the key would rewind a `--once-per` record.
    LeaveRecord = 5,
    /// The key was created or taken over on a lease.
    LeaveOnLease = 6,
    /// The lease of the old value has ended.
    LeaveExpired = 7,
    /// The user may not attach keys to the lease of the old value.
    LeaveDenied = 8,
}

/// What to do with one key.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Step {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// The old value, or `None` if the key did not exist.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub value: Option<Bytes>,
    /// The mod revision that the key must still have. 0 means that it must be missing.
    #[prost(uint64, tag = "3")]
    pub mod_revision: Revision,
    #[prost(enumeration = "Action", tag = "4")]
    pub action: i32,
    /// The lease of the old value, or 0.
    #[prost(uint64, tag = "5")]
    pub lease: LeaseId,
    /// The value that the key has now. Only a dry run keeps it.
    #[prost(bytes = "bytes", optional, tag = "6")]
    pub current_value: Option<Bytes>,
}

pub(super) struct StepWriter {
    file: BufWriter<SpooledTempFile>,
    count: u64,
}

pub(super) struct Steps {
    file: SpooledTempFile,
    pub count: u64,
}

impl StepWriter {
    pub fn new() -> StepWriter {
        StepWriter { file: BufWriter::new(spooled_tempfile(MEMORY_BYTES_MAX)), count: 0 }
    }

    pub fn push(&mut self, step: &Step) -> Result<(), Failure> {
        let encoded = step.encode_to_vec();
        self.file.write_all(&encoded.len().to_le_bytes()).map_err(failure)?;
        self.file.write_all(&encoded).map_err(failure)?;
        self.count += 1;
        Ok(())
    }

    pub fn finish(self) -> Result<Steps, Failure> {
        let file = self.file.into_inner().map_err(|error| failure(error.into_error()))?;
        Ok(Steps { file, count: self.count })
    }
}

impl Steps {
    /// Reads all steps from the first, in batches of the size of a transaction.
    pub fn batches(&mut self) -> Result<impl Iterator<Item = Result<Vec<Step>, Failure>>, Failure> {
        self.file.rewind().map_err(failure)?;
        let mut file = BufReader::new(&mut self.file);
        let mut steps = (0..self.count).map(move |_| read(&mut file)).peekable();

        Ok(iter::from_fn(move || {
            let (mut batch, mut bytes) = (Vec::new(), 0);
            while batch.len() < BATCH_PAIRS
                && let Some(next) = steps.peek()
            {
                bytes += next.as_ref().map_or(0, Step::bytes);
                if bytes > BATCH_BYTES && !batch.is_empty() {
                    break;
                }
                batch.extend(steps.next());
            }
            (!batch.is_empty()).then(|| batch.into_iter().collect::<io::Result<_>>().map_err(failure))
        }))
    }
}

impl Step {
    pub fn is_write(&self) -> bool {
        matches!(self.action(), Action::Restore | Action::Delete)
    }

    /// Whether the step attaches its key to a lease.
    pub fn needs_lease(&self) -> bool {
        self.lease != 0 && self.action() == Action::Restore
    }

    /// Whether a key is as this step would leave it. `None` stands for a missing key.
    pub fn has_led_to(&self, pair: Option<&KeyValue>) -> bool {
        pair.map(|pair| (&pair.value, pair.lease)) == self.value.as_ref().map(|value| (value, self.lease))
    }

    /// Returns the step's share of a batch. A transaction has the key in its condition too.
    fn bytes(&self) -> usize {
        let values = [&self.value, &self.current_value].into_iter().flatten();
        2 * self.key.len() + values.map(Bytes::len).sum::<usize>()
    }
}

fn read(file: &mut impl Read) -> io::Result<Step> {
    let mut length = [0; size_of::<usize>()];
    file.read_exact(&mut length)?;

    let mut encoded = vec![0; usize::from_le_bytes(length)];
    file.read_exact(&mut encoded)?;
    Step::decode(Bytes::from(encoded)).map_err(io::Error::other)
}

fn failure(error: io::Error) -> Failure {
    let folder = env::temp_dir();
    Failure::other(format!(
        "cannot keep the old values in a temporary file in {}: {error}; set TMPDIR to a folder with enough room",
        folder.display()
    ))
}
