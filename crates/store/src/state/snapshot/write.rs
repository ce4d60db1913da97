//! Writes a snapshot of a pinned state, concurrently with apply.

use std::{
    io::{self, BufWriter, Write},
    sync::Arc,
};

use quorate_types::mutant::Mutant;
use xxhash_rust::xxh3::Xxh3;

use super::{
    FORMAT, KIND_FOOTER, KIND_HEADER, KIND_LEASES, KIND_RECORDS, KIND_SIGNING_KEY, KIND_TIMES, MAGIC,
    SNAPSHOT_BLOCK_BYTES, SnapshotError, SnapshotHeader,
};
use crate::{
    state::{
        core::Core,
        format::{
            block::{self, BLOCK_BYTES, Block, Packer, RecordId},
            codec::{self, put_bytes, put_log_id, put_varint},
            head::Head,
        },
        leases::{Leases, op::LeaseOp},
        times::RevisionTimes,
    },
    storage::EngineError,
};

/// The state at one instant. Compaction pauses until the pin is dropped, so drop it soon.
pub struct PinnedSnapshot {
    core: Arc<Core>,
    header: SnapshotHeader,
    leases: Leases,
    times: RevisionTimes,
}

impl PinnedSnapshot {
    pub(in crate::state) fn new(core: Arc<Core>) -> PinnedSnapshot {
        core.progress.lock().pins += 1;
        let (header, leases, times) = {
            let published = core.published.read();
            let Head { applied, revision, compact_revision } = published.head;
            let membership = published.membership.clone();
            let header = SnapshotHeader { applied, membership, revision, compact_revision };
            (header, published.leases.clone(), published.times.clone())
        };
        PinnedSnapshot { core, header, leases, times }
    }

    /// Returns the header that the snapshot will have.
    pub fn header(&self) -> &SnapshotHeader {
        &self.header
    }

    /// Hands the engine's data to the operating system, including at least the pinned state. Slow.
    pub fn flush(&self) -> Result<(), EngineError> {
        self.core.engine.flush()
    }

    /// Writes the snapshot and returns its length in bytes. The caller must sync the output. This method is
    /// slow, so do not call it from the task that applies entries.
    pub fn write(&self, out: &mut impl Write) -> Result<u64, SnapshotError> {
        let mut frames = Frames::begin(BufWriter::with_capacity(SNAPSHOT_BLOCK_BYTES, out))?;
        if let Some(key) = self.leases.auth.signing_key() {
            frames.put_uncounted(KIND_SIGNING_KEY, &key.0)?;
        }
        frames.put(KIND_HEADER, &[&encode_header(&self.header)])?;
        let mut packer = Packer::new(SNAPSHOT_BLOCK_BYTES);
        let end = RecordId::end_of(self.header.revision);
        for block in block::scan(&*self.core.engine, RecordId::default(), &end) {
            self.write_block(block?, &mut packer, &mut frames)?;
        }
        packer.finish().iter().try_for_each(|block| frames.put_block(block))?;
        self.write_leases(&mut frames)?;
        self.write_times(&mut frames)?;
        Ok(frames.end()?)
    }

    /// Writes a block unchanged if it can be reused, and repacks its records otherwise.
    fn write_block(
        &self,
        block: Block,
        packer: &mut Packer,
        frames: &mut Frames<impl Write>,
    ) -> Result<(), SnapshotError> {
        let reusable = self.count_if_reusable(&block)?;
        if reusable.is_some() {
            packer.close();
        } else {
            let records = block.records()?.into_iter();
            for record in records.filter(|record| record.meta.main <= self.header.revision) {
                frames.records += 1;
                packer.push(&record);
            }
        }
        packer.take_full().iter().try_for_each(|packed| frames.put_block(packed))?;
        if let Some(records) = reusable {
            frames.records += records;
            frames.put_block(&block)?;
        }
        Ok(())
    }

