//! Runs the services of the Compose file as local processes, with loopback addresses instead of their names.

use std::{path::Path, process::Command};

use yaml_rust2::YamlLoader;

use super::{
    CLIENTS, Process, address,
    files::{container, read},
    installed_program, network, wait_for_probe,
};
use crate::support::{SOON, cli, eventually};

/// Returns a command line of the image, with the variables that it has in the service `quorate-ID`.
fn in_service(id: u8, line: &str, network: [u8; 3], dir: &Path) -> Command {
    let mut command = cli::command();
    command.args(installed_program(line));
    for (name, value) in container(&read("deploy/container/Containerfile")).variables {
        command.env(name, value.replace("[::]", &address(network, id)));
    }
    command.env("QUORATE_DATA_DIR", dir.join(id.to_string()));

    let file = YamlLoader::load_from_str(&read("deploy/container/compose.yaml")).expect("YAML");
    let own = &file[0]["services"][format!("quorate-{id}").as_str()]["environment"];
    let [a, b, c] = network;
    for (name, value) in [&own["<<"], own].into_iter().flat_map(|map| map.as_hash().expect("variables")) {
        if let (Some(name), Some(value)) = (name.as_str(), value.as_str()) {
            let value = value.replace("[::]", &address(network, id));
            command.env(name, value.replace("quorate-", &format!("{a}.{b}.{c}.")));
        }
    }
    command
}

#[test_tag::tag(slow)]
#[test]
fn no_service_asks_a_registry_for_the_image() {
    let file = YamlLoader::load_from_str(&read("deploy/container/compose.yaml")).expect("YAML");
    for service in file[0]["services"].as_hash().expect("services").values() {
        assert_eq!(service["<<"]["pull_policy"].as_str(), Some("never"));
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn the_services_form_a_cluster_and_each_health_check_judges_only_its_own() {
    let dir = tempfile::tempdir().expect("a directory");
    let network = network();
    let image = container(&read("deploy/container/Containerfile"));
    let start =
        |id| Process::start(in_service(id, &image.command, network, dir.path()), &dir.path().join("log"));
    let check = |id| cli::finish(in_service(id, &image.health_check, network, dir.path()));

    let _first = start(1);
    eventually("a member that waits for its peers is healthy", SOON, async || match check(1) {
        done if done.code == Some(0) => Ok(()),
        done => Err(format!("{done:?}")),
    })
    .await;

    let others = [start(2), start(3)];
    for id in 1..=3 {
        wait_for_probe(&address(network, id), CLIENTS, "/readyz").await;
    }

    drop(others);
    check(1).expect(0);
    check(3).expect(1);
}
