//! TLS between real processes, with certificates from `quorate cert`.

use std::{
    fs,
    path::PathBuf,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use quorate_client::{CallOptions, Client, ClientBuilder, TlsFiles};
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use crate::support::{
    SOON, cli,
    cluster::{Cluster, Spec},
    eventually, http,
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

    /// Replaces the members' certificate with a self-signed one that lists no usages, and expires at `expiry`.
    fn replace_with_plain(&self, expiry: SystemTime) {
        let key = fs::read_to_string(self.path("127.0.0.1-key.pem")).expect("the key");
        let mut params = rcgen::CertificateParams::default();
        params.not_after = expiry.into();
        let certificate =
            params.self_signed(&rcgen::KeyPair::from_pem(&key).expect("a key")).expect("signed");
        fs::write(self.path("127.0.0.1.pem"), certificate.pem()).expect("replaced");
    }

    /// The options for `serve` that encrypt only the peer port.
    fn serve_peers(&self) -> Vec<String> {
        let files = [("ca", "ca.pem"), ("cert", "127.0.0.1.pem"), ("key", "127.0.0.1-key.pem")];
        files.map(|(option, file)| format!("--peer-tls-{option}={}", self.path(file).display())).to_vec()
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

#[test_tag::tag(slow)]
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

    let [ca, cert, key] =
        ["ca.pem", "alice.pem", "alice-key.pem"].map(|file| std::fs::read(certs.path(file)).unwrap());
    let from_memory = ClientBuilder::new(cluster.endpoints())
        .timeout(SOON)
        .tls_pem(quorate::TlsPem::new(ca).identity(cert, key));
    assert_eq!(from_memory.build().unwrap().get("greeting").await.unwrap().text(), Ok(Some("hi")));
}

#[test_tag::tag(slow)]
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
    // Of members 1 and 2, only the leader connects to member 3.
    for ids in [&[1, 2][..], &[3], &[4]] {
        eventually(&format!("one of the members {ids:?} logs the reason"), SOON, async || {
            let log: String = ids.iter().map(|id| cluster.log(*id)).collect();
            let has_reason = log.lines().any(|line| line.contains("TLS") && line.contains("another CA"));
            if has_reason { Ok(()) } else { Err("not logged".to_owned()) }
        })
        .await;
    }
    certs.client(&cluster).put("k", "v").await.expect("the other two are a quorum");
    let members = certs.client(&cluster).members(CallOptions::default()).await.expect("a list").members;
    assert_eq!(members.len(), 3, "the untrusted member must not join");
}

#[test_tag::tag(slow)]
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

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_member_whose_peers_would_take_it_for_a_client_does_not_start() {
    let certs = Certs::new();
    certs.replace_with_plain(SystemTime::now() + SOON * 100);
    let cluster = Cluster::prepare(Spec { flags: certs.serve_peers(), ..Spec::default() }).await;
    let refused = cli::finish(cluster.serve_command(1, &[])).expect(2);
    assert!(refused.stderr.contains("does not list both serverAuth and clientAuth"), "{refused:?}");
}

async fn wait_logged(cluster: &Cluster, text: &str) {
    eventually(text, SOON, async || {
        Some(cluster.log(1)).filter(|log| log.contains(text)).ok_or_else(|| cluster.log(1))
    })
    .await;
}

/// Returns the Unix time at which the certificate of a port expires, according to the metrics.
async fn exported_expiry(cluster: &Cluster, port: &str) -> f64 {
    let page = http::request(cluster.client_addr(1), "GET", "/metrics").await.expect("the metrics").1;
    let name = format!("quorate_certificate_expiry_time_seconds{{port=\"{port}\"}} ");
    page.lines().find_map(|line| line.strip_prefix(&name)?.parse().ok()).expect(&page)
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_member_reports_the_expiry_of_its_certificate() {
    const DAY: f64 = 86_400.0;
    let certs = Certs::new();
    certs.replace_with_plain(UNIX_EPOCH + Duration::from_secs(1_000_000_000));
    let cluster = Cluster::start(Spec { members: 1, flags: certs.serve_peers(), ..Spec::default() }).await;
    wait_logged(&cluster, "the certificate expired at 2001-09-09T01:46:40Z: renew it").await;
    assert_eq!(exported_expiry(&cluster, "peer").await, 1e9);
    assert_eq!(exported_expiry(&cluster, "client").await, f64::INFINITY);

    let dir = certs.0.path().to_str().expect("UTF-8");
    cli::run(&["cert", "member", "127.0.0.1", "--days", "3", "--dir", dir]).expect(0);
    wait_logged(&cluster, "this member's certificate expires soon").await;
    let left = exported_expiry(&cluster, "peer").await - UNIX_EPOCH.elapsed().expect("a time").as_secs_f64();
    assert_eq!((left / DAY).round(), 3.0);
}
