//! Network faults.

use std::time::Duration;

use quorate_types::NodeId;
use rand::{RngExt, SeedableRng, rngs::SmallRng, seq::SliceRandom};

use super::{FaultInjector, Injected, Nemesis, PlannedFault, processes::names};
use crate::torture::cluster::{
    Hosts,
    proxy::{CLIENTS, Direction, LinkFault, Network, Traffic},
};

struct Disturbance {
    what: String,
    directions: Vec<Direction>,
    /// The fault to inject. If it is `None`, the connections in `directions` are reset once instead.
    fault: Option<LinkFault>,
}

impl FaultInjector {
    /// Disrupts the network for the duration of the fault.
    pub(super) async fn disturb_network(&self, planned: &PlannedFault, nodes: &[NodeId]) -> Injected {
        let cluster = self.cluster.lock().await;
        // Include the read replicas. Otherwise an isolated leader would learn of the new term through them.
        let members = cluster.ids().len() as u64;
        let Disturbance { what, directions, fault } =
            Disturbance::draw(planned, nodes[0], self.nodes, members);
        if let Some(hosts) = &self.hosts {
            drop(cluster);
            let (landed, ()) = self.drop_packets(hosts, &directions, self.wait(planned.duration)).await;
            return Injected::new(what, nodes, landed);
        }

        let before = cluster.network().traffic(&directions);
        let id = match fault {
            Some(fault) => Some(cluster.network().inject(directions.clone(), fault)),
            None => {
                cluster.network().reset(directions.clone());
                None
            }
        };
        drop(cluster);

        // A reset happens once, and only needs a moment to show in the traffic.
        let duration = if id.is_some() { planned.duration } else { Duration::from_millis(200) };
        self.wait(duration).await;

        let cluster = self.cluster.lock().await;
        let landed = has_landed(fault, before, cluster.network().traffic(&directions));
        if let Some(id) = id {
            cluster.network().end(id);
        }
        Injected::new(what, nodes, landed)
    }

    /// Cuts links between test hosts while `lasting` runs. Returns whether any packet was dropped, and its output.
    pub(super) async fn drop_packets<T>(
        &self,
        hosts: &Hosts,
        directions: &[Direction],
        lasting: impl Future<Output = T>,
    ) -> (bool, T) {
        let before = hosts.dropped_packets();
        let cut = hosts.cut(directions).await;
        let output = lasting.await;
        let landed = hosts.dropped_packets() > before;

        if let Err(error) = cut.and(hosts.heal(directions).await) {
            self.affected.lock().failure = Some(format!("cannot change the test hosts' network: {error}"));
        }
        (landed, output)
    }
}

fn has_landed(fault: Option<LinkFault>, before: Traffic, after: Traffic) -> bool {
    match fault {
        Some(LinkFault::Cut) => after.held > before.held,
        Some(LinkFault::Delay(_) | LinkFault::Throttle(_)) => after.delayed > before.delayed,
        Some(LinkFault::Lossy(_)) | None => after.closed > before.closed,
    }
}

impl Disturbance {
    /// Randomly chooses the details of a planned fault for member `target`.
    fn draw(planned: &PlannedFault, target: NodeId, founders: u64, nodes: u64) -> Disturbance {
        let mut rng = SmallRng::seed_from_u64(planned.seed);
        let others: Vec<NodeId> = (1..=nodes).filter(|id| *id != target).collect();
        let peer_links = Network::between(&[target], &others);
        let client_links = Network::between(&[target], &[CLIENTS]);
        let name = format!("member {target}");

        match planned.nemesis {
            Nemesis::Partial => {
                let next = target % nodes + 1;
                Disturbance {
                    what: format!("{name} and member {next} reach all members but each other"),
                    directions: Network::between(&[target], &[next]),
                    fault: Some(LinkFault::Cut),
                }
            }
            Nemesis::OneWay => {
                let is_outgoing = rng.random_bool(0.5);
                let is_single = rng.random_bool(0.5);

                let others = if is_single { &others[..1] } else { &others[..] };
                let direction =
                    |other: &NodeId| if is_outgoing { (target, *other) } else { (*other, target) };
                let (from, to) = if is_outgoing { (name, names(others)) } else { (names(others), name) };
                Disturbance {
                    what: format!("traffic from {from} to {to} is blocked"),
                    directions: others.iter().map(direction).collect(),
                    fault: Some(LinkFault::Cut),
                }
            }
            Nemesis::Slow => {
                let delay_ms = rng.random_range(20..250);
                let rate = rng.random_range(20_000..200_000);

                let (fault, what) = if rng.random_bool(0.7) {
                    (LinkFault::Delay(Duration::from_millis(delay_ms)), format!("{delay_ms} ms latency"))
                } else {
                    (LinkFault::Throttle(rate), format!("{} KB/s", rate / 1000))
                };
                Disturbance {
                    what: format!("{name}'s links: {what}"),
                    directions: peer_links,
                    fault: Some(fault),
                }
            }
            Nemesis::Drop => Disturbance {
                what: format!("{name}'s links drop connections"),
                directions: [peer_links, client_links].concat(),
                fault: Some(LinkFault::Lossy(0.02)),
            },
            Nemesis::Reset => Disturbance {
                what: format!("{name}'s connections are reset"),
                directions: [peer_links, client_links].concat(),
                fault: None,
            },
            Nemesis::Client => Disturbance {
                what: format!("clients cannot reach {name}"),
                directions: client_links,
                fault: Some(LinkFault::Cut),
            },
            _ => Disturbance::partition(&mut rng, target, founders, nodes),
        }
    }

    /// Chooses a random partition. Three members are split into the target and the others. Five members can
    /// also be split into groups of two and three, or form a ring in which each reaches only its neighbours.
    /// Only founding members determine the shape. Members that joined later go on the larger side of a split.
    /// A ring does not cut their links.
    fn partition(rng: &mut SmallRng, target: NodeId, founders: u64, nodes: u64) -> Disturbance {
        let mut members: Vec<NodeId> = (1..=founders).collect();
        let shape = if founders > 3 { rng.random_range(0..3) } else { 0 };
        let is_pair = shape == 1;
        let is_ring = shape == 2;

        if is_ring {
            members.shuffle(rng);
            let are_apart = |a: usize, b: usize| {
                let distance = a.abs_diff(b);
                distance.min(members.len() - distance) > 1
            };

            let pairs = (0..members.len()).flat_map(|a| (0..members.len()).map(move |b| (a, b)));
            let cut = pairs.filter(|(a, b)| are_apart(*a, *b)).map(|(a, b)| (members[a], members[b]));
            return Disturbance {
                what: format!("ring in which each member reaches only its neighbours: {}", names(&members)),
                directions: cut.collect(),
                fault: Some(LinkFault::Cut),
            };
        }

        members.retain(|id| *id != target);
        members.shuffle(rng);
        let mut group = vec![target];
        if is_pair {
            group.extend(members.pop());
        }

        members.extend((founders + 1..=nodes).filter(|id| *id != target));
        members.sort_unstable();

        let what = format!("{} | {}", names(&group), names(&members));
        Disturbance { what, directions: Network::between(&group, &members), fault: Some(LinkFault::Cut) }
    }
}
