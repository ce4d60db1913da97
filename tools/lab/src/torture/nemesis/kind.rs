//! The kinds of faults that `--nemesis` chooses from.

use std::{fmt, str::FromStr};

use quorate_check::history::FaultKind;

/// A kind of fault, as chosen with `--nemesis`. A run lists its faults in this order, so the schedule of a seed depends
/// on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Nemesis {
    /// Kills a member and restarts it.
    Kill,
    /// Kills all founding members and restarts them. Members that joined later are spared.
    KillAll,
    /// Stops a member gracefully (SIGTERM) and restarts it.
    Restart,
    /// Gracefully stops and restarts all founding members, one after another.
    RollingRestart,
    /// Pauses a process.
    Pause,
    /// Cuts the network between groups of members.
    Partition,
    /// Cuts the network between members in one direction.
    OneWay,
    /// Adds latency to a member's links or limits their bandwidth.
    Slow,
    /// Closes a member's connections at random.
    Drop,
    /// Closes all of a member's connections once.
    Reset,
    /// Cuts the network between clients and a member.
    Client,
    /// Changes the rate of a clock, within the bound that leases allow for.
    Clock,
    /// Changes the rate of a clock far beyond the bound, or makes it jump. Guarantees that rely on
    /// clocks do not hold during this fault.
    ClockBeyond,
    /// Fills a member's disk.
    DiskFull,
    /// Damages one of a stopped member's files.
    Corrupt,
    /// Compacts old revisions.
    Compact,
    /// Attacks a member with hostile clients.
    Hostile,
    /// Promotes two read replicas or demotes two voters.
    Members,
    /// Loses the answers to some requests that the members have carried out.
    LostAnswer,
    /// Kills one member or all, and discards what they have not synced.
    PowerCut,
    /// Kills a member during a compaction.
    CompactKill,
    /// Kills a member during its defragmentation.
    DefragKill,
    /// Isolates a follower until it needs a snapshot to catch up.
    CatchUp,
    /// Cuts the clients off from all members.
    CutOff,
    /// Cuts the link between two of the user's servers, which both still reach the others.
    Partial,
    /// Limits the bandwidth of all links between members. The largest values must still be written.
    Bandwidth,
    /// Wipes a member's disk in a cluster that has grown from one member. The member must not serve a second
    /// cluster, and is then replaced.
    Wipe,
    /// Makes a member's syncs hang. The others must serve, and no lease that is renewed in time may end.
    DiskHang,
    /// Makes each sync of a member take 300 ms, with the same requirements.
    DiskSlow,
    /// Leaves a member 3 % of the time to run, with the same requirements.
    Starve,
}

impl Nemesis {
    /// The faults that `--nemesis all` selects: those under which every guarantee must still hold.
    pub const ALL: [Nemesis; 29] = [
        Nemesis::Kill,
        Nemesis::KillAll,
        Nemesis::Restart,
        Nemesis::RollingRestart,
        Nemesis::Pause,
        Nemesis::Partition,
        Nemesis::OneWay,
        Nemesis::Slow,
        Nemesis::Drop,
        Nemesis::Reset,
        Nemesis::Client,
        Nemesis::Clock,
        Nemesis::DiskFull,
        Nemesis::Corrupt,
        Nemesis::Compact,
        Nemesis::Hostile,
        Nemesis::Members,
        Nemesis::LostAnswer,
        Nemesis::PowerCut,
        Nemesis::CompactKill,
        Nemesis::DefragKill,
        Nemesis::CatchUp,
        Nemesis::CutOff,
        Nemesis::Partial,
        Nemesis::Bandwidth,
        Nemesis::Wipe,
        Nemesis::DiskHang,
        Nemesis::DiskSlow,
        Nemesis::Starve,
    ];

