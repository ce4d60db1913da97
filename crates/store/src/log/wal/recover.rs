//! Reads the segments when a log is opened, and distinguishes a torn write from damage.
//!
//! Every group was synced before the next one was written. Only the newest group can therefore be torn by a
//! crash. An invalid frame is treated as torn, and discarded together with everything after it, only if
//! - nothing from a later group follows it, in this segment or a later one, and
//! - at least one of its sectors still consists of zeros, since devices write sectors atomically.
//!
//! Anything else is reported as damage, because the frame may contain an acknowledged entry (Alagappan et
//! al., "Protocol-Aware Recovery for Consensus-Based Storage", FAST 2018, section 3.3).
//!
//! These rules have a blind spot: damage to the newest group is mistaken for a torn write if the damaged
//! frame contains a sector of zeros, either as part of a value or because that sector was lost. The
//! watermark, a separate file that records how far the log was synced, catches this case. If a power failure
//! also lost the watermark update, the state machine is ahead of the log, which the member detects at startup
//! (`node/data_dir/crash_recovery`).

use std::{collections::VecDeque, io, os::unix::fs::FileExt, path::Path};

use bytes::{Bytes, BytesMut};

use super::{
    LOCK_FILE,
    frame::{self, FrameHeader, HEADER_BYTES, Item, SECTOR, SegmentHeader},
    index::{FrameLocation, Index},
    segment::{self, Segment},
};
use crate::log::{
    LogState, Owner, Record, check_owner, damaged,
    watermark::{self, Synced, Watermark},
};

/// The number of a log's first segment.
pub const FIRST_SEGMENT: u64 = 1;

/// The contents of the segments.
#[derive(Debug, Default)]
pub struct Recovered {
    owner: Owner,
    pub state: LogState,
    pub index: Index,
    /// The segments in use, oldest first. New frames are written to the last one.
    pub segments: VecDeque<Segment>,
    pub next_frame: u64,
    /// Whether the first release began the newest segment.
    pub lacks_owner: bool,
    /// The number of the first frame of the newest group.
    group: u64,
    tail: Tail,
}

/// The newest group in the newest segment.
#[derive(Debug, Default)]
struct Tail {
    offset: usize,
    bytes: Vec<u8>,
}

/// Reads all segments, erases a torn write, and removes segments that were prepared but never used.
///
/// # Errors
/// `InvalidData`: the log is damaged. `Unsupported`: it has a newer format. No file was changed.
pub fn recover(dir: &Path, owner: Owner, watermark: &Watermark) -> io::Result<Recovered> {
    let numbers = segment::numbers(dir, &[LOCK_FILE, watermark::FILE])?;
    let mut segments =
        numbers.iter().map(|number| Segment::open(dir, *number)).collect::<io::Result<VecDeque<_>>>()?;

    // Check the format of every segment before replaying any. A newer release may also have written to older segments,
    // and that must not be reported as damage.
    for segment in &segments {
        frame::refuse_newer(&segment.first_sector()?)?;
    }

    // Set aside the segments that were prepared but never written, and replay the rest, oldest first. If the first
    // write to the newest one was torn, that segment also counts as unused.
    let mut recovered = Recovered { owner, ..Recovered::default() };
    let mut buffer = BytesMut::new();
    let mut unused = take_unused(&mut segments, &mut buffer)?;
    while let Some(mut segment) = segments.pop_front() {
        segment.read_into(&mut buffer)?;
        let bytes = buffer.freeze();

        let is_newest = segments.is_empty();
        segment.used = recovered.read_segment(&segment, bytes.clone(), is_newest)?;
        buffer = bytes.try_into_mut().unwrap_or_default();

        match segment.used {
            0 => unused.push(segment),
            _ => recovered.segments.push_back(segment),
        }
    }

    // A purge removes segments only after the header of a later segment is durable. So if the first segment
    // is gone, at least one segment must contain data.
    if recovered.segments.is_empty() && numbers.first().is_some_and(|oldest| *oldest != FIRST_SEGMENT) {
        return Err(damaged("the oldest segment is empty".into()));
    }
    recovered.check_complete()?;
    watermark.check(Synced { records: recovered.next_frame, last: recovered.state.last })?;

    // Change files only after all checks have passed, so that a damaged log stays as it was found.
    recovered.rewrite_tail()?;

    // Remove the newest first, so that a crash partway through leaves no gap in the segment numbers.
    for segment in unused {
        segment.remove()?;
    }

    Ok(recovered)
}

/// Pops trailing all-zero segments and returns them, newest first.
fn take_unused(segments: &mut VecDeque<Segment>, buffer: &mut BytesMut) -> io::Result<Vec<Segment>> {
    let mut unused = Vec::new();
    while let Some(newest) = segments.pop_back() {
        newest.read_into(buffer)?;
        if trimmed_len(buffer) > 0 {
            segments.push_back(newest);
            break;
        }
        unused.push(newest);
    }
    Ok(unused)
}

/// The length of `bytes` without trailing zeros.
fn trimmed_len(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}

impl Recovered {
    /// Applies the frames of a segment. Returns their total size.
    fn read_segment(&mut self, segment: &Segment, bytes: Bytes, is_newest: bool) -> io::Result<usize> {
        let end = trimmed_len(&bytes);
        let mut used = 0;
        let mut group_offset = 0;

        while used < end {
            let rest = bytes.slice(used..);
            let Some((header, body)) = self.intact_frame(&rest, used == 0) else {
                if is_newest && self.is_torn(&rest) {
                    let segment = segment.name();
                    tracing::warn!(segment, offset = used, "discarded a torn write left by a crash");
                    break;
                }
                return Err(damaged(format!("{} is damaged at byte {used}", segment.name())));
            };

            self.apply_frame(segment, used, body)
                .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", segment.name())))?;

            if header.group == header.number {
                group_offset = used;
            }
            self.next_frame = header.number + 1;
            self.group = header.group;
            used += header.frame_size();
        }

        if used == 0 && !is_newest {
            return Err(damaged(format!("{} is empty, but a later segment is not", segment.name())));
        }
        if used > 0 {
            self.tail = Tail { offset: group_offset, bytes: bytes[group_offset..used].to_vec() };
        }
        Ok(used)
    }

