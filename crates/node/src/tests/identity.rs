//! Tests of what a member tells other processes about itself.

use super::*;
use crate::identity::calls::{Calls, Via};

/// A copy of a sole voter starts unless it hears this.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_says_that_it_serves_as_soon_as_it_is_ready() {
    let cluster = Cluster::start(1, |_| ()).await;
    let config = cluster.nodes[0].config();
    let reply = Calls::new(config, &Env::real()).identify(Via::Anybody, &config.advertised().peer).await;
    assert_eq!(reply.expect("an answer").is_serving, Some(true));
}
