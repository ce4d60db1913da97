//! Runs the pods in the Kubernetes manifest, with the patch for TLS, as local processes. The test supplies their
//! `/etc/hosts`, so they resolve each other by name as they would in Kubernetes.

use std::{
    fs,
    path::PathBuf,
    process::{Command, Stdio},
};

use tempfile::TempDir;
use yaml_rust2::{Yaml, YamlLoader};

use super::{Process, address, files::read, network, wait_for_probe};
use crate::support::{SOON, cli, eventually, needs, volume};

/// A shell script that makes the file `hosts` in the directory `$0` the only source of names, then runs the
/// remaining arguments.
const WITH_HOSTS: &str =
    r#"for file in hosts nsswitch.conf; do mount --bind "$0/$file" "/etc/$file" || exit; done; exec "$@""#;

/// Succeeds on a machine that allows the mounts of [`WITH_HOSTS`].
const CAN_MOUNT: &str = "unshare --map-root-user --mount mount --bind /etc/hosts /etc/nsswitch.conf";

const NAMESPACE: &str = "db";

fn host_name(id: u8) -> String {
    format!("quorate-{id}.quorate.{NAMESPACE}.svc")
}

fn stateful_set(file: &str) -> Yaml {
    let documents = YamlLoader::load_from_str(&read(&format!("deploy/kubernetes/{file}"))).expect("YAML");
    let found = documents.into_iter().find(|document| document["kind"].as_str() == Some("StatefulSet"));
    found.expect("a StatefulSet")
}

fn container_in(stateful_set: &Yaml) -> &Yaml {
    &stateful_set["spec"]["template"]["spec"]["containers"][0]
}

struct Pods {
    dir: TempDir,
    network: [u8; 3],
    stateful_set: Yaml,
    /// The number of pods in `QUORATE_PEERS`, if the operator has changed the list.
    listed: Option<u8>,
}

impl Pods {
    fn from_manifest() -> Pods {
        let dir = tempfile::tempdir().expect("a directory");
        fs::write(dir.path().join("nsswitch.conf"), "hosts: files\n").expect("a file");
        Pods { dir, network: network(), stateful_set: stateful_set("quorate.yaml"), listed: None }
    }

    /// Prepares the secret, and the names of four pods.
    fn with_names() -> Pods {
        let pods = Pods::from_manifest();
        pods.create_secret();
        pods.resolve(&[(1, 1), (2, 2), (3, 3), (4, 4)]);
        pods
    }

    fn ids(&self) -> Vec<u8> {
        let spec = &self.stateful_set["spec"];
        let number =
            |value: &Yaml| value.as_i64().and_then(|number| u8::try_from(number).ok()).expect("a number");
        let first = number(&spec["ordinals"]["start"]);
        (first..first + number(&spec["replicas"])).collect()
    }

    fn container(&self) -> &Yaml {
        container_in(&self.stateful_set)
    }

    /// Returns the local path that stands for an absolute path in the containers.
    fn local(&self, path: &str) -> String {
        format!("{}{path}", self.dir.path().display())
    }

    /// Creates the certificates as docs/deploy.md says, and gives them the names that they have in the secret.
    fn create_secret(&self) {
        let service = format!("quorate-clients.{NAMESPACE}.svc");
        let names = format!("{service},*.quorate.{NAMESPACE}.svc");
        for command in [&["ca"][..], &["member", &names], &["client", "app"]] {
            cli::run(&[&["cert"], command, &["--dir", &self.local("/tls")]].concat()).expect(0);
        }
        let (certificate, key) = (format!("{service}.pem"), format!("{service}-key.pem"));
        for (from, to) in [("ca.pem", "ca.crt"), (&certificate, "tls.crt"), (&key, "tls.key")] {
            fs::rename(self.local(&format!("/tls/{from}")), self.local(&format!("/tls/{to}"))).expect(from);
        }
    }

    /// Returns a command that runs the program with the pods' names.
    fn program(&self) -> Command {
        let mut command = cli::isolated(Command::new("unshare"));
        command.args(["--map-root-user", "--mount", "sh", "-c", WITH_HOSTS]).arg(self.dir.path());
        command.arg(cli::binary()).stdin(Stdio::null());
        command
    }

