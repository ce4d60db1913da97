//! Free disk space, and which log entries may use it.
//!
//! Each member keeps a reserve, [`free_bytes_min`](quorate_config::Config::free_bytes_min). How much of it
//! an entry may use depends on its [`Purpose`], so that a full disk can still be freed by deletes
//! and compaction. See the table in `purpose`.
//!
//! - The **leader** refuses a command if there is no space for it on its own disk or on too many
//!   followers (`peers`).
//! - A **follower** refuses an append for which it has no space. Raft retries it, so a follower
//!   with a full disk falls behind and catches up later instead of failing.
//!
//! Inodes are tracked as well as bytes, because the log, the state and snapshots all create files.

mod purpose;

use std::{
    fmt, io,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use quorate_types::{Error, NodeId};

pub use self::purpose::Purpose;
use super::wire as pb;

/// The number of inodes to keep free. The state stores each large value in its own file, and writes
/// a few of them at a time.
const INODES_RESERVE: u64 = 16;

/// After this many bytes of entries, the free space is measured again. The last measurement may
/// therefore be too high by this much.
const MEASURE_BYTES: u64 = 512 << 10;

/// An entry can take up this many times its size on disk by the time it is in both the log and the state. The
/// factor is this high because the engine rewrites a whole page for each large value added to it.
const COPIES: u64 = 5;

/// The disk space available to unprivileged processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FreeSpace {
    pub bytes: u64,
    pub inodes: u64,
}

impl FreeSpace {
    pub const UNLIMITED: FreeSpace = FreeSpace { bytes: u64::MAX, inodes: u64::MAX };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    Bytes,
    /// The file system's inodes, of which each file needs one.
    Inodes,
}

impl fmt::Display for Unit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Unit::Bytes => "bytes",
            Unit::Inodes => "inodes",
        })
    }
}

/// A member's free and reserved space, in bytes or inodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reserve {
    pub unit: Unit,
    pub free: u64,
    /// The amount to keep free.
    pub reserve: u64,
}

impl Reserve {
    /// Whether some of the reserve is used up.
    fn is_low(&self) -> bool {
        self.free < self.reserve
    }

    /// The most demanding kind of entry that may be written.
    fn allows(&self) -> Purpose {
        let purposes = [Purpose::Add, Purpose::Keep, Purpose::Reclaim, Purpose::Follow];
        purposes.into_iter().find(|purpose| self.check(*purpose).is_ok()).unwrap_or(Purpose::Lead)
    }

    /// Checks whether an entry may be written.
    pub fn check(&self, purpose: Purpose) -> Result<(), Shortage> {
        let needed = purpose.needs(self.unit, self.reserve);
        if self.free < needed { Err(Shortage { unit: self.unit, free: self.free, needed }) } else { Ok(()) }
    }
}

/// A coarse measure of free space: which entries a member would accept if it were the leader. A greater value
/// means more space.
///
/// Leadership moves only to a member with more headroom. The steps are coarse, so members with equally full
/// disks do not pass leadership back and forth.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Headroom {
    /// Entries up to this purpose fit, but a request of the largest size does not.
    Tight(Purpose),
    /// Every request fits.
    Ample,
}

impl Headroom {
    /// The headroom of a member that sent this [report](DiskSpace::report).
    pub(crate) fn of(report: Option<Reserve>) -> Headroom {
        report.map_or(Headroom::Ample, |reserve| Headroom::Tight(reserve.allows()))
    }
}

impl From<Reserve> for pb::LowSpace {
    fn from(Reserve { unit, free, reserve }: Reserve) -> Self {
        pb::LowSpace { free, reserve, inodes: unit == Unit::Inodes }
    }
}

impl From<pb::LowSpace> for Reserve {
    fn from(pb::LowSpace { free, reserve, inodes }: pb::LowSpace) -> Self {
        Reserve { unit: if inodes { Unit::Inodes } else { Unit::Bytes }, free, reserve }
    }
}

/// A lack of space that prevents a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shortage {
    unit: Unit,
    free: u64,
    needed: u64,
}

impl Shortage {
    /// Converts this into a client error that names `member` as the one that is short of space.
    pub fn on(self, member: NodeId) -> Error {
        let Shortage { unit, free, needed } = self;
        Error::NoSpace { member, unit: unit.to_string(), free, needed }
    }
}

/// The free space on this member's disk.
pub struct DiskSpace {
    probe: Box<dyn Fn() -> io::Result<FreeSpace> + Send + Sync>,
    bytes_reserve: u64,
    /// The maximum size of a request.
    request_bytes_max: u64,
    free_bytes: AtomicU64,
    free_inodes: AtomicU64,
    /// The total size of the entries that this member has proposed, until Raft applies or discards them.
    proposed: Arc<AtomicU64>,
    /// The total size of the leader's entries that this member is appending.
    appending: Arc<AtomicU64>,
    /// The total size of the entries accepted since the last measurement.
    unmeasured: AtomicU64,
    /// Whether the member's files have room to grow and to be rewritten, as the member has last judged it.
    pub has_room: AtomicBool,
}

