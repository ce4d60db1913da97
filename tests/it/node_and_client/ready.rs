//! `ready`.

use quorate::Error;

use super::start;
use crate::node_and_client::member::{assert_refused, soon};

#[tokio::test]
async fn ready_returns_while_the_member_runs_and_fails_once_it_has_stopped() -> Result<(), Error> {
    let (store, member) = start().await;
    soon(store.ready()).await?;
    member.node.shutdown().await?;
    // A node fails at once. A client keeps looking for a member until its time is up.
    let stopped = store.ready().timeout(std::time::Duration::from_secs(1)).await;
    match quorate_client::api::Api::fails_over(&store) {
        true => assert_refused(stopped, "deadline", "the cluster to be ready"),
        false => assert_eq!(stopped, Err(Error::ShuttingDown)),
    }
    Ok(())
}
