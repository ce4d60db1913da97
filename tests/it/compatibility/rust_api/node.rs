//! The methods and traits that `Node` itself must have. The other modules check the signatures with method calls,
//! which would also compile through `Deref` or an imported trait.

use std::time::Duration;

use quorate::{Bytes, Config, Error, Grant, MemberAddr, Node, Op, Put, Txn};

use crate::support::{SOON, ports};

#[allow(dead_code, reason = "this function only needs to compile")]
fn methods(node: &Node) {
    let _ = (Node::start, Node::shutdown, Node::serve, Node::serve_on, Node::failed, Node::is_removed);
    let _ = (Node::id, Node::limits, Node::config, Node::header, Node::ready, Node::readiness);
    let _ = (Node::status, Node::state_hash, Node::metrics, Node::backup, Node::defragment);
    let _ = (Node::members, Node::change_members, Node::is_in_joint_consensus, Node::transfer_leadership);
    let _ = (Node::is_out_of_touch, Node::wait_until_out_of_touch, Node::watches_closed);
    let _ = (Node::txn, Node::scan, Node::lease_owners, Node::typed::<u64>);
    let _ =
        (Node::get(node, "k"), Node::range(node, "k"), Node::put(node, "k", "v"), Node::delete(node, "k"));
    let _ = (Node::watch(node, "k"), Node::lock(node, "k"), Node::elect(node, "k"));
    let _ = (Node::update(node, "k", |_| "v"), Node::try_update::<Bytes, Error>(node, "k", Ok));
}

const _: () = {
    use quorate::{AuthApi, KvApi, LeaseApi, WatchApi, recipes::Recipes};

    const fn handle<T: Clone + Send + Sync + Unpin + 'static>() {}
    const fn store<T: quorate_client::api::Api + AuthApi + KvApi + LeaseApi + Recipes + WatchApi>() {}
    handle::<Node>();
    store::<Node>();
};

/// The compiler does not report a missing method that has a default.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_overrides_the_defaults_of_the_api_trait() {
    use quorate_client::api::Api;

    let (dir, default_timeout) = (tempfile::tempdir().unwrap(), Duration::from_secs(47));
    let members = [(1, MemberAddr { peer: ports::free_addr(), client: String::new() })].into();
    let node =
        Node::start(Config { members, default_timeout, ..Config::standalone(dir.path()) }).await.unwrap();
    node.ready().await.unwrap();
    assert_eq!(Api::effective_timeout(&node, None), default_timeout);

    let put = Op::Put(Put { key: "k".into(), lease: 7, ..Put::default() });
    let txn = Txn { then_ops: vec![put], ..Txn::default() };
    Api::leased_txn(&node, Grant { id: 7, ttl: SOON, session: false }, txn).await.unwrap();

    node.shutdown().await.unwrap();
    assert!(!Api::confirm_ready(&node));
}
