//! Applies the active network faults to the links between hosts. A link whose faults do not change
//! is left alone, so that its delayed messages stay delayed.

use std::{collections::BTreeMap, time::Duration};

use turmoil::Sim;

use super::{CLIENTS, Kind};
use crate::world::ms;

/// Maximum latency of a segment on a healthy link.
const LATENCY_MAX: Duration = Duration::from_millis(10);

/// The state of the link between two hosts.
#[derive(Clone, Debug, PartialEq)]
struct Link {
    held: bool,
    /// Maximum latency of a segment.
    most: Duration,
    /// Added to the latency of each segment.
    distance: Duration,
    lossy: bool,
    /// Whether messages are dropped from the first host to the second, and from the second to the
    /// first.
    cut: [bool; 2],
}

impl Default for Link {
    fn default() -> Link {
        Link { held: false, most: LATENCY_MAX, distance: Duration::ZERO, lossy: false, cut: [false; 2] }
    }
}

/// The links between all hosts.
#[derive(Default)]
pub struct Links(BTreeMap<(String, String), Link>);

impl Links {
    /// Updates every link whose faults have changed. `distance` is the latency between members.
    pub fn set<'a>(
        &mut self,
        sim: &mut Sim<'_>,
        names: &[String],
        distance: Duration,
        faults: impl Iterator<Item = &'a Kind>,
    ) {
        let mut hosts = names.to_vec();
        hosts.push(CLIENTS.to_owned());
        let faults: Vec<&Kind> = faults.collect();
        for (at, a) in hosts.iter().enumerate() {
            for b in &hosts[at + 1..] {
                let distance = if b == CLIENTS { Duration::ZERO } else { distance };
                let wanted = Link { distance, ..wanted(&faults, a, b) };
                let present = self.0.entry((a.clone(), b.clone())).or_default();
                if *present != wanted {
                    wanted.apply(sim, a, b);
                    *present = wanted;
                }
            }
        }
    }
}

fn wanted(faults: &[&Kind], a: &str, b: &str) -> Link {
    let mut link = Link::default();
    let is_between = |one: &str, other: &str| (one == a && other == b) || (one == b && other == a);
    for fault in faults {
        match fault {
            Kind::Cut { links, .. } => {
                link.cut[0] |= links.iter().any(|(from, to)| from == a && to == b);
                link.cut[1] |= links.iter().any(|(from, to)| from == b && to == a);
            }
            Kind::Held { a: one, b: other } => link.held |= is_between(one, other),
            Kind::Suspended { id } => link.held |= [a, b].contains(&&*format!("n{id}")),
            Kind::Delayed { a: one, b: other, most } if is_between(one, other) => link.most = *most,
            Kind::Starved { id } if [a, b].contains(&&*format!("n{id}")) => link.most = link.most.max(ms(40)),
            Kind::Loss => link.lossy = true,
            _ => {}
        }
    }
    link
}

impl Link {
    fn apply(&self, sim: &mut Sim<'_>, a: &str, b: &str) {
        if self.held {
            sim.hold(a, b);
        } else {
            sim.release(a, b);
            sim.repair(a, b);
        }
        sim.set_link_fail_rate(a, b, if self.lossy { 0.01 } else { 0.0 });
        sim.set_link_latency(a, b, self.distance + ms(1));
        sim.set_link_max_message_latency(a, b, self.distance + self.most);
        if self.cut[0] {
            sim.partition_oneway(a, b);
        }
        if self.cut[1] {
            sim.partition_oneway(b, a);
        }
    }
}
