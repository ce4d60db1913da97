//! Tests when a transaction that comes with the grant of its lease takes that lease with it.

use quorate_client::api::LeaseApi;
use quorate_types::{Grant, Guard, Op, SessionSeq, Txn};

use super::*;

const LEASE: u64 = 42;

fn grant(id: u64, session: bool) -> Grant {
    Grant { id, ttl: Duration::from_hours(1), session }
}

fn numbered(id: u64, seq: u64, ack_below: u64) -> CallOptions {
    CallOptions { session: Some(SessionSeq { id, seq, ack_below }), ..CallOptions::default() }
}

fn leased_put() -> Txn {
    let put = Put { key: "lock".into(), lease: LEASE, ..Put::default() };
    Txn { then_ops: vec![Op::Put(put)], ..Txn::default() }
}

#[tokio::test]
async fn a_late_copy_does_not_revoke_the_lease_of_the_copy_that_has_won() -> Result<(), Error> {
    let cluster = Cluster::start(1, no_elections).await;
    let node = &cluster.nodes[0];
    let session = node.grant(grant(0, true), CallOptions::default()).await?.result.id;
    let send = || {
        node.grant_and_txn(
            grant(LEASE, false),
            numbered(session, 2, 1),
            leased_put(),
            numbered(session, 1, 1),
        )
    };
    send().await?;

    // The copy's grant still gets its stored answer, but its transaction has been acknowledged.
    node.put_with(Put { key: "work".into(), ..Put::default() }, numbered(session, 3, 2)).await?;
    send().await.expect_err("an acknowledged request");

    assert!(node.get("lock").await?.kv.is_some(), "the holder has lost its lock");
    Ok(())
}

#[tokio::test]
async fn a_transaction_that_the_state_machine_refuses_leaves_no_lease() -> Result<(), Error> {
    let cluster = Cluster::start(1, no_elections).await;
    let node = &cluster.nodes[0];
    let session = node.grant(grant(0, true), CallOptions::default()).await?.result.id;

    let lost = Guard { owner_key: "other/1".into(), fencing_token: 1 };
    let guarded = CallOptions { guards: vec![lost], ..numbered(session, 1, 1) };
    let refused =
        node.grant_and_txn(grant(LEASE, false), numbered(session, 2, 1), leased_put(), guarded).await;

    assert!(matches!(refused, Err(Error::LockLost { .. })), "{refused:?}");
    assert_eq!(node.keep_alive(LEASE, CallOptions::default()).await.err(), Some(Error::LeaseNotFound(LEASE)));
    Ok(())
}
