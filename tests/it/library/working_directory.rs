//! A program that changes its working directory after it has given relative paths.

use std::{env, fs, path::Path, process::Command, thread, time::Duration};

use quorate::{ClientBuilder, Config, MemberAddr, Node, TlsFiles};

use crate::support::{SOON, cli, embedded, eventually, ports};

/// Set in the child process that runs a test.
const IS_CHILD: &str = "IS_CHILD_OF_TEST";

/// Runs the current test again in a child process, because all threads share the working directory. There, `program`
/// starts in a directory with certificates, and must leave its subdirectory `elsewhere` empty.
async fn in_child(program: impl AsyncFnOnce()) {
    if env::var_os(IS_CHILD).is_some() {
        return program().await;
    }
    let dir = tempfile::tempdir().unwrap();
    for arguments in [&["ca"][..], &["member", "127.0.0.1"]] {
        cli::run(&[&["cert"], arguments, &["--dir", dir.path().to_str().unwrap()]].concat()).expect(0);
    }
    fs::create_dir(dir.path().join("elsewhere")).unwrap();
    let mut child = Command::new(env::current_exe().unwrap());
    child.args(["--exact", thread::current().name().unwrap()]).env(IS_CHILD, "1").current_dir(&dir);
    cli::finish(child).expect(0);
    assert!(dir.path().join("data/identity.toml").exists() && dir.path().join("audit.log").exists());
    assert_eq!(fs::read_dir(dir.path().join("elsewhere")).unwrap().count(), 0);
}

/// Returns the settings of a member and of its client, with every path relative.
fn relative_settings() -> (Config, ClientBuilder) {
    let TlsFiles { ca, cert, key } =
        TlsFiles { ca: "ca.pem".into(), cert: "127.0.0.1.pem".into(), key: "./127.0.0.1-key.pem".into() };
    let addr = MemberAddr { peer: ports::free_addr(), client: ports::free_addr() };
    let config = Config {
        members: [(1, addr.clone())].into(),
        tls_client_ca: ca.clone(),
        tls_cert: cert.clone(),
        tls_key: key.clone(),
        peer_tls_ca: ca.clone(),
        peer_tls_cert: cert.clone(),
        peer_tls_key: key.clone(),
        audit_log: "audit.log".into(),
        backup_to: "backups".into(),
        backup_every: Duration::from_secs(1),
        ..embedded::patient(Config::standalone("data"))
    };
    (config, ClientBuilder::new([addr.client]).timeout(SOON).tls(TlsFiles { ca, cert, key }))
}

/// Fills more than one segment of the log, and waits for a backup.
async fn write_and_back_up(builder: ClientBuilder) {
    let client = builder.build().unwrap();
    client.ready().timeout(SOON).await.unwrap();
    for number in 0..20 {
        client.put(format!("k{number}"), vec![b'v'; 100_000]).await.unwrap();
    }
    let has_backups = async || Path::new("../backups").exists().then_some(()).ok_or(String::new());
    eventually("a backup is in the first directory", SOON, has_backups).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_and_a_client_keep_their_files() {
    in_child(async || {
        let (config, client) = relative_settings();
        let starting = Node::start(config);
        env::set_current_dir("elsewhere").unwrap();
        let server = starting.await.unwrap().serve().await.unwrap();
        write_and_back_up(client).await;
        server.shutdown().await.unwrap();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn serve_keeps_its_files() {
    in_child(async || {
        let (config, client) = relative_settings();
        let serving = quorate::serve(config, write_and_back_up(client));
        env::set_current_dir("elsewhere").unwrap();
        serving.await.unwrap();
    })
    .await;
}