    /// The name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Nemesis::ClockBeyond => "clock-beyond",
            Nemesis::LostAnswer => "lost-answer",
            Nemesis::PowerCut => "power-cut",
            Nemesis::CompactKill => "compact-kill",
            Nemesis::DefragKill => "defrag-kill",
            Nemesis::CatchUp => "catch-up",
            Nemesis::CutOff => "cut-off",
            Nemesis::Partial => "partial",
            Nemesis::Bandwidth => "bandwidth",
            Nemesis::Wipe => "wipe",
            Nemesis::DiskHang => "disk-hang",
            Nemesis::DiskSlow => "disk-slow",
            Nemesis::Starve => "starve",
            nemesis => nemesis.fault_kind().name(),
        }
    }

    /// The name in the history and in the summary. Both faults of clocks are counted together.
    pub fn recorded_name(self) -> &'static str {
        if self == Nemesis::ClockBeyond { Nemesis::Clock.name() } else { self.name() }
    }

    /// The kind under which this fault is recorded in the history. If several faults share a kind, the description begins
    /// with the [`Nemesis::recorded_name`].
    pub fn fault_kind(self) -> FaultKind {
        match self {
            Nemesis::Kill | Nemesis::PowerCut | Nemesis::CompactKill | Nemesis::DefragKill => FaultKind::Kill,
            Nemesis::KillAll => FaultKind::KillAll,
            Nemesis::Restart => FaultKind::Restart,
            Nemesis::RollingRestart => FaultKind::RollingRestart,
            Nemesis::Pause => FaultKind::Pause,
            Nemesis::Partition | Nemesis::CatchUp | Nemesis::Partial => FaultKind::Partition,
            Nemesis::OneWay => FaultKind::OneWay,
            Nemesis::Slow | Nemesis::Bandwidth | Nemesis::DiskHang | Nemesis::DiskSlow | Nemesis::Starve => {
                FaultKind::Slow
            }
            Nemesis::Drop | Nemesis::LostAnswer => FaultKind::Drop,
            Nemesis::Reset => FaultKind::Reset,
            Nemesis::Client | Nemesis::CutOff => FaultKind::Client,
            Nemesis::Clock | Nemesis::ClockBeyond => FaultKind::Clock,
            Nemesis::DiskFull => FaultKind::DiskFull,
            Nemesis::Corrupt | Nemesis::Wipe => FaultKind::Corrupt,
            Nemesis::Compact => FaultKind::Compact,
            Nemesis::Hostile => FaultKind::Hostile,
            Nemesis::Members => FaultKind::Members,
        }
    }

    /// Whether the fault has a required outcome, and therefore runs alone.
    pub fn is_drill(self) -> bool {
        matches!(
            self,
            Nemesis::Bandwidth | Nemesis::Wipe | Nemesis::DiskHang | Nemesis::DiskSlow | Nemesis::Starve
        )
    }

    /// Whether the fault can disable its target. At most a minority of the members is disabled at a
    /// time.
    pub(super) fn disables_a_member(self) -> bool {
        matches!(
            self,
            Nemesis::Kill
                | Nemesis::Restart
                | Nemesis::Pause
                | Nemesis::DiskFull
                | Nemesis::Corrupt
                | Nemesis::ClockBeyond
                | Nemesis::PowerCut
                | Nemesis::CompactKill
                | Nemesis::DefragKill
        )
    }

    /// Whether the fault can disable all founding members. Such a fault never overlaps another disabling
    /// fault.
    pub(super) fn disables_all_members(self) -> bool {
        matches!(self, Nemesis::KillAll | Nemesis::RollingRestart)
    }

    pub(super) fn skews_a_clock(self) -> bool {
        matches!(self, Nemesis::Clock | Nemesis::ClockBeyond)
    }

    pub(super) fn cuts_links(self) -> bool {
        matches!(self.fault_kind(), FaultKind::Partition | FaultKind::OneWay | FaultKind::Client)
    }
}

impl fmt::Display for Nemesis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Nemesis {
    type Err = String;

    fn from_str(text: &str) -> Result<Nemesis, String> {
        let mut all = Nemesis::ALL.into_iter().chain([Nemesis::ClockBeyond]);
        all.find(|nemesis| nemesis.name() == text).ok_or_else(|| {
            let names = Nemesis::ALL.map(Nemesis::name).join(", ");
            format!(
                "unknown nemesis {text:?}: expected one of all, none, {names}, clock-beyond, client-pause, client-kill"
            )
        })
    }
}
