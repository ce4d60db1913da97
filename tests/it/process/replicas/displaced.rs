//! A member's volume is mounted on the machine of another member, so that two members have one address.

use std::{array, path::PathBuf};

use super::{Machine, list, serve::serve, voters};
use crate::support::{SOON, eventually};

/// Starts five replicas, and moves the last one's volume to the fourth machine. The last machine stays down.
/// Returns the machines, their first ids, and the fourth one's own volume.
async fn after_half_a_swap() -> ([Machine; 5], Vec<u64>, PathBuf) {
    let mut machines = array::from_fn(|_| Machine::new());
    let peers = list(&machines);
    machines.iter_mut().for_each(|machine| serve(machine, &peers, &[]));
    let ids = voters(&machines, &[]).await;

    let [first, _, _, fourth, last] = &mut machines;
    fourth.stop().await;
    last.stop().await;
    let displaced = fourth.unmount();
    fourth.mount(&last.unmount());
    serve(fourth, &peers, &[]);

    eventually("the move is committed", SOON, async || {
        let listed = first.cli(&["members", "-o", "json"]).expect(0).json();
        let members = listed["members"].as_array().expect("a list");
        let sharing = members.iter().filter(|member| member["peer_addr"] == fourth.peer.as_str());
        if sharing.count() == 2 { Ok(()) } else { Err(listed.to_string()) }
    })
    .await;
    (machines, ids, displaced)
}

/// The leader looks for displaced members several times before a lease can expire.
async fn let_the_leader_look(machine: &Machine) {
    machine.cli(&["put", "brief", "value", "--ttl", "2s"]).expect(0);
    eventually("the key expires", SOON, async || {
        let value = machine.cli(&["get", "brief"]).stdout;
        if value.is_empty() { Ok(()) } else { Err(value) }
    })
    .await;
}

#[tokio::test]
async fn a_displaced_member_that_runs_nowhere_is_removed() {
    let (mut machines, ids, _) = after_half_a_swap().await;
    let peers = list(&machines);

    serve(&mut machines[4], &peers, &[]);
    assert_eq!(voters(&machines, &[]).await[3..], [ids[4], 6]);
}

#[tokio::test]
async fn a_displaced_member_stays_while_a_listed_machine_is_down() {
    let (mut machines, ids, displaced) = after_half_a_swap().await;
    let peers = list(&machines);

    let_the_leader_look(&machines[0]).await;
    machines[4].mount(&displaced);
    serve(&mut machines[4], &peers, &[]);
    assert_eq!(voters(&machines, &[]).await[3..], [ids[4], ids[3]]);
}

#[tokio::test]
async fn a_displaced_member_stays_while_a_machine_is_down_that_only_a_follower_lists() {
    let (mut machines, ids, _) = after_half_a_swap().await;
    let spare = Machine::new();
    let longer = format!("{},{}", list(&machines), spare.peer);

    serve(&mut machines[4], &longer, &[]);
    machines[4].wait_until_ready().await;
    let_the_leader_look(&machines[0]).await;

    let listed = machines[0].cli(&["members", "-o", "json"]).expect(0).json();
    let members = listed["members"].as_array().expect("a list");
    assert!(members.iter().any(|member| member["id"] == ids[3]), "{listed}");
}
