//! The items that 539c98c1 added: conflicts, the probes of an embedded member, a mirror's level and `sync`, and scans
//! through `Store`.
#![allow(dead_code, reason = "these functions only need to compile")]

use std::{
    fmt::{Debug, Display},
    hash::Hash,
};

use quorate::{requests::*, *};

use super::signatures::{Answer, yields};

fn conflicts(node: Node, status: Status, conflict: Conflict) {
    let _: [Option<Conflict>; 2] = [node.conflict(), status.conflict];
    let _: [ConflictCause; 3] = [conflict.cause(), ConflictCause::OtherCluster, ConflictCause::LostWrites];
    let _: (bool, &'static str) = (conflict.is_serving(), conflict.cause().name());
}

fn probes(node: Node, verdict: Verdict) {
    yields::<Verdict>(node.readyz());
    yields::<Verdict>(node.livez());
    let _: bool = verdict.is_ok();
}

fn starts(config: Config) {
    fn spawnable(_: impl Future + Send + 'static) {}
    spawnable(Node::start(config.clone()));
    spawnable(Node::try_start(config));
}

fn mirrors(mirror: Mirror, node: Node, client: Client) {
    yields::<Answer<Snapshot>>(mirror.sync());
    let _: MirrorRequest<'_, Node> = node.mirror("k").at(Level::Eventual);
    let _: MirrorRequest<'_, Client> = client.mirror("k").at(Level::Eventual);
}

fn any_store(store: impl Store, scan: Scan, consistency: Consistency, options: CallOptions) {
    yields::<Answer<ScanAnswer>>(store.scan(scan, consistency, options));
}

fn traits() {
    fn report<T: Clone + Debug + Display + Eq + Send + Sync>() {}
    fn kind<T: Copy + Debug + Eq + Hash + Send + Sync>() {}
    let _ = [report::<Conflict>, report::<Verdict>, kind::<ConflictCause>];
}
