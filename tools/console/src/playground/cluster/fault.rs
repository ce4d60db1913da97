//! The faults that the page offers.

use std::time::Duration;

use quorate_check::history::{self, FaultKind};
use quorate_lab::torture::cluster::proxy::{Direction, LinkFault, Network};
use quorate_types::NodeId;
use serde::{Deserialize, Serialize};

/// The rate of a slow clock. It stretches the leader's lease enough for a person to watch it being wrong.
pub const SLOW_CLOCK_RATE: f64 = 0.1;

/// How long a sync waits during [`Fault::DiskHang`], unless the fault ends.
pub const HANG: Duration = Duration::from_hours(24 * 365);

/// What [`Fault::Delay`] adds in each direction.
const DELAY: Duration = Duration::from_millis(50);

const REGIONS: [&str; 3] = ["Virginia", "Oregon", "Ireland"];

/// The round trips between [`REGIONS`] in milliseconds, roughly those of a public cloud.
const ROUND_TRIPS_MS: [[u64; 3]; 3] = [[0, 64, 76], [64, 0, 120], [76, 120, 0]];

/// A fault. Each is injected and ended independently of the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum Fault {
    /// The member gets SIGKILL, and is started again when the fault ends.
    Kill { member: NodeId },
    /// The member gets SIGSTOP.
    Pause { member: NodeId },
    /// The member cannot talk to the others. Clients still reach it.
    Isolate { member: NodeId },
    /// The member's clock runs at [`SLOW_CLOCK_RATE`].
    SlowClock { member: NodeId },
    /// The syncs of the member's log do not return.
    DiskHang { member: NodeId },
    /// A link is cut in both directions.
    Cut { a: NodeId, b: NodeId },
    /// A link is cut in one direction.
    OneWay { from: NodeId, to: NodeId },
    /// A link is slow.
    Delay { a: NodeId, b: NodeId },
    /// The links have the delays of three regions.
    Regions,
}

/// Returns the region of a member during [`Fault::Regions`].
pub fn region(member: NodeId) -> &'static str {
    REGIONS[region_index(member)]
}

fn region_index(member: NodeId) -> usize {
    (member as usize - 1) % REGIONS.len()
}

impl Fault {
    /// Returns the members that the fault names.
    pub fn members(self) -> Vec<NodeId> {
        use Fault::*;
        match self {
            Kill { member }
            | Pause { member }
            | Isolate { member }
            | SlowClock { member }
            | DiskHang { member } => vec![member],
            Cut { a, b } | Delay { a, b } | OneWay { from: a, to: b } => vec![a, b],
            Regions => Vec::new(),
        }
    }

    /// Returns what the fault does to each direction between the members `ids`.
    pub fn on_links(self, ids: &[NodeId]) -> Vec<(Direction, LinkFault)> {
        let each = |directions: Vec<Direction>, fault| directions.into_iter().map(|d| (d, fault)).collect();
        match self {
            Fault::Isolate { member } => each(Network::between(&[member], ids), LinkFault::Cut),
            Fault::Cut { a, b } => each(Network::between(&[a], &[b]), LinkFault::Cut),
            Fault::OneWay { from, to } => each(vec![(from, to)], LinkFault::Cut),
            Fault::Delay { a, b } => each(Network::between(&[a], &[b]), LinkFault::Delay(DELAY)),
            Fault::Regions => {
                let pairs = ids.iter().flat_map(|from| ids.iter().map(move |to| (*from, *to)));
                pairs.filter(|(from, to)| from != to).map(|pair| (pair, distance(pair))).collect()
            }
            Fault::Kill { .. } | Fault::Pause { .. } | Fault::SlowClock { .. } | Fault::DiskHang { .. } => {
                Vec::new()
            }
        }
    }

    /// Describes the fault for a history. The journal fills in the times.
    pub fn describe(self) -> history::Fault {
        let (kind, what) = match self {
            Fault::Kill { member } => (FaultKind::Kill, format!("member {member} killed")),
            Fault::Pause { member } => (FaultKind::Pause, format!("member {member} paused")),
            Fault::Isolate { member } => (FaultKind::Partition, format!("member {member} cut off")),
            Fault::SlowClock { member } => (FaultKind::Clock, format!("member {member}'s clock slow")),
            Fault::DiskHang { member } => (FaultKind::Slow, format!("member {member}'s disk hangs")),
            Fault::Cut { a, b } => (FaultKind::Partition, format!("link {a}–{b} cut")),
            Fault::OneWay { from, to } => (FaultKind::OneWay, format!("link {from}→{to} cut")),
            Fault::Delay { a, b } => (FaultKind::Slow, format!("link {a}–{b} delayed")),
            Fault::Regions => (FaultKind::Slow, "three regions".to_owned()),
        };
        let breaks = (kind == FaultKind::Clock).then(|| "clocks run at about the same rate".to_owned());
        history::Fault { kind, what, nodes: self.members(), from: 0, to: None, landed: true, breaks }
    }
}

fn distance((from, to): Direction) -> LinkFault {
    LinkFault::Delay(Duration::from_millis(ROUND_TRIPS_MS[region_index(from)][region_index(to)] / 2))
}
