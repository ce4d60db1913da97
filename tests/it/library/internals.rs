//! What locks, mirrors and `ready` use of an embedded member.

use std::time::Duration;

use quorate::{Config, Error, Grant, Node, Op, Put, Txn};
use quorate_client::backend::Handle;

use crate::support::SOON;

#[tokio::test]
async fn a_node_has_its_members_timeout_and_hooks() -> Result<(), Error> {
    let (dir, default_timeout) = (tempfile::tempdir().unwrap(), Duration::from_secs(47));
    let node = Node::start(Config { default_timeout, ..Config::standalone(dir.path()) }).await?;
    node.ready().await?;
    assert_eq!(node.backend().timeout(None), default_timeout);

    let put = Op::Put(Put { key: "k".into(), lease: 7, ..Put::default() });
    let txn = Txn { then_ops: vec![put], ..Txn::default() };
    node.backend().leased_txn(Grant { id: 7, ttl: SOON, session: false }, txn, None).await?;

    assert!(node.backend().confirm_ready());
    node.shutdown().await?;
    assert!(!node.backend().confirm_ready());
    Ok(())
}
