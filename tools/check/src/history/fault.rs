//! Injected faults, observed leaders and final states.
//!
//! If only a fault that has not landed excuses a violation, the verdict is unknown: the fault may have had no
//! effect.

use quorate_types::{NodeId, Revision, json::number};
use serde::{Deserialize, Serialize};

use super::Nanos;

/// A fault that was injected into the cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fault {
    /// The kind of fault.
    pub kind: FaultKind,
    /// Details for the report, such as `member 1 | members 2, 3`.
    #[serde(default)]
    pub what: String,
    /// Affected members.
    #[serde(deserialize_with = "number", default)]
    pub nodes: Vec<NodeId>,
    /// Start of the fault.
    #[serde(deserialize_with = "number")]
    pub from: Nanos,
    /// End of the fault; `None` if it lasted until the end of the history.
    #[serde(deserialize_with = "number", default, skip_serializing_if = "Option::is_none")]
    pub to: Option<Nanos>,
    /// Whether the fault was observed to take effect: for example, a process died, traffic was
    /// blocked, or the disk refused a write.
    #[serde(default)]
    pub landed: bool,
    /// An assumption that the fault breaks, such as the bound on clock drift. During the fault,
    /// violations of guarantees that rely on the assumption are counted but do not affect the verdict.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub breaks: Option<String>,
}

/// The faults that are special cases of their kinds. The description of such a fault begins with its name.
const SPECIAL_CASES: [&str; 14] = [
    "bandwidth",
    "catch-up",
    "client-kill",
    "client-pause",
    "compact-kill",
    "cut-off",
    "defrag-kill",
    "disk-hang",
    "disk-slow",
    "lost-answer",
    "partial",
    "power-cut",
    "starve",
    "wipe",
];

impl Fault {
    /// Returns the name that verdicts and reports use: that of a special case such as `power-cut`, or else of the kind.
    pub fn name(&self) -> &'static str {
        let label = self.what.split(':').next();
        SPECIAL_CASES.into_iter().find(|name| label == Some(name)).unwrap_or(self.kind.name())
    }
}

/// Kinds of faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultKind {
    /// A process was killed.
    Kill,
    /// All processes were killed.
    KillAll,
    /// A process was shut down and restarted.
    Restart,
    /// All processes were restarted, one after another.
    RollingRestart,
    /// A process was suspended and later resumed.
    Pause,
    /// Groups of members could not communicate.
    Partition,
    /// Messages were lost in one direction.
    OneWay,
    /// Messages were delayed.
    Slow,
    /// Messages or connections were dropped.
    Drop,
    /// Connections were reset.
    Reset,
    /// Clients could not reach a member.
    Client,
    /// A clock ran at a different rate, or jumped.
    Clock,
    /// A disk was full.
    DiskFull,
    /// Files of a stopped member were damaged.
    Corrupt,
    /// Leadership was transferred.
    Transfer,
    /// Old revisions were compacted.
    Compact,
    /// Clients tried to exhaust a member's resources.
    Hostile,
    /// Members were promoted to voters or demoted.
    Members,
}

impl FaultKind {
    /// Name of the kind in history files.
    pub fn name(self) -> &'static str {
        match self {
            FaultKind::Kill => "kill",
            FaultKind::KillAll => "kill-all",
            FaultKind::Restart => "restart",
            FaultKind::RollingRestart => "rolling-restart",
            FaultKind::Pause => "pause",
            FaultKind::Partition => "partition",
            FaultKind::OneWay => "one-way",
            FaultKind::Slow => "slow",
            FaultKind::Drop => "drop",
            FaultKind::Reset => "reset",
            FaultKind::Client => "client",
            FaultKind::Clock => "clock",
            FaultKind::DiskFull => "disk-full",
            FaultKind::Corrupt => "corrupt",
            FaultKind::Transfer => "transfer",
            FaultKind::Compact => "compact",
            FaultKind::Hostile => "hostile",
            FaultKind::Members => "members",
        }
    }
}

/// An observed leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Leadership {
    /// Time of the observation.
    #[serde(deserialize_with = "number")]
    pub at: Nanos,
    /// The leader; 0 if there was none.
    #[serde(deserialize_with = "number")]
    pub leader: NodeId,
    /// Term of the leader.
    #[serde(deserialize_with = "number")]
    pub term: u64,
}

/// Final state of a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FinalState {
    /// The member.
    #[serde(deserialize_with = "number")]
    pub node: NodeId,
    /// Revision of its store.
    #[serde(deserialize_with = "number")]
    pub revision: Revision,
    /// Hash of the visible state at that revision.
    pub hash: String,
}
