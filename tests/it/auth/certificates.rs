//! Users whom a client certificate names.

use std::path::Path;

use quorate::{TlsFiles, testing::Cluster};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use super::{
    fixture::{enable, key, login},
    wire::{Caller, Verdict},
};
use crate::support::{SOON, cli, embedded};

fn issue(dir: &Path, certificates: &[&[&str]]) {
    for arguments in certificates {
        cli::run(&[&["cert"], *arguments, &["--dir", dir.to_str().unwrap()]].concat()).expect(0);
    }
}

fn files(dir: &Path, name: &str) -> TlsFiles {
    let path = |name: &str| dir.join(format!("{name}.pem"));
    TlsFiles { ca: path("ca"), cert: path(name), key: path(&format!("{name}-key")) }
}

async fn start(dir: &Path) -> Cluster {
    issue(dir, &[&["ca"], &["member", "127.0.0.1"]]);
    let starting = embedded::start_with(1, |config| {
        let TlsFiles { ca, cert, key } = files(dir, "127.0.0.1");
        (config.tls_client_ca, config.tls_cert, config.tls_key) = (ca.clone(), cert.clone(), key.clone());
        (config.peer_tls_ca, config.peer_tls_cert, config.peer_tls_key) = (ca, cert, key);
    });
    starting.await.expect("started")
}

/// CVE-2026-59818: a certificate that was revoked for gRPC still worked on the listener for HTTP.
#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn grpc_and_the_gateway_agree_on_a_certificate_until_and_after_its_user_is_deleted() {
    let (dir, foreign) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let cluster = start(dir.path()).await;
    issue(dir.path(), &[&["client", "root"], &["client", "ann"]]);
    issue(foreign.path(), &[&["ca"], &["client", "ann"]]);
    let connect = |files| Caller::with_tls(&cluster.endpoints()[0], files);
    let [root, ann] = ["root", "ann"].map(|user| connect(files(dir.path(), user)));
    enable(&root).await;
    let verdicts = async |caller: &Caller, name| {
        [caller.call("KV.Range", key(name)).await, caller.post("/v3/kv/range", "KV.Range", key(name)).await]
            .map(|answer| answer.verdict())
    };
    assert_eq!(verdicts(&ann, "ann/a").await, [Verdict::Served; 2]);
    assert_eq!(verdicts(&ann, "bob/a").await, [Verdict::Denied; 2]);
    assert_eq!(verdicts(&login(&root, "bob").await, "ann/a").await, [Verdict::Denied; 2], "the token counts");
    assert_eq!(verdicts(&root.with_token("1.old"), "ann/a").await, [Verdict::InvalidToken; 2]);
    let impostor = connect(TlsFiles { ca: dir.path().join("ca.pem"), ..files(foreign.path(), "ann") });
    assert_eq!(verdicts(&impostor, "ann/a").await, [Verdict::Failed; 2]);

    root.call("UserDelete", json!({ "name": "ann" })).await.served();
    for connection in [ann, connect(files(dir.path(), "ann"))] {
        assert_eq!(verdicts(&connection, "ann/a").await, [Verdict::Denied; 2]);
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_root_without_a_password_must_enable_authentication_with_its_own_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = start(dir.path()).await;
    issue(dir.path(), &[&["client", "root"], &["client", "ann"]]);
    let run = |user, arguments: &[&str]| {
        let TlsFiles { ca, cert, key } = files(dir.path(), user);
        let mut command = cli::command();
        command.args(["--endpoints", &cluster.endpoints()[0], "--timeout", "30s"]).args(arguments);
        command.arg("--tls-ca").arg(ca).arg("--tls-cert").arg(cert).arg("--tls-key").arg(key);
        cli::finish(command)
    };
    run("ann", &["user", "add", "root", "--no-password"]).expect(0);
    assert!(run("ann", &["auth", "enable"]).expect(2).stderr.contains("quorate user passwd root"));
    run("root", &["auth", "enable"]).expect(0);
    run("ann", &["get", "key"]).expect(5);
}

/// GHSA-6vch-q96h-7gc3.
#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn both_ports_give_up_a_handshake_that_stalls() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = start(dir.path()).await;
    let stall = async |address: String| {
        let mut connection = TcpStream::connect(address).await.unwrap();
        // The header of a TLS record, without its content.
        connection.write_all(&[22, 3, 1, 0, 200]).await.unwrap();
        let _ = timeout(SOON, connection.read_to_end(&mut Vec::new())).await.expect("the member closes it");
    };
    let addresses = cluster.node(1).config().advertised();
    tokio::join!(stall(addresses.client), stall(addresses.peer));
}
