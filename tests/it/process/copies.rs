//! A copy of a member's data directory never counts as that member.

use quorate_commands::launcher::Process;
use tempfile::TempDir;

use crate::support::{
    SOON, cli,
    cluster::{Cluster, Spec},
    eventually, ports,
};

const REFUSAL: &str = "member 3 is still running at";

/// Starts three members, and returns them with an outdated copy of member 3's data. Member 1 leads.
async fn with_copy() -> (Cluster, TempDir) {
    let (mut cluster, copy) = (Cluster::start(Spec::stable_leader()).await, tempfile::tempdir().unwrap());
    cluster.stop(3);
    cluster.copy_data(3, copy.path());
    cluster.launch(3, &[]);
    cluster.wait_ready(3).await;
    cluster.cli(&["transfer-leader", "1"]).expect(0);
    (cluster, copy)
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_with_the_same_settings_refuses_to_start() {
    let (cluster, copy) = with_copy().await;
    let (peer, client) = (ports::free_addr(), ports::free_addr());
    let on_another_machine = ["--listen-peer", &peer, "--listen-client", &client];
    let refused = cli::finish(cluster.serve_command_on(copy.path(), 3, &on_another_machine)).expect(3);
    assert!(refused.stderr.contains(REFUSAL) && !refused.stderr.contains("member started"), "{refused:?}");
    cluster.wait_all_ready().await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_refused_copy_does_not_take_over_while_its_original_restarts() {
    let (mut cluster, copy) = with_copy().await;
    let staging = ["--advertise-peer", &ports::free_addr(), "--advertise-client", &ports::free_addr()];
    let refused = cli::finish(cluster.serve_command_on(copy.path(), 3, &staging)).expect(3);
    assert!(refused.stderr.contains(REFUSAL) && refused.stderr.contains("/refused"), "{refused:?}");

    cluster.stop(3);
    let refused = cli::finish(cluster.serve_command_on(copy.path(), 3, &staging)).expect(3);
    assert!(refused.stderr.contains("refused at an earlier start"), "{refused:?}");
    cluster.launch(3, &[]);
    cluster.wait_all_ready().await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn an_outdated_member_list_does_not_confirm_a_move_back() {
    let mut cluster = Cluster::start(Spec::stable_leader()).await;
    let (original, peer) = (tempfile::tempdir().unwrap(), ports::free_addr());
    cluster.stop(3);
    cluster.copy_data(3, original.path());
    cluster.launch(3, &["--advertise-peer", &peer]);
    eventually("the move is committed", SOON, async || match cluster.cli_at(2, &["members"]).stdout {
        list if list.contains(&peer) => Ok(()),
        list => Err(list),
    })
    .await;
    [1, 3].into_iter().for_each(|id| cluster.pause(id));
    let back = cluster.serve_command_on(original.path(), 3, &["--listen-client", &ports::free_addr()]);
    let logs = tempfile::tempdir().unwrap();
    let _original = Process::start(back, logs.path()).unwrap();
    eventually("member 2 refuses the old address", SOON, async || match cluster.log(2) {
        log if log.contains("member 3 may still run at") => Ok(()),
        log => Err(log),
    })
    .await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_starts_during_a_partition_forms_no_quorum_and_exits_afterwards() {
    let ((cluster, copy), logs) = (with_copy().await, tempfile::tempdir().unwrap());
    [2, 3].into_iter().for_each(|id| cluster.pause(id));
    let (peer, client) = (ports::free_addr(), ports::free_addr());
    let moved = ["--advertise-peer", &peer, "--advertise-client", &client];
    let process = Process::start(cluster.serve_command_on(copy.path(), 3, &moved), logs.path()).unwrap();
    eventually("member 1 refuses the new address", SOON, async || match cluster.log(1) {
        log if log.contains("member 3 may still run at") => Ok(()),
        log => Err(log),
    })
    .await;
    assert_ne!(cluster.cli_at(1, &["--timeout", "2s", "put", "k", "v"]).code, Some(0));

    [2, 3].into_iter().for_each(|id| cluster.resume(id));
    assert_eq!(process.wait(SOON).expect("the copy exits").code(), Some(3));
    cluster.wait_all_ready().await;
    assert!(!cluster.cli(&["members"]).expect(0).stdout.contains(&peer));
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_refused_connection_does_not_show_that_a_voter_is_down() {
    let ((mut cluster, copy), logs) = (with_copy().await, tempfile::tempdir().unwrap());
    // To member 1, this looks the same as a firewall that rejects its packets.
    [2, 3].into_iter().for_each(|id| cluster.kill(id));
    let moved = ["--advertise-peer", &ports::free_addr()];
    let _copy = Process::start(cluster.serve_command_on(copy.path(), 3, &moved), logs.path()).unwrap();
    eventually("member 1 refuses the new address", SOON, async || match cluster.log(1) {
        log if log.contains("member 3 may still run at") => Ok(()),
        log => Err(log),
    })
    .await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_new_member_list_confirms_a_move_back_to_an_earlier_network() {
    let mut cluster = Cluster::three().await;
    let first_network: Vec<_> = (1..=3).map(|id| cluster.peer_addr(id).to_owned()).collect();
    let second_network: Vec<_> = (1..=3).map(|_| ports::free_addr()).collect();
    for (network, running) in [(second_network, 1..=3), (first_network, 1..=2)] {
        cluster.alive().into_iter().for_each(|id| _ = cluster.stop(id));
        let entry = |(id, peer)| format!("--member={id}={peer},{}", cluster.client_addr(id));
        let members: Vec<_> = (1..).zip(&network).map(entry).collect();
        for id in running.clone() {
            let mut command = cli::command();
            command.args(["serve", "--id", &id.to_string()]).args(&members);
            command.arg("--data-dir").arg(cluster.data_dir(id));
            cluster.spawn(id, command);
        }
        for id in running.clone() {
            eventually("the moves are committed", SOON, async || {
                let list = cluster.cli_at(id, &["members"]).stdout;
                let has_moved = |id: u64| list.contains(&network[id as usize - 1]);
                running.clone().all(has_moved).then_some(()).ok_or(list.clone())
            })
            .await;
        }
        cluster.cli_at(1, &["--timeout", "30s", "put", "k", "v"]).expect(0);
    }
}
