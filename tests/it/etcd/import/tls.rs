//! Imports from a source that requires client certificates.

use quorate::{ClientBuilder, TlsFiles};
use quorate_lab::torture::cluster::{Certificates, Process};

use super::Import;
use crate::support::{SOON, cli, embedded, eventually, ports};

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn the_source_has_its_own_tls_options_and_errors_name_them() {
    let (dir, to) = (tempfile::tempdir().expect("a directory"), embedded::start(1).await.expect("started"));
    to.enable_auth("r").await.expect("a protected target");
    let certificates = Certificates::create(&cli::binary(), dir.path().join("certs")).expect("certificates");
    let (from, mut serve) = (ports::free_addr(), cli::command());
    serve.args(["serve", "--id", "1", "--member", &format!("1={},{from}", ports::free_addr())]);
    certificates.add_to(serve.arg("--data-dir").arg(dir.path().join("data")));
    let _source = Process::start(serve, dir.path()).expect("the source starts");
    let source = ClientBuilder::new([&from]).tls(certificates.for_clients()).build().expect("a client");
    eventually("a write", SOON, async || source.put("secret", "").await.map_err(|error| error.to_string()))
        .await;

    let TlsFiles { ca, cert, key } = certificates.for_clients();
    let options = [("ca", ca), ("cert", cert), ("key", key)]
        .map(|(name, file)| format!("--etcd-{name}={}", file.display()));
    let (url, command) = (format!("https://{from}"), |address: &str, options: &[String]| {
        let mut command = cli::command();
        command.args(["import", "--endpoints", &to.endpoints()[0], "--from-etcd", address]).args(options);
        command.args(["--user=root", "--timeout=30s"]).env("QUORATE_PASSWORD", "r");
        command
    });
    for (address, count, code, remedy) in
        [(&url, 0, 2, "--etcd-ca"), (&from, 0, 3, "--etcd-ca"), (&url, 1, 3, "--etcd-cert")]
    {
        let refused =
            tokio::task::block_in_place(|| cli::finish(command(address, &options[..count]))).expect(code);
        assert!(refused.stderr.contains(remedy), "{refused:?}");
    }
    Import::spawn(command(&url, &options)).wait_for("copied 1 keys").await;
    assert!(to.node(1).get("secret").await.expect("a read").value().is_some());
}