    /// Runs a client command against pod `id`, and returns its output.
    fn client(&self, id: u8, arguments: &[&str]) -> String {
        let mut command = self.program();
        command.args(["--endpoints", &format!("{}:7401", host_name(id))]);
        for (flag, file) in [("--tls-ca", "ca.crt"), ("--tls-cert", "app.pem"), ("--tls-key", "app-key.pem")]
        {
            command.args([flag, &self.local(&format!("/tls/{file}"))]);
        }
        command.args(arguments);
        cli::finish(command).expect(0).stdout
    }

    fn log(&self, id: u8) -> PathBuf {
        self.dir.path().join(format!("{id}.log"))
    }

    /// Rewrites the hosts file to list only `pods`, each given as its id and the last octet of its address.
    fn resolve(&self, pods: &[(u8, u8)]) {
        let line = |(id, host): &(u8, u8)| format!("{} {}\n", address(self.network, *host), host_name(*id));
        // Overwrite the file in place. The bind mounts of running pods would not see a replacement.
        fs::write(self.local("/hosts"), pods.iter().map(line).collect::<String>()).expect("the hosts file");
    }

    /// Starts the container for pod `id` on the address that ends in `host`.
    fn start(&self, id: u8, host: u8) -> Process {
        Process::start(self.command(id, host), &self.log(id))
    }

    /// Starts these pods, each on the address that ends in its number, and waits until they are ready.
    async fn start_ready(&self, ids: &[u8]) -> Vec<Process> {
        let processes = ids.iter().map(|id| self.start(*id, *id)).collect();
        for id in ids {
            self.wait_for("readinessProbe", *id).await;
        }
        processes
    }

    /// Replaces the pods one at a time, as `rollout.sh` does.
    async fn roll_out(&self, processes: Vec<Process>) -> Vec<Process> {
        let mut replaced = Vec::new();
        for (id, process) in (1..).zip(processes) {
            assert_eq!(process.stop(SOON).await, Some(0));
            replaced.extend(self.start_ready(&[id]).await);
        }
        replaced
    }

    /// Looks up the id of the voter that has the address of pod `id`.
    async fn member_in(&self, id: u8) -> String {
        eventually("the pod is a voter", SOON, async || {
            let members = self.client(1, &["members"]);
            let rows: Vec<_> = members.lines().filter(|row| row.contains(&host_name(id))).collect();
            match rows[..] {
                [row] if row.contains("voter") => Ok(row.split(' ').next().unwrap().to_owned()),
                _ => Err(members.clone()),
            }
        })
        .await
    }

    fn command(&self, id: u8, host: u8) -> Command {
        let mut command = self.program_in(id, host);
        for argument in self.container()["args"].as_vec().expect("arguments") {
            command.arg(argument.as_str().expect("text"));
        }
        command
    }

    /// Runs the `kubectl exec` lines under a heading of the guide, and returns their output. Each can write only to its
    /// pod's volume.
    fn follow(&self, heading: &str) -> String {
        let guide = read("docs/deploy.md");
        let section = guide.split("\n##").find(|section| section.starts_with(&format!("# {heading}\n")));
        let lines = section.expect(heading).lines();
        lines
            .filter_map(|line| line.trim().strip_prefix("$ kubectl -n db exec "))
            .map(|line| self.exec(line))
            .collect()
    }

