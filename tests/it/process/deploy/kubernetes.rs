//! Runs the pods in the Kubernetes manifest as local processes. The test supplies their `/etc/hosts`, so they
//! resolve each other by name as they would in Kubernetes.

use std::{
    fs,
    path::PathBuf,
    process::{Command, Stdio},
};

use tempfile::TempDir;
use yaml_rust2::{Yaml, YamlLoader};

use super::{Process, address, client, files::read, network, wait_for_probe};
use crate::support::{SOON, cli, eventually};

/// A shell script that mounts the file `$0` over `/etc/hosts`, then runs the remaining arguments.
const WITH_HOSTS: &str = "mount --bind \"$0\" /etc/hosts && exec \"$@\"";

struct Pods {
    dir: TempDir,
    network: [u8; 3],
    stateful_set: Yaml,
}

impl Pods {
    fn from_manifest() -> Pods {
        let documents = YamlLoader::load_from_str(&read("deploy/kubernetes/quorate.yaml")).expect("YAML");
        let stateful_set =
            documents.into_iter().find(|document| document["kind"].as_str() == Some("StatefulSet"));
        let dir = tempfile::tempdir().expect("a directory");
        Pods { dir, network: network(), stateful_set: stateful_set.expect("a StatefulSet") }
    }

    fn ids(&self) -> Vec<u8> {
        let spec = &self.stateful_set["spec"];
        let number =
            |value: &Yaml| value.as_i64().and_then(|number| u8::try_from(number).ok()).expect("a number");
        let first = number(&spec["ordinals"]["start"]);
        (first..first + number(&spec["replicas"])).collect()
    }

    fn container(&self) -> &Yaml {
        &self.stateful_set["spec"]["template"]["spec"]["containers"][0]
    }

    fn hosts(&self) -> PathBuf {
        self.dir.path().join("hosts")
    }

    fn log(&self, id: u8) -> PathBuf {
        self.dir.path().join(format!("{id}.log"))
    }

    /// Rewrites the hosts file to list only `pods`, each given as its id and the last octet of its address.
    fn resolve(&self, pods: &[(u8, u8)]) {
        let line = |(id, host): &(u8, u8)| format!("{} quorate-{id}.quorate\n", address(self.network, *host));
        // Overwrite the file in place. The bind mounts of running pods would not see a replacement.
        fs::write(self.hosts(), pods.iter().map(line).collect::<String>()).expect("the hosts file");
    }

    /// Starts the container for pod `id` on the address that ends in `host`.
    fn start(&self, id: u8, host: u8) -> Process {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--mount", "sh", "-c", WITH_HOSTS]).arg(self.hosts());
        command.arg(cli::binary()).stdin(Stdio::null());
        for argument in self.container()["args"].as_vec().expect("arguments") {
            command.arg(argument.as_str().expect("text"));
        }
        for variable in self.container()["env"].as_vec().expect("variables") {
            let value = match variable["value"].as_str() {
                Some("/data") => self.dir.path().join(format!("data-{id}")).display().to_string(),
                Some(value) => value.replace("0.0.0.0", &address(self.network, host)),
                // One variable has no literal value: Kubernetes sets it from the pod's ordinal label.
                None => id.to_string(),
            };
            command.env(variable["name"].as_str().expect("a name"), value);
        }
        Process::start(command, &self.log(id))
    }

    async fn wait_ready(&self, host: u8) {
        let path = self.container()["readinessProbe"]["httpGet"]["path"].as_str().expect("a path");
        wait_for_probe(&address(self.network, host), path).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_find_each_other_by_name_and_follow_a_pod_that_moves() {
    let pods = Pods::from_manifest();
    assert_eq!(pods.ids(), [1, 2, 3]);
    pods.resolve(&[(1, 1), (2, 2)]);
    let _others = [pods.start(1, 1), pods.start(2, 2)];
    eventually("member 1 waits for the peer whose name does not resolve", SOON, async || {
        let log = fs::read_to_string(pods.log(1)).unwrap_or_default();
        if log.contains("missing\":\"[3]") { Ok(()) } else { Err(log) }
    })
    .await;

    pods.resolve(&[(1, 1), (2, 2), (3, 3)]);
    let third = pods.start(3, 3);
    for host in [1, 2, 3] {
        pods.wait_ready(host).await;
    }
    drop(third);

    client(&address(pods.network, 1), &["put", "greeting", "hello"]).expect(0);
    pods.resolve(&[(1, 1), (2, 2), (3, 4)]);
    let _moved = pods.start(3, 4);
    pods.wait_ready(4).await;
    let read = ["get", "greeting", "--consistency", "eventual"];
    assert_eq!(client(&address(pods.network, 4), &read).expect(0).stdout, "hello\n");
}
