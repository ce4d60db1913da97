//! The in-memory index that maps each entry to its segment and frame.

use std::{collections::VecDeque, fs::File, io, os::unix::fs::FileExt, sync::Arc};

use super::frame::{self, FrameHeader, HEADER_BYTES, Item};
use crate::log::{LogOp, Record, damaged};

/// The location of a frame that holds entries.
#[derive(Clone, Debug)]
pub struct FrameLocation {
    /// The index of the first entry.
    pub first: u64,
    /// The index of the last entry. Any later entries in the frame have been truncated.
    pub last: u64,
    pub segment: u64,
    pub file: Arc<File>,
    pub offset: usize,
    /// The size of the frame's body.
    pub length: usize,
}

/// The locations of all entries, in order.
#[derive(Debug, Default)]
pub struct Index {
    frames: VecDeque<FrameLocation>,
}

impl Index {
    pub fn push(&mut self, frame: FrameLocation) {
        self.frames.push_back(frame);
    }

    /// Applies a truncation or purge. Other operations have no effect.
    pub fn apply(&mut self, op: &LogOp) {
        match op {
            LogOp::Truncate(last) => {
                let next = last.map_or(0, |last| last.index + 1);
                while self.frames.pop_back_if(|frame| frame.first >= next).is_some() {}
                if let Some(frame) = self.frames.back_mut() {
                    frame.last = frame.last.min(next.saturating_sub(1));
                }
            }
            LogOp::Purge(upto) => {
                while self.frames.pop_front_if(|frame| frame.last <= upto.index).is_some() {}
            }
            LogOp::Append(_) | LogOp::Vote(_) | LogOp::Committed(_) => {}
        }
    }

    /// The oldest frame that holds entries.
    pub fn first(&self) -> Option<&FrameLocation> {
        self.frames.front()
    }

    /// The first and the last index, or `None` if there are no entries.
    ///
    /// # Errors
    /// `InvalidData`: entries between them are missing.
    pub fn bounds(&self) -> io::Result<Option<(u64, u64)>> {
        for (one, next) in self.frames.iter().zip(self.frames.iter().skip(1)) {
            let expected = one.last.saturating_add(1);
            if next.first != expected {
                return Err(damaged(format!("entry {expected} is missing: found {} instead", next.first)));
            }
        }

        let first = self.frames.front();
        let last = self.frames.back();
        Ok(first.zip(last).map(|(first, last)| (first.first, last.last)))
    }

    /// Finds the frame that holds entry `index`.
    pub fn find(&self, index: u64) -> Option<FrameLocation> {
        let found = self.frames.partition_point(|frame| frame.last < index);
        self.frames.get(found).cloned()
    }
}

impl FrameLocation {
    /// Reads the entries of this frame that were not truncated.
    ///
    /// # Errors
    /// `InvalidData`: the frame is damaged.
    pub fn read(&self) -> io::Result<Vec<Record>> {
        let mut bytes = vec![0; HEADER_BYTES + self.length];
        self.file.read_exact_at(&mut bytes, self.offset as u64)?;

        let header = FrameHeader::decode(&bytes);
        let body = bytes::Bytes::from(bytes).slice(HEADER_BYTES..);
        if !header.is_some_and(|header| header.matches(&body)) {
            return Err(damaged(format!("entries {} to {} are damaged", self.first, self.last)));
        }

        let entry = |item| match item {
            Item::Entry(record) if record.at.index <= self.last => Some(record),
            _ => None,
        };
        Ok(frame::decode(body)?.into_iter().filter_map(entry).collect())
    }
}