    /// Takes what follows `kubectl exec`. Like kubectl, it connects the program to pipes, and never to the operator's files.
    fn exec(&self, line: &str) -> String {
        let (pod, rest) = line.split_once(" -- quorate ").expect(line);
        let id = pod.rsplit('-').next().and_then(|id| id.parse().ok()).expect(line);
        let (arguments, redirection) = rest.split_at(rest.find(['<', '>']).unwrap_or(rest.len()));
        let data = self.local(&format!("/data-{id}"));

        let mut program = self.program_in(id, id);
        program.args(arguments.split_whitespace().map(|word| word.replace("/data", &data)));
        let program = volume::confined(&program, &[data.into()]);

        let input = if pod.starts_with("-i ") { "cat" } else { "true" };
        let script = format!(r#"({input} | "$@" | cat) {redirection}"#);
        let mut shell = Command::new("bash");
        shell.args(["-o", "pipefail", "-c", &script, "kubectl"]).current_dir(&self.dir);
        cli::finish(volume::wrap(shell, &program)).expect(0).stdout
    }

    /// Returns a command that runs the program with the variables of pod `id`.
    fn program_in(&self, id: u8, host: u8) -> Command {
        let mut command = self.program();
        let tls = stateful_set("tls.yaml");
        let variables =
            [self.container(), container_in(&tls)].map(|its| its["env"].as_vec().expect("variables"));
        for variable in variables.into_iter().flatten() {
            let field = variable["valueFrom"]["fieldRef"]["fieldPath"].as_str();
            let value = match variable["value"].as_str() {
                Some("/data") => self.dir.path().join(format!("data-{id}")).display().to_string(),
                Some(path) if path.starts_with("/tls/") => self.local(path),
                Some(value) => value
                    .replace("[::]", &address(self.network, host))
                    .replace("$(NAMESPACE)", NAMESPACE)
                    .replace("$(POD)", &format!("quorate-{id}")),
                None if field == Some("metadata.namespace") => NAMESPACE.to_owned(),
                None if field == Some("metadata.name") => format!("quorate-{id}"),
                None => panic!("{variable:?} has no value"),
            };
            command.env(variable["name"].as_str().expect("a name"), value);
        }
        if let Some(count) = self.listed {
            let peers: Vec<_> = (1..=count).map(|id| format!("{}:7501", host_name(id))).collect();
            command.env("QUORATE_PEERS", peers.join(", "));
        }
        command
    }

    /// Repeats a probe as the kubelet does, without TLS, until it succeeds.
    async fn wait_for(&self, probe: &str, host: u8) {
        let get = &self.container()[probe]["httpGet"];
        let mut ports = self.container()["ports"].as_vec().expect("ports").iter();
        let port =
            ports.find(|port| port["name"] == get["port"]).and_then(|port| port["containerPort"].as_i64());
        let (port, path) = (port.expect("a named port") as u16, get["path"].as_str().expect("a path"));
        wait_for_probe(&address(self.network, host), port, path).await;
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn pods_find_each_other_by_name_over_tls_and_follow_a_pod_that_moves() {
    needs::require!(probed("unshare, and bind mounts in a user namespace", CAN_MOUNT));
    let pods = Pods::from_manifest();
    assert_eq!(pods.ids(), [1, 2, 3]);
    pods.create_secret();
    pods.resolve(&[(1, 1), (2, 2)]);
    let _others = [pods.start(1, 1), pods.start(2, 2)];
    eventually("member 1 waits for the peer whose name does not resolve", SOON, async || {
        let log = fs::read_to_string(pods.log(1)).unwrap_or_default();
        let waits = |line: &str| line.contains("waiting for other replicas") && line.contains(&host_name(3));
        if log.lines().any(waits) { Ok(()) } else { Err(log) }
    })
    .await;
    pods.wait_for("livenessProbe", 1).await;

    pods.resolve(&[(1, 1), (2, 2), (3, 3)]);
    let third = pods.start(3, 3);
    for host in [1, 2, 3] {
        pods.wait_for("readinessProbe", host).await;
    }
    eventually("pod 3 announces its client address", SOON, async || {
        let members = pods.client(1, &["members"]);
        if members.contains(&format!("{}:7401", host_name(3))) { Ok(()) } else { Err(members) }
    })
    .await;
    drop(third);

    pods.client(1, &["put", "greeting", "hello"]);
    pods.resolve(&[(1, 1), (2, 2), (3, 4)]);
    let _moved = pods.start(3, 4);
    pods.wait_for("readinessProbe", 4).await;
    assert_eq!(pods.client(3, &["get", "greeting", "--consistency", "eventual", "--route", "3"]), "hello\n");
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_lost_volume_heals_twice() {
    needs::require!(probed("unshare, and bind mounts in a user namespace", CAN_MOUNT));
    let pods = Pods::with_names();
    let mut running = pods.start_ready(&[1, 3, 2]).await;
    assert_eq!(pods.member_in(2).await, "2");
    for expected in ["4", "5"] {
        running.pop();
        fs::remove_dir_all(pods.local("/data-2")).expect("the volume");
        running.extend(pods.start_ready(&[2]).await);
        assert_eq!(pods.member_in(2).await, expected);
    }
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn the_guide_scales_up_and_down() {
    needs::require!(probed("unshare, and bind mounts in a user namespace", CAN_MOUNT));
    let mut pods = Pods::with_names();
    let running = pods.start_ready(&[1, 2, 3]).await;
    pods.listed = Some(4);
    let running = pods.roll_out(running).await;
    let fourth = pods.start_ready(&[4]).await.remove(0);
    let id = pods.member_in(4).await;

    assert_eq!(fourth.stop(SOON).await, Some(0));
    pods.client(1, &["member", "remove", &id]);
    pods.listed = None;
    let _running = pods.roll_out(running).await;
    let members = pods.client(1, &["members"]);
    assert!(members.matches("voter").count() == 3 && !members.contains(&host_name(4)), "{members}");
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn the_guide_restores_a_backup_and_recovers_from_one_volume() {
    needs::require!(probed("unshare, and bind mounts in a user namespace", CAN_MOUNT), tool("bash"));
    if !volume::can_confine() {
        return;
    }
    let pods = Pods::with_names();
    let mut running = pods.start_ready(&[1, 2, 3]).await;
    for id in pods.ids() {
        eventually("the pod announces its client address", SOON, async || {
            let members = pods.client(1, &["members"]);
            if members.contains(&format!("{}:7401", host_name(id))) { Ok(()) } else { Err(members) }
        })
        .await;
    }
    let seen = pods.follow("Run a command");
    assert!(seen.contains(&host_name(3)) && seen.contains("3 of 3"), "{seen}");

    pods.client(1, &["put", "greeting", "hello"]);
    pods.follow("Save a backup");
    pods.client(1, &["put", "greeting", "goodbye"]);

    for (procedure, old_data) in
        [("Restore a backup", "set-aside"), ("Recover from one volume", "before-recovery")]
    {
        drop(running);
        pods.follow(procedure);
        running = pods.start_ready(&[1, 2, 3]).await;
        for id in pods.ids() {
            pods.member_in(id).await;
            assert_eq!(pods.client(id, &["get", "greeting"]), "hello\n", "{procedure}");
        }
        assert!(pods.dir.path().join("data-2").join(old_data).join("identity.toml").exists(), "{procedure}");
    }
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn pods_that_had_ids_and_members_keep_their_ids() {
    needs::require!(probed("unshare, and bind mounts in a user namespace", CAN_MOUNT));
    let pods = Pods::with_names();
    let members = [1, 2, 3].map(|id| format!("{id}={0}:7501,{0}:7401", host_name(id))).join("; ");
    let running = [1, 2, 3].map(|id| {
        let mut command = pods.command(id, id);
        for name in ["QUORATE_PEERS", "QUORATE_ADVERTISE_PEER", "QUORATE_ADVERTISE_CLIENT"] {
            command.env_remove(name);
        }
        command.env("QUORATE_ID", id.to_string()).env("QUORATE_MEMBERS", &members);
        Process::start(command, &pods.log(id))
    });
    for id in pods.ids() {
        pods.wait_for("readinessProbe", id).await;
    }
    pods.client(1, &["put", "greeting", "hello"]);

    let _running = pods.roll_out(running.into()).await;
    for id in pods.ids() {
        assert_eq!(pods.member_in(id).await, id.to_string());
    }
    assert_eq!(pods.client(3, &["get", "greeting"]), "hello\n");
}

/// Kubernetes refuses `OnDelete` beside the `rollingUpdate` that it has stored for a manifest without a strategy.
#[test_tag::tag(slow)]
#[test]
fn the_manifest_deletes_a_stored_rolling_update() {
    assert!(stateful_set("quorate.yaml")["spec"]["updateStrategy"]["rollingUpdate"].is_null());
}

#[test_tag::tag(slow)]
#[test]
fn no_node_gets_two_members() {
    let template = &stateful_set("quorate.yaml")["spec"]["template"];
    let rule =
        &template["spec"]["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"][0];
    assert_eq!(rule["topologyKey"].as_str(), Some("kubernetes.io/hostname"));
    assert_eq!(rule["labelSelector"]["matchLabels"], template["metadata"]["labels"]);
}

#[test_tag::tag(slow)]
#[test]
fn a_changed_template_stops_no_pod() {
    assert_eq!(stateful_set("quorate.yaml")["spec"]["updateStrategy"]["type"].as_str(), Some("OnDelete"));
}