    /// Makes everything that was read durable, since a killed process may not have synced it.
    ///
    /// The newest group and the zeros after it are written again before the sync. If an earlier sync failed,
    /// the kernel may consider the pages clean although they never reached the disk. Syncing again without
    /// rewriting them would do nothing (Rebello et al., 2020).
    fn rewrite_tail(&self) -> io::Result<()> {
        let Some(newest) = self.segments.back() else { return Ok(()) };
        newest.file.write_all_at(&self.tail.bytes, self.tail.offset as u64)?;
        newest.file.write_all_at(&vec![0; newest.free()], newest.used as u64)?;
        newest.file.sync_data()
    }

    /// Returns the frame at the beginning of `rest` if it is intact and has the expected number.
    /// The first frame of the oldest segment may have any number.
    fn intact_frame(&self, rest: &Bytes, begins_segment: bool) -> Option<(FrameHeader, Bytes)> {
        let header = FrameHeader::decode(rest)?;
        if header.frame_size() > rest.len() {
            return None;
        }
        let body = rest.slice(HEADER_BYTES..HEADER_BYTES + header.length as usize);

        let is_oldest = begins_segment && self.segments.is_empty();
        let number_matches = header.number == self.next_frame || is_oldest;
        let group_matches = header.group == header.number || (header.group == self.group && !begins_segment);
        (number_matches && group_matches && header.matches(&body)).then_some((header, body))
    }

    /// Whether the broken frame at the beginning of `rest` is a torn write. See the module documentation for
    /// the rules.
    fn is_torn(&self, rest: &[u8]) -> bool {
        let header = FrameHeader::decode(rest).filter(|header| header.number == self.next_frame);
        // Without a readable header, only the first sector is known to belong to the frame.
        let extent = header.map_or(SECTOR, |header| header.frame_size()).min(rest.len());

        // A value can contain bytes that look like a header. Ignore headers whose frame number is too high
        // for this segment.
        let highest = self.next_frame + (rest.len() / SECTOR) as u64;
        let has_later_group = rest[extent..]
            .chunks(SECTOR)
            .filter_map(FrameHeader::decode)
            .filter(|header| header.number > self.next_frame && header.number <= highest)
            .any(|header| header.group > self.next_frame);

        let is_unwritten = |sector: &[u8]| sector.iter().all(|byte| *byte == 0);
        !has_later_group && rest[..extent].chunks(SECTOR).any(is_unwritten)
    }

    fn apply_frame(&mut self, segment: &Segment, offset: usize, body: Bytes) -> io::Result<()> {
        let length = body.len();
        let mut entries: Option<(u64, u64)> = None;

        for (position, item) in frame::decode(body)?.into_iter().enumerate() {
            let is_header = matches!(item, Item::Segment(_));
            let begins_file = position == 0 && offset == 0;
            if is_header != begins_file {
                return Err(damaged("the segment header is not at the beginning of the file".into()));
            }

            match item {
                Item::Segment(header) => self.apply_segment_header(segment, header)?,
                Item::Entry(Record { at, .. }) => {
                    let first = entries.map_or(at.index, |(first, _)| first);
                    entries = Some((first, at.index));
                    self.state.last = Some(at);
                }
                Item::Op(op) => {
                    self.index.apply(&op);
                    self.state.apply(&op);
                }
            }
        }

        if let Some((first, last)) = entries {
            let file = segment.file.clone();
            self.index.push(FrameLocation { first, last, segment: segment.number, file, offset, length });
        }
        Ok(())
    }

    /// Applies a segment header. The oldest header sets the log's initial state, and each later one must
    /// match the state recovered so far.
    fn apply_segment_header(&mut self, segment: &Segment, header: SegmentHeader) -> io::Result<()> {
        if let Some(owner) = header.owner {
            check_owner(owner, self.owner)?;
        }
        self.lacks_owner = header.owner.is_none();

        let is_oldest = self.segments.is_empty();
        if header.segment != segment.number || !(is_oldest || header.state == self.state) {
            return Err(damaged("the segment header does not match the rest of the log".into()));
        }

        self.state = header.state;
        Ok(())
    }

    /// Checks that no entry is missing.
    fn check_complete(&self) -> io::Result<()> {
        let LogState { purged, last, .. } = self.state;
        if self.state.is_empty() {
            return Ok(());
        }

        let bounds = self.index.bounds()?;
        // No segment was ever removed if the first one is still there.
        let has_all = self.segments.front().is_some_and(|oldest| oldest.number == FIRST_SEGMENT);
        let begins = |first: u64| has_all || purged.is_some_and(|at| first <= at.index.saturating_add(1));
        let ends = |end: u64| last.is_some_and(|last| last.index == end);

        if !bounds.is_some_and(|(first, end)| begins(first) && ends(end)) {
            let expected = purged.map_or(0, |purged| purged.index + 1);
            let last = last.map_or(0, |last| last.index);
            return Err(damaged(format!(
                "a segment is missing: the log does not have all entries from {expected} to {last}"
            )));
        }
        Ok(())
    }
}
