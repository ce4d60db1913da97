//! What the page is sent. `page/types.js` describes the same shapes. Times are in milliseconds.

mod grid;
mod timeline;

use quorate_check::history::Nanos;
use quorate_lab::torture::cluster::proxy::LinkFault;
use quorate_types::NodeId;
use serde::Serialize;

pub use self::grid::ReadView;
use self::{grid::Grid, timeline::Timeline};
use super::{
    Playground,
    cluster::{self, Fault, Status},
    judge::Ruling,
    stories::{Progress, STORIES, Scene, Story},
    workload::COUNTER,
};

/// What never changes.
#[derive(Serialize)]
pub struct Setup {
    members: Vec<NodeId>,
    endpoints: Vec<String>,
    key: &'static str,
    lease_ms: u64,
    stories: [&'static Story; STORIES.len()],
}

impl Setup {
    pub fn new(playground: &Playground) -> Setup {
        let (members, endpoints) = (playground.cluster.ids(), playground.cluster.endpoints().to_vec());
        Setup {
            members,
            endpoints,
            key: COUNTER,
            lease_ms: cluster::LEASE.as_millis() as u64,
            stories: STORIES,
        }
    }
}

/// The whole state at one moment.
#[derive(Serialize)]
pub struct Frame {
    now: f64,
    leader: Option<NodeId>,
    members: Vec<Member>,
    links: Vec<Link>,
    faults: Vec<Fault>,
    grid: Grid,
    timeline: Option<Timeline>,
    ruling: Ruling,
    story: Option<Progress>,
    scene: Scene,
}

#[derive(Serialize)]
struct Member {
    id: NodeId,
    #[serde(flatten)]
    status: Status,
    region: Option<&'static str>,
}

/// The link between two members, of which `a` has the lower id.
#[derive(Default, Serialize)]
struct Link {
    a: NodeId,
    b: NodeId,
    is_cut_from_a: bool,
    is_cut_from_b: bool,
    /// The delay that faults add to a round trip.
    round_trip_ms: u64,
}

impl Frame {
    pub fn new(playground: &Playground, with_timeline: bool) -> Frame {
        let Playground { cluster, journal, judge, narrator } = playground;
        let (ids, faults) = (cluster.ids(), cluster.faults());
        let region = |id| faults.contains(&Fault::Regions).then(|| cluster::region(id));
        let members =
            ids.iter().map(|&id| Member { id, status: cluster.status(id), region: region(id) }).collect();
        let (leader, ruling, story) =
            (cluster.leader().map(|(id, _)| id), judge.ruling(), narrator.progress());
        let links = links(&ids, &faults);
        let scene = narrator.scene();
        let journal = journal.lock();
        let (grid, timeline) = (Grid::new(&journal, &ids), with_timeline.then(|| Timeline::new(&journal)));
        Frame { now: ms(journal.now()), leader, members, links, faults, grid, timeline, ruling, story, scene }
    }
}

fn links(ids: &[NodeId], faults: &[Fault]) -> Vec<Link> {
    let effects: Vec<_> = faults.iter().flat_map(|fault| fault.on_links(ids)).collect();
    let link = |a, b| {
        let mut link = Link { a, b, ..Link::default() };
        for (direction, effect) in
            effects.iter().filter(|(direction, _)| [(a, b), (b, a)].contains(direction))
        {
            match effect {
                LinkFault::Delay(delay) => link.round_trip_ms += delay.as_millis() as u64,
                _ if direction.0 == a => link.is_cut_from_a = true,
                _ => link.is_cut_from_b = true,
            }
        }
        link
    };
    let pairs = ids.iter().flat_map(|&a| ids.iter().map(move |&b| (a, b)));
    pairs.filter(|(a, b)| a < b).map(|(a, b)| link(a, b)).collect()
}

/// Converts to milliseconds, with two decimals.
pub fn ms(time: Nanos) -> f64 {
    (time / 10_000) as f64 / 100.0
}