    /// Returns the number of records in a block that can be written unchanged, meaning that it is at least
    /// half full and all its records belong to the snapshot. Returns `None` for other blocks.
    fn count_if_reusable(&self, block: &Block) -> Result<Option<u64>, SnapshotError> {
        if block.bytes.len() < BLOCK_BYTES / 2 {
            return Ok(None);
        }
        let (records, last) = block.count()?;
        Ok((last.main <= self.header.revision).then_some(records))
    }

    fn write_leases(&self, frames: &mut Frames<impl Write>) -> io::Result<()> {
        let mut body = Vec::new();
        let forgotten =
            |op: &LeaseOp| matches!(op, LeaseOp::Respond { .. }) && Mutant::SessionsForgotten.is_on();
        for op in self.leases.ops().filter(|op| !forgotten(op)) {
            op.encode(&mut body);
            if body.len() >= SNAPSHOT_BLOCK_BYTES {
                frames.put(KIND_LEASES, &[&body])?;
                body.clear();
            }
        }
        if body.is_empty() { Ok(()) } else { frames.put(KIND_LEASES, &[&body]) }
    }

    fn write_times(&self, frames: &mut Frames<impl Write>) -> io::Result<()> {
        let mut body = Vec::new();
        self.times.encode(&mut body);
        if body.is_empty() { Ok(()) } else { frames.put(KIND_TIMES, &[&body]) }
    }
}

impl Drop for PinnedSnapshot {
    fn drop(&mut self) {
        self.core.progress.lock().pins -= 1;
    }
}

fn encode_header(header: &SnapshotHeader) -> Vec<u8> {
    let mut out = Vec::new();
    put_log_id(&mut out, header.applied);
    put_log_id(&mut out, header.membership.as_ref().map(|(at, _)| *at));
    put_bytes(&mut out, header.membership.as_ref().map_or(&[][..], |(_, bytes)| bytes));
    put_varint(&mut out, header.revision);
    put_varint(&mut out, header.compact_revision);
    out
}

/// Writes frames and counts them for the footer.
struct Frames<W> {
    out: W,
    hasher: Xxh3,
    written: u64,
    frames: u64,
    records: u64,
}

impl<W: Write> Frames<W> {
    fn begin(out: W) -> io::Result<Self> {
        let mut frames = Frames { out, hasher: Xxh3::new(), written: 0, frames: 0, records: 0 };
        frames.write(MAGIC)?;
        frames.write(&FORMAT.to_le_bytes())?;
        Ok(frames)
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.hasher.update(bytes);
        self.written += bytes.len() as u64;
        self.out.write_all(bytes)
    }

    /// Writes a frame. Its body consists of `parts`.
    fn put(&mut self, kind: u8, parts: &[&[u8]]) -> io::Result<()> {
        let length = parts.iter().map(|part| part.len()).sum::<usize>();
        let length = u32::try_from(length).map_err(|_| io::Error::other("frame too long"))?.to_le_bytes();
        let checksum = codec::crc32([&[kind][..], &length].into_iter().chain(parts.iter().copied()));
        self.frames += 1;
        self.write(&[kind])?;
        self.write(&length)?;
        self.write(&checksum.to_le_bytes())?;
        parts.iter().try_for_each(|part| self.write(part))
    }

    /// Writes a frame that the footer does not cover.
    fn put_uncounted(&mut self, kind: u8, body: &[u8]) -> io::Result<()> {
        let before = (self.hasher.clone(), self.frames);
        self.put(kind, &[body])?;
        (self.hasher, self.frames) = before;
        Ok(())
    }

    fn put_block(&mut self, block: &Block) -> io::Result<()> {
        let RecordId { main, sub } = block.id;
        self.put(KIND_RECORDS, &[&main.to_be_bytes(), &sub.to_be_bytes(), &block.bytes])
    }

    fn end(mut self) -> io::Result<u64> {
        let mut body = Vec::new();
        put_varint(&mut body, self.records);
        put_varint(&mut body, self.frames);
        body.extend_from_slice(&self.hasher.digest128().to_le_bytes());
        self.put(KIND_FOOTER, &[&body])?;
        self.out.flush()?;
        Ok(self.written)
    }
}