impl DiskSpace {
    /// Tracks a disk on which `bytes_reserve` should stay free. `probe` measures the free space,
    /// and must be fast. Until it succeeds once, the space counts as unlimited.
    pub fn new(
        bytes_reserve: u64,
        request_bytes_max: usize,
        probe: impl Fn() -> io::Result<FreeSpace> + Send + Sync + 'static,
    ) -> DiskSpace {
        let FreeSpace { bytes, inodes } = probe().unwrap_or(FreeSpace::UNLIMITED);
        DiskSpace {
            probe: Box::new(probe),
            bytes_reserve,
            request_bytes_max: request_bytes_max as u64,
            free_bytes: AtomicU64::new(bytes),
            free_inodes: AtomicU64::new(inodes),
            proposed: Arc::default(),
            appending: Arc::default(),
            unmeasured: AtomicU64::new(0),
            has_room: AtomicBool::new(true),
        }
    }

    /// Measures the free space.
    pub fn measure(&self) -> io::Result<()> {
        self.unmeasured.store(0, Ordering::Relaxed);
        let FreeSpace { bytes, inodes } = (self.probe)()?;
        self.free_bytes.store(bytes, Ordering::Relaxed);
        self.free_inodes.store(inodes, Ordering::Relaxed);
        Ok(())
    }

    /// The free bytes at the last measurement.
    pub fn free_bytes(&self) -> u64 {
        self.free_bytes.load(Ordering::Relaxed)
    }

    /// The free bytes beyond the reserve, or 0 while space [is tight](DiskSpace::is_tight).
    pub fn bytes_left(&self) -> u64 {
        if self.is_tight() { 0 } else { self.free_bytes().saturating_sub(self.bytes_reserve) }
    }

    /// Whether this member should free space, because it would refuse a request of the largest size. Such
    /// refusals begin while free space is still above the reserve. If the member freed space only below the
    /// reserve, they could continue forever.
    pub fn is_tight(&self) -> bool {
        self.reserves_minus(self.request_bytes_max).iter().any(Reserve::is_low)
    }

    /// This member's headroom according to the last measurement. It does not change with the load.
    pub fn headroom(&self) -> Headroom {
        Headroom::of(self.scarcest(self.reserves_minus(0)))
    }

    /// What a follower reports to the leader: nothing, unless its space is tight.
    pub fn report(&self) -> Option<Reserve> {
        self.scarcest(self.reserves())
    }

    /// Returns the more restrictive of the byte and inode reserves, or `None` if neither is short.
    fn scarcest(&self, reserves: [Reserve; 2]) -> Option<Reserve> {
        let is_short = self.is_tight() || reserves.iter().any(Reserve::is_low);
        reserves.into_iter().filter(|_| is_short).min_by_key(Reserve::allows)
    }

    /// Checks whether an entry may be written.
    pub fn check(&self, purpose: Purpose) -> Result<(), Shortage> {
        let reserves = match purpose {
            // A former leader's proposals must not block the appends that commit or discard them.
            Purpose::Follow => self.reserves_minus(self.appending.load(Ordering::Relaxed)),
            _ => self.reserves(),
        };
        reserves.iter().try_for_each(|reserve| reserve.check(purpose))
    }

    /// Checks whether there is space for a snapshot, or a copy of the state, of this size. It may
    /// use most of the reserve, because it frees space once it is complete.
    pub fn check_snapshot(&self, bytes: u64) -> Result<(), Shortage> {
        self.check_beside(Purpose::Follow, bytes)
    }

    /// Checks whether there would still be space for entries with this purpose after writing a file of `bytes` bytes.
    pub fn check_beside(&self, purpose: Purpose, bytes: u64) -> Result<(), Shortage> {
        let [Reserve { unit, free, reserve }, inodes] = self.reserves();
        inodes.check(purpose)?;
        let needed = purpose.needs(unit, reserve).saturating_add(bytes);
        if free < needed { Err(Shortage { unit, free, needed }) } else { Ok(()) }
    }

    /// Reserves space for entries of this size, or fails if there is not enough. Hold the returned
    /// guard until they are written.
    pub fn accept(&self, purpose: Purpose, bytes: usize) -> Result<InFlight, Shortage> {
        let bytes = bytes as u64;
        let total = if purpose == Purpose::Follow { &self.appending } else { &self.proposed };
        total.fetch_add(bytes, Ordering::Relaxed);
        let accepted = InFlight { total: total.clone(), bytes };
        if self.unmeasured.fetch_add(bytes, Ordering::Relaxed) + bytes >= MEASURE_BYTES {
            // If this fails, keep using the previous measurement. The periodic disk check logs the error.
            let _ = self.measure();
        }
        self.check(purpose).map(|()| accepted)
    }

    /// The shortage that prevents adding data, if any, according to the last measurement alone.
    /// Unlike [`DiskSpace::check`], this ignores the entries that are being written, so it does not
    /// change with the load.
    pub fn measured_shortage(&self) -> Option<Shortage> {
        self.reserves_minus(0).iter().find_map(|reserve| reserve.check(Purpose::Add).err())
    }

    fn reserves(&self) -> [Reserve; 2] {
        self.reserves_minus(self.proposed.load(Ordering::Relaxed) + self.appending.load(Ordering::Relaxed))
    }

    fn reserves_minus(&self, in_flight: u64) -> [Reserve; 2] {
        let bytes = self.free_bytes().saturating_sub(in_flight.saturating_mul(COPIES));
        let inodes = self.free_inodes.load(Ordering::Relaxed);
        [
            Reserve { unit: Unit::Bytes, free: bytes, reserve: self.bytes_reserve },
            Reserve { unit: Unit::Inodes, free: inodes, reserve: INODES_RESERVE },
        ]
    }
}

/// Entries that were accepted and are not written yet. Their bytes count as used until this is
/// dropped.
pub struct InFlight {
    total: Arc<AtomicU64>,
    bytes: u64,
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests;
