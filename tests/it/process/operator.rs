//! An operator's first questions, and what a job or a member learns from its environment.

use std::fs;

use crate::support::{NEVER, SOON, cli, cluster::Cluster, eventually, load::connect};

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
}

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

#[test]
fn a_member_with_only_a_clients_certificate_warns() {
    let mut serve = cli::command();
    serve.args(["serve", "--print-config"]).env("QUORATE_CLIENT_TLS_CERT", "member.pem");
    assert!(cli::finish(serve).expect(0).stderr.contains("set QUORATE_TLS_CERT"));
}
