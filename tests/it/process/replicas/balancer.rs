//! Replicas that all advertise the client address of a load balancer.

use std::array;

use super::{Machine, list, voters};
use crate::support::cli;

fn serve_behind(balancer: &str, machine: &mut Machine, peers: &str) {
    let mut command = cli::command();
    command.args(["serve", "--data-dir", "data", "--peers", peers, "--advertise-peer", &machine.peer]);
    command.args(["--advertise-client", balancer, "--listen-client", &machine.client]);
    machine.spawn(command);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn replicas_with_one_client_address_grow_and_heal() {
    let mut machines: [Machine; 3] = array::from_fn(|_| Machine::new());
    // The first replica stands in for the balancer.
    let (balancer, alone, peers) = (machines[0].client.clone(), list(&machines[..1]), list(&machines));
    serve_behind(&balancer, &mut machines[0], &alone);
    machines[0].wait_until_ready().await;
    machines[0].stop().await;
    machines.iter_mut().for_each(|machine| serve_behind(&balancer, machine, &peers));
    voters(&machines, &[]).await;

    machines[2].lose_disk();
    serve_behind(&balancer, &mut machines[2], &peers);
    assert_eq!(voters(&machines, &[]).await[2], 4);
}
