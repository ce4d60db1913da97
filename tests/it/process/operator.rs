//! An operator's first questions, and what a job or a member learns from its environment.

use std::{fs, process::Command};

use crate::support::{
    NEVER, SOON, cli,
    cluster::{Cluster, Spec},
    eventually,
    load::connect,
    needs, ports,
};

#[test_tag::tag(slow)]
#[tokio::test]
async fn health_tells_a_lost_member_from_a_lost_quorum() {
    let mut cluster = Cluster::three().await;
    for (killed, code, said) in [(None, 0, "3 of 3"), (Some(3), 1, "member 3"), (Some(2), 3, "")] {
        killed.into_iter().for_each(|id| cluster.kill(id));
        eventually("the exit code fits", SOON, async || match cluster.cli(&["health", "--timeout", "2s"]) {
            done if done.code == Some(code) && done.stdout.contains(said) => Ok(()),
            done => Err(format!("{done:?}")),
        })
        .await;
    }

    cluster.cli_at(1, &["health", "--local", "--user", "nobody"]).expect(0);
    assert_eq!(cluster.cli_at(2, &["health", "--local", "-o", "json"]).expect(1).json()["healthy"], false);
    cli::run(&["health", "--local", "--endpoints", cluster.peer_addr(1)]).expect(1);
    assert!(cluster.cli(&["health", "--local"]).expect(2).stderr.contains("checks one member"));

    // A container's health check inherits the member's own setting.
    for (id, host, code) in [(1, "127.0.0.1", 0), (1, "0.0.0.0", 0), (1, "[::]", 0), (2, "[::]", 1)] {
        let (_, port) = cluster.client_addr(id).rsplit_once(':').unwrap();
        let mut check = cli::command();
        check.args(["health", "--local"]).env("QUORATE_LISTEN_CLIENT", format!("{host}:{port}"));
        let said = cli::finish(check).expect(code).stdout;
        assert!(said.contains(&format!("the member at 127.0.0.1:{port} ")), "{said}");
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_member_that_waits_for_its_peers_is_live_and_a_frozen_one_is_not() {
    let mut cluster = Cluster::prepare(Spec::default()).await;
    let probes = ports::free_addr();
    cluster.launch(1, &["--listen-probes", &probes]);
    let check = |timeout: &str, code: i32| {
        let mut command = cli::command();
        command.args(["health", "--local", "--timeout", timeout]);
        command.env("QUORATE_LISTEN_PROBES", &probes).env("QUORATE_ENDPOINTS", cluster.endpoints().join(","));
        let done = cli::finish(command);
        if done.code == Some(code) { Ok(done.stdout) } else { Err(format!("{done:?}")) }
    };

    eventually("the member is live", SOON, async || check("5s", 0)).await;
    cluster.pause(1);
    eventually("the member is not live", SOON, async || check("200ms", 1)).await;
}

/// The default endpoints have fixed ports, so this test has its own network. Member 3 is not published.
#[test_tag::tag(slow)]
#[test]
fn members_are_found_at_the_default_endpoints_or_else_at_their_own_addresses() {
    const UNSHARE: &str = "--map-root-user --net --pid --fork --kill-child --mount-proc";
    needs::require!(probed(
        "ip, and a network in a user namespace",
        &format!("unshare {UNSHARE} ip link set lo up")
    ));
    let script = r#"
        ip link set lo up
        members='--member 1=127.0.0.1:7501,127.0.9.1:7401 --member 2=127.0.0.1:7502,127.0.9.2:7401
                 --member 3=127.0.0.1:7503,127.0.9.3:7401'
        "$0" serve --id 3 --data-dir "$1/3" $members &
        "$0" serve --id 1 --data-dir "$1/1" $members --listen-client 127.0.0.1:7401 &
        "$0" serve --id 2 --data-dir "$1/2" $members --listen-client 127.0.0.1:7402 &
        until "$0" health >&2; do sleep 0.1; done
        "$0" status -o json
        "$0" hash -o json
        kill -9 $! && wait $!
        "$0" status -o json"#;
    let dir = tempfile::tempdir().unwrap();
    let mut command = cli::isolated(Command::new("unshare"));
    command.args(UNSHARE.split(' ')).args(["sh", "-c", script]).arg(cli::binary()).arg(dir.path());
    let said = cli::finish(command).expect(0).stdout;

    let summary = |line: &str| {
        let rows: Vec<serde_json::Value> = serde_json::from_str(line).unwrap();
        let rows = rows.iter().map(|row| format!("{}@{}", row["id"], row["endpoint"].as_str().unwrap()));
        rows.collect::<Vec<_>>().join(" ")
    };
    let all = "1@127.0.0.1:7401 2@127.0.0.1:7402 3@127.0.9.3:7401";
    let one_down = "1@127.0.0.1:7401 null@127.0.9.2:7401 3@127.0.9.3:7401";
    assert_eq!(said.lines().map(summary).collect::<Vec<_>>(), [all, all, one_down]);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_job_has_its_callers_settings_and_finds_its_host_among_the_locks() {
    let (cluster, binary) = (Cluster::three().await, cli::binary());
    let _other = connect(&cluster).lock("a/b").value("web1").ttl(NEVER).await.unwrap();
    let script = r#"uname -n; "$0" locks | cut -f1-3; grep THP_enabled /proc/self/status || true"#;
    let job = [
        "lock",
        "job",
        "--endpoints",
        cluster.client_addr(1),
        "--",
        "sh",
        "-c",
        script,
        binary.to_str().unwrap(),
    ];
    let said = cli::run(&job).expect(0).stdout;
    let (host, status) = (said.lines().next().unwrap(), fs::read_to_string("/proc/self/status").unwrap());
    let huge_pages: String =
        status.split_inclusive('\n').filter(|line| line.starts_with("THP_enabled")).collect();
    assert_eq!(said, format!("{host}\na/b\tholds\tweb1\njob\tholds\t{host}\n{huge_pages}"));
    assert!(cluster.cli(&["lock", "a/b", "--wait", "0s"]).expect(1).stderr.contains("web1 holds it"));

    let _list = connect(&cluster).lock("list").ttl(NEVER).await.unwrap();
    assert!(cluster.cli(&["lock", "list", "--wait", "0s"]).expect(1).stderr.contains("`quorate locks`"));
}

#[test_tag::tag(slow)]
#[test]
fn a_member_with_only_a_clients_certificate_warns() {
    let mut serve = cli::command();
    serve.args(["serve", "--print-config"]).env("QUORATE_CLIENT_TLS_CERT", "member.pem");
    assert!(cli::finish(serve).expect(0).stderr.contains("set QUORATE_TLS_CERT"));
}
