//! The compact forms in which the index keeps the metadata of a key's changes.

use std::iter;

use quorate_types::LeaseId;

use crate::state::format::block::{RecordId, RecordMeta};

/// The room for the later changes of a run, chosen so that a run takes 64 bytes.
const STEPS_BYTES: usize = 23;

/// The flags of an encoded step. They share a varint with the distance between the revisions.
const DELETES: u64 = 1;
const CHANGES_LEASE: u64 = 2;
const FLAG_BITS: u32 = 2;

/// A [`RecordMeta`] in 40 bytes instead of 48. Revisions stay below 2^56, and versions below 2^48.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Packed {
    lease: LeaseId,
    sub: u32,
    main: [u8; 7],
    create: [u8; 7],
    modified: [u8; 7],
    version: [u8; 6],
    tombstone: bool,
}

impl From<RecordMeta> for Packed {
    fn from(RecordMeta { main, create, modified, version, lease, sub, tombstone }: RecordMeta) -> Packed {
        let [main, create, modified] = [main, create, modified].map(narrow);
        Packed { lease, sub, main, create, modified, version: narrow(version), tombstone }
    }
}

impl Packed {
    pub fn unpack(self) -> RecordMeta {
        let Packed { lease, sub, main, create, modified, version, tombstone } = self;
        let [main, create, modified] = [main, create, modified].map(widen);
        RecordMeta { main, create, modified, version: widen(version), lease, sub, tombstone }
    }
}

fn narrow<const N: usize>(number: u64) -> [u8; N] {
    let mut bytes = [0; N];
    bytes.copy_from_slice(&number.to_le_bytes()[..N]);
    bytes
}

fn widen<const N: usize>(narrow: [u8; N]) -> u64 {
    let mut bytes = [0; 8];
    bytes[..N].copy_from_slice(&narrow);
    u64::from_le_bytes(bytes)
}

/// Consecutive changes to a key: one in full, and as many [steps](Step) from there as fit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Run {
    first: Packed,
    /// The encoded steps, of which `len` bytes are used.
    steps: [u8; STEPS_BYTES],
    len: u8,
}

impl Run {
    pub fn new(first: Packed) -> Run {
        Run { first, steps: [0; STEPS_BYTES], len: 0 }
    }

    pub fn first_id(&self) -> RecordId {
        RecordId { main: widen(self.first.main), sub: self.first.sub }
    }

    pub fn changes(&self) -> impl Iterator<Item = RecordMeta> {
        let mut steps = &self.steps[..self.len.into()];
        iter::successors(Some(self.first.unpack()), move |last| Some(Step::decode(&mut steps)?.after(last)))
    }

    /// Appends a change. Returns false if the run is full, or if no step leads to the change, as for an imported pair.
    pub fn push(&mut self, change: RecordMeta) -> bool {
        let Some(step) = self.changes().last().and_then(|last| Step::between(&last, &change)) else {
            return false;
        };

        let mut room = &mut self.steps[self.len.into()..];
        let fits = step.encode(&mut room).is_some();
        if fits {
            self.len = (STEPS_BYTES - room.len()) as u8;
        }
        fits
    }
}

/// A put or a delete, reduced to what the key's previous change does not imply.
struct Step {
    /// The distance from the previous change's revision.
    revisions: u64,
    sub: u32,
    deletes: bool,
    /// The lease of a put, if it differs from the previous change's.
    lease: Option<LeaseId>,
}

impl Step {
    fn between(last: &RecordMeta, change: &RecordMeta) -> Option<Step> {
        let step = Step {
            revisions: change.main.checked_sub(last.main)?,
            sub: change.sub,
            deletes: change.tombstone,
            lease: (!change.tombstone && change.lease != last.lease).then_some(change.lease),
        };
        (step.after(last) == *change).then_some(step)
    }

    /// Returns the change that this step makes after `last`.
    fn after(&self, last: &RecordMeta) -> RecordMeta {
        let main = last.main + self.revisions;
        if self.deletes {
            return RecordMeta::tombstone(RecordId { main, sub: self.sub });
        }

        // A tombstone has version 0 and no lease.
        RecordMeta {
            main,
            sub: self.sub,
            create: if last.tombstone { main } else { last.create },
            modified: main,
            version: last.version + 1,
            lease: self.lease.unwrap_or(last.lease),
            tombstone: false,
        }
    }

    /// Writes the step to the front of `room`, and advances past it. Returns `None` if it does not fit.
    fn encode(&self, room: &mut &mut [u8]) -> Option<()> {
        let deletes = if self.deletes { DELETES } else { 0 };
        let changes_lease = if self.lease.is_some() { CHANGES_LEASE } else { 0 };

        put_varint(room, self.revisions << FLAG_BITS | changes_lease | deletes)?;
        put_varint(room, self.sub.into())?;
        self.lease.map_or(Some(()), |lease| put_varint(room, lease))
    }

    /// Takes the first step off `steps`, if there is one.
    fn decode(steps: &mut &[u8]) -> Option<Step> {
        let tag = take_varint(steps)?;
        let sub = take_varint(steps)? as u32;
        let lease = if tag & CHANGES_LEASE != 0 { Some(take_varint(steps)?) } else { None };
        Some(Step { revisions: tag >> FLAG_BITS, sub, deletes: tag & DELETES != 0, lease })
    }
}

/// Writes a LEB128 integer into a fixed buffer. The state's codec would need an allocation for each change.
fn put_varint(room: &mut &mut [u8], mut number: u64) -> Option<()> {
    while number >= 0x80 {
        *room.split_off_first_mut()? = number as u8 | 0x80;
        number >>= 7;
    }
    *room.split_off_first_mut()? = number as u8;
    Some(())
}

fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let (mut number, mut shift) = (0, 0);
    loop {
        let byte = *bytes.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
        shift += 7;
    }
}
