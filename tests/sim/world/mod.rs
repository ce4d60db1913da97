//! The simulated world: members with their disks and clocks, the network, and the records from
//! which invariants are checked.

mod bandwidth;
mod clock;
mod disk;
mod engine;
mod ledger;
mod member;
mod net;
mod trace;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use quorate_common::env::Env;

pub use self::{
    bandwidth::BANDWIDTH_MIN,
    clock::SimClock,
    disk::{Broken, Flip, Loss, SimDisk, SimStores},
    ledger::{Entry as LedgerEntry, Ledger},
    member::{COPY, Member, MemberCopy, Stray, client_addr, compare, copy_files, host},
    net::{SimNet, set_keepalive, swap_names},
    trace::{Trace, WireHash},
};

pub fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Simulated time since the start.
pub fn now() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}

/// Joins a call and an active fault in the name of a coverage count, as in "put ok during loss".
pub const DURING: &str = " during ";

/// The members of a world, and the links between them.
#[derive(Clone, Copy, Debug)]
pub struct Layout {
    pub founders: u64,
    /// Number of members that may join the cluster later.
    pub joiners: u64,
    /// The bytes per second that one member can send to another. `None` means no limit.
    pub bandwidth: Option<u64>,
    pub local_reads: LocalReads,
}

/// The members that have local reads on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum LocalReads {
    None,
    /// Those with an odd id.
    Some,
    All,
}

impl LocalReads {
    fn includes(self, id: u64) -> bool {
        self == LocalReads::All || (self == LocalReads::Some && id % 2 == 1)
    }
}

/// The state shared by a simulation's members, clients, faults and invariants.
pub struct World {
    pub trace: Trace,
    pub ledger: Ledger,
    /// The founding members, and those that may join later.
    pub members: Vec<Arc<Member>>,
    pub layout: Layout,
    coverage: Mutex<BTreeMap<String, u64>>,
    /// The faults that are active now.
    faults: Mutex<BTreeSet<&'static str>>,
    dir: PathBuf,
}

impl World {
    /// Creates a world of members that have never run. `keep_lines` records the timeline for printing.
    pub fn new(seed: u64, layout: Layout, keep_lines: bool) -> Arc<World> {
        swap_names(None);
        set_keepalive(None);
        let trace = Trace::new(keep_lines);
        let dir = fresh_dir(seed);
        let ledger = Ledger::new(trace.clone());
        let members =
            (1..=layout.founders + layout.joiners).map(|id| Member::new(id, layout, seed, &dir)).collect();
        let world = Arc::new(World {
            trace,
            ledger,
            members,
            layout,
            coverage: Mutex::default(),
            faults: Mutex::default(),
            dir,
        });
        for member in &world.members {
            member.enter(&world);
        }
        world
    }

    /// Counts an event. A sweep lists the expected events that never occurred.
    pub fn cover(&self, cell: impl Into<String>) {
        let mut coverage = self.coverage.lock().unwrap_or_else(PoisonError::into_inner);
        *coverage.entry(cell.into()).or_default() += 1;
    }

    /// Counts the outcome of a call, both overall and per active fault.
    pub fn cover_call(&self, kind: &str, outcome: &str) {
        let cell = format!("{kind} {outcome}");
        for fault in self.faults.lock().unwrap_or_else(PoisonError::into_inner).iter() {
            self.cover(format!("{cell}{DURING}{fault}"));
        }
        self.cover(cell);
    }

    /// Sets the active faults.
    pub fn faults(&self, faults: impl Iterator<Item = &'static str>) {
        *self.faults.lock().unwrap_or_else(PoisonError::into_inner) = faults.collect();
    }

    /// The number of occurrences of each event.
    pub fn coverage(&self) -> BTreeMap<String, u64> {
        let mut coverage = self.coverage.lock().unwrap_or_else(PoisonError::into_inner).clone();
        coverage.insert("elections".to_owned(), self.ledger.elections() as u64);
        coverage
    }

    /// How many members can be lost permanently. Membership changes can leave as few as three voters.
    pub fn losses_max(&self) -> usize {
        if self.grows() { 1 } else { self.layout.founders as usize / 2 }
    }

    /// Whether members may join.
    pub fn grows(&self) -> bool {
        self.layout.joiners > 0
    }

    pub fn member(&self, id: u64) -> &Arc<Member> {
        &self.members[id as usize - 1]
    }

    /// The clock, network and random numbers of a client.
    pub fn client_env(&self) -> Env {
        Env::new(
            Arc::new(SimClock::default()),
            Arc::new(SimNet::default()),
            Arc::new(quorate_common::env::random),
        )
    }
}

impl Drop for World {
    fn drop(&mut self) {
        // Ignore errors: a leftover directory only wastes space.
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

/// A directory for identities and snapshots, in memory if possible.
pub fn fresh_dir(seed: u64) -> PathBuf {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    let memory = Path::new("/dev/shm");
    let base = if memory.is_dir() { memory.to_owned() } else { std::env::temp_dir() };
    let number = COUNT.fetch_add(1, Ordering::Relaxed);
    let dir = base.join(format!("quorate-sim-{}-{seed}-{number}", std::process::id()));
    // A killed run with the same process id may have left its data here.
    let _ = std::fs::remove_dir_all(&dir);
    std::fs::create_dir_all(&dir).expect("a directory for snapshots");
    dir
}
