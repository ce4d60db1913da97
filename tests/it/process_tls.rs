//! TLS between real processes, with certificates from `quorate cert`.

use std::{fs, path::PathBuf, time::Duration};

use quorate_client::{CallOptions, Client, ClientBuilder, TlsFiles};
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use super::support::{
    SOON, cli,
    cluster::{Cluster, Spec},
    eventually,
};

/// A CA, with one certificate for all members and one for a client.
struct Certs(TempDir);

impl Certs {
    fn new() -> Certs {
        let certs = Certs(tempfile::tempdir().expect("a directory"));
        let dir = certs.0.path().to_str().expect("UTF-8");
        for arguments in [&["ca"][..], &["member", "127.0.0.1,localhost"], &["client", "alice"]] {
            cli::run(&[&["cert"], arguments, &["--dir", dir]].concat()).expect(0);
        }
        let config = "tls_cert = 'DIR/127.0.0.1.pem'\ntls_key = 'DIR/127.0.0.1-key.pem'\n\
                      tls_client_ca = 'DIR/ca.pem'\npeer_tls_cert = 'DIR/127.0.0.1.pem'\n\
                      peer_tls_key = 'DIR/127.0.0.1-key.pem'\npeer_tls_ca = 'DIR/ca.pem'\n";
        fs::write(certs.path("config.toml"), config.replace("DIR", dir)).expect("a configuration file");
        certs
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// The TLS options for `serve`.
    fn serve(&self) -> [String; 2] {
        ["--config".to_owned(), self.path("config.toml").display().to_string()]
    }

    /// The TLS options for client commands.
    fn options(&self) -> [String; 3] {
        [("ca", "ca.pem"), ("cert", "alice.pem"), ("key", "alice-key.pem")]
            .map(|(option, file)| format!("--tls-{option}={}", self.path(file).display()))
    }

    fn client(&self, cluster: &Cluster) -> Client {
        let (ca, cert, key) = (self.path("ca.pem"), self.path("alice.pem"), self.path("alice-key.pem"));
        let client = ClientBuilder::new(cluster.endpoints()).timeout(SOON);
        client.tls(TlsFiles { ca, cert, key }).build().expect("usable certificates")
    }
}

/// Starts three members with these certificates.
async fn start(certs: &Certs) -> Cluster {
    let mut cluster = Cluster::prepare(Spec::default()).await;
    cluster.launch_all(&certs.serve().each_ref().map(String::as_str));
    wait_ready(&cluster, certs).await;
    cluster
}

/// Waits until every running member is ready and accepts a new connection.
async fn wait_ready(cluster: &Cluster, certs: &Certs) {
    for id in cluster.alive() {
        eventually(&format!("member {id} is ready"), SOON, async || {
            let options = CallOptions { timeout: Some(Duration::from_secs(1)), ..CallOptions::default() };
            let status = certs.client(cluster).status(cluster.client_addr(id), options).await;
            let status = status.map_err(|error| error.to_string())?;
            if status.ready { Ok(()) } else { Err("not ready".to_owned()) }
        })
        .await;
    }
}

async fn kill_leader(cluster: &mut Cluster, client: &Client) -> u64 {
    let leader = eventually("there is a leader", SOON, async || {
        let members =
            client.members(CallOptions::default()).await.map_err(|error| error.to_string())?.members;
        members.iter().find(|member| member.is_leader).map(|leader| leader.id).ok_or("none".to_owned())
    })
    .await;
    cluster.kill(leader);
    leader
}

#[tokio::test]
async fn a_cluster_with_mutual_tls_survives_the_death_of_its_leader() {
    let certs = Certs::new();
    let mut cluster = start(&certs).await;
    let client = certs.client(&cluster);
    client.put("greeting", "hello").await.expect("a write");
    kill_leader(&mut cluster, &client).await;
    client.put("greeting", "hi").await.expect("another member becomes the leader");
    let [ca, cert, key] = &certs.options();
    let read = cluster.cli(&["get", "greeting", ca, cert, key, "--timeout", "20s"]).expect(0);
    assert_eq!(read.stdout, "hi\n");
}

#[tokio::test]
async fn clients_and_members_without_the_right_certificate_learn_why_they_are_refused() {
    let (certs, others) = (Certs::new(), Certs::new());
    let mut cluster = start(&certs).await;
    let ([ca, ..], [other_ca, other_cert, other_key]) = (&certs.options(), &others.options());
    for (options, why) in [
        (&[][..], "this port accepts only TLS"),
        (&[ca], "the other side requires a certificate"),
        (&[ca, other_cert, other_key], "does not trust the CA that signed this side's certificate"),
        (&[other_ca, other_cert, other_key], "was signed by another CA"),
    ] {
        let options: Vec<_> = options.iter().map(|option| option.as_str()).collect();
        // Retry, because the connection may close before the request is sent. In that case the client reports
        // a closed connection instead of the TLS error.
        eventually(why, SOON, async || {
            let refused = cluster.cli_at(1, &[&["put", "k", "v", "--timeout", "1s"], &options[..]].concat());
            let refused = refused.expect(3).stderr;
            if refused.contains(why) { Ok(()) } else { Err(refused) }
        })
        .await;
    }
    cluster.stop(3);
    cluster.launch(3, &others.serve().each_ref().map(String::as_str));
    cluster.launch_joining(4, 1, &others.serve().each_ref().map(String::as_str));
    for id in [1, 3, 4] {
        eventually(&format!("member {id} logs the reason"), SOON, async || {
            let log = cluster.log(id);
            let has_reason = log.lines().any(|line| line.contains("TLS") && line.contains("another CA"));
            if has_reason { Ok(()) } else { Err("not logged".to_owned()) }
        })
        .await;
    }
    certs.client(&cluster).put("k", "v").await.expect("the other two are a quorum");
    let members = certs.client(&cluster).members(CallOptions::default()).await.expect("a list").members;
    assert_eq!(members.len(), 3, "the untrusted member must not join");
}

#[tokio::test]
async fn certificates_and_their_ca_are_replaced_without_a_failed_write() {
    let (certs, new) = (Certs::new(), Certs::new());
    let mut cluster = start(&certs).await;
    let (client, stop) = (certs.client(&cluster), CancellationToken::new());
    let (writer, stopped) = (client.clone(), stop.clone());
    let writing = tokio::spawn(async move {
        let mut writes = 0_u64;
        while writes <= 10 || !stopped.is_cancelled() {
            writer.put("counter", writes.to_string()).await.expect("no write fails");
            writes += 1;
        }
    });
    for file in ["ca.pem", "127.0.0.1.pem", "127.0.0.1-key.pem", "alice.pem", "alice-key.pem"] {
        fs::copy(new.path(file), certs.path(file)).expect("replaced");
    }
    wait_ready(&cluster, &new).await;
    // Restart the leader to force the other members to reconnect with the new certificates.
    let killed = kill_leader(&mut cluster, &client).await;
    cluster.launch(killed, &certs.serve().each_ref().map(String::as_str));
    wait_ready(&cluster, &new).await;
    stop.cancel();
    writing.await.expect("no write fails");
}
