//! Lists of peers that cannot be right.

use std::fs;

use quorate::{Config, Node, StartCause};

use super::{Machine, serve::assert_has_greeting};
use crate::support::cli;

#[test_tag::tag(slow)]
#[tokio::test]
async fn an_empty_list_in_a_file_starts_no_cluster() {
    let mut machine = Machine::new();
    let file = machine.dir.path().join("quorate.toml").display().to_string();
    let own = format!("advertise_peer = '{}'\nadvertise_client = '{}'", machine.peer, machine.client);
    fs::write(&file, format!("peers = []\n{own}")).expect("a file");
    let mut command = cli::command();
    command.args(["serve", "--config", &file]);
    machine.spawn(command);
    assert_eq!(machine.exit_code().await, Some(2));
    assert!(machine.log().contains("peers is empty"));

    let printed = cli::run(&["serve", "--print-config"]).expect(0).stdout;
    assert!(printed.contains("peers = []"), "{printed}");
    fs::write(&file, &printed).expect("a file");
    assert_eq!(cli::run(&["serve", "--print-config", "--config", &file]).expect(0).stdout, printed);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_member_with_data_does_not_start_with_an_empty_list() {
    let mut machine = Machine::new();
    let file = machine.dir.path().join("quorate.toml").display().to_string();
    let own = format!("advertise_peer = '{}'\nadvertise_client = '{}'", machine.peer, machine.client);
    let serve = |settings: &str| {
        fs::write(&file, format!("{settings}\n{own}")).expect("a file");
        let mut command = cli::command();
        command.args(["serve", "--config", &file]);
        command
    };
    machine.spawn(serve(""));
    machine.wait_until_ready().await;
    machine.cli(&["put", "greeting", "hello"]).expect(0);
    machine.stop().await;

    machine.spawn(serve("peers = []"));
    assert_eq!(machine.exit_code().await, Some(2));
    assert!(machine.log().contains("peers is empty"));

    machine.spawn(serve(""));
    machine.wait_until_ready().await;
    assert_has_greeting(&machine, &[]);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_program_with_an_empty_list_is_told_so() {
    let machine = Machine::new();
    let config = Config::replica(machine.disk(), &machine.peer, Vec::<String>::new());
    let failed = Node::try_start(config).await.expect_err("no peers");
    assert_eq!(failed.cause(), StartCause::Settings);
    assert!(failed.to_string().contains("peers is empty"), "{failed}");
}

#[test_tag::tag(slow)]
#[test]
fn one_name_for_all_replicas_is_not_advised() {
    let refused = Config::replica("data", "app-1:7501", ["app:7501"]).validate().expect_err("not listed");
    assert!(refused.to_string().contains("each replica needs its own name"), "{refused}");
}
