//! What operators type and save works, or the message names the cause.

use std::{fs, io::Write};

use flate2::{Compression, write::GzEncoder};

use super::one_member;
use crate::support::{
    SOON,
    cli::{self, Done},
    cluster::{Cluster, Spec},
    eventually,
    ports::free_addr,
};

#[track_caller]
fn says(done: Done, code: i32, words: &str) {
    assert!(done.code == Some(code) && done.stderr.contains(words), "{words:?} and code {code}: {done:?}");
}

async fn logs(cluster: &Cluster, id: u64, words: &str) {
    let found = async || Some(cluster.log(id)).filter(|log| !log.contains(words)).map_or(Ok(()), Err);
    eventually(words, SOON, found).await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn addresses_may_be_urls_whose_scheme_agrees_with_tls() {
    let mut cluster = Cluster::prepare(Spec { members: 1, ..Spec::default() }).await;
    let client = cluster.client_addr(1).to_owned();
    let (url, secure) = (format!("http://{client}/"), format!("https://{client}"));
    says(cli::finish(cluster.serve_command(1, &["--advertise-client", &secure])), 2, "asks for TLS");
    let portless = ["--listen-client", &url, "--advertise-client", "db1"];
    says(cli::finish(cluster.serve_command(1, &portless)), 2, "advertise_client: \"db1\" is not an address");
    cluster.launch(1, &["--advertise-client", &url]);
    cluster.wait_all_ready().await;
    let members = cli::run(&["members", "-o", "json", "--endpoints", &format!("{url}, {client},")]).expect(0);
    assert_eq!(members.json()["members"][0]["client_addr"], client);
    says(cli::run(&["members", "--endpoints", &secure]), 2, "set --tls-ca");
    let peer = free_addr();
    says(cluster.cli(&["member", "add", &format!("https://{peer}")]), 2, "asks for TLS");
    let added = cluster.cli(&["member", "add", "--learner", &format!("http://{peer}/"), "-o", "json"]);
    assert_eq!(added.expect(0).json()["members"][1]["peer_addr"], peer);

    // A member that has data is refused too.
    cluster.kill(1);
    says(cli::finish(cluster.serve_command(1, &portless)), 2, "advertise_client: \"db1\" is not an address");
}

#[test_tag::tag(slow)]
#[test]
fn a_member_does_not_take_a_clients_certificate_from_the_environment() {
    let mut command = cli::command();
    command.args(["serve", "--print-config"]).env("QUORATE_TLS_KEY", "member-key.pem");
    command.envs([("QUORATE_CLIENT_TLS_CERT", "alice.pem"), ("QUORATE_CLIENT_TLS_KEY", "alice-key.pem")]);
    let config = cli::finish(command).stdout;
    assert!(config.contains("member-key.pem") && !config.contains("alice"), "{config}");
}

#[test_tag::tag(slow)]
#[test]
fn printing_the_configuration_refuses_what_serving_refuses() {
    let dir = tempfile::tempdir().unwrap();
    for (flag, value, advice) in [
        ("--listen-client", "http://127.0.0.2:2379,http://127.0.0.1:2379", "write 0.0.0.0:2379"),
        ("--heartbeat", "1ms", "at least 10ms"),
    ] {
        let serve = ["serve", "--data-dir", dir.path().to_str().unwrap(), flag, value];
        let printed = cli::run(&[&serve[..], &["--print-config"]].concat()).expect(2);
        assert!(printed.stdout.contains(value) && printed.stderr.contains(advice), "{printed:?}");
        assert_eq!(cli::run(&serve).expect(2).stderr, printed.stderr);
    }
}

#[test_tag::tag(slow)]
#[test]
fn printing_the_settings_that_all_members_share_only_warns() {
    for (flags, missing) in [
        ("--data-dir data --peers a:1,b:1,c:1", "advertise_peer"),
        ("--data-dir data --member 1=a:1,a:2 --member 2=b:1,b:2", "id is 0"),
        ("--id 1 --member 1=a:1,a:2 --member 2=b:1,b:2", "data_dir"),
    ] {
        let mut command = cli::command();
        command.args(["serve", "--print-config"]).args(flags.split(' '));
        let printed = cli::finish(command).expect(0);
        assert!(printed.stdout.contains("b:1") && printed.stderr.contains(missing), "{printed:?}");
    }
}

#[test_tag::tag(slow)]
#[test]
fn ignored_variables_and_an_empty_file_are_warned_about() {
    let empty = tempfile::NamedTempFile::new().unwrap();
    let mut command = cli::command();
    command.args(["serve", "--print-config"]).env("QUORATE_MEMBER", "1=a:1");
    command.arg("--config").arg(empty.path());
    let said = cli::finish(command).expect(0).stderr;
    assert!(said.contains("has no settings"), "{said}");
    assert!(said.contains("did you mean QUORATE_MEMBERS?"), "{said}");
}

#[test_tag::tag(slow)]
#[test]
fn a_capital_m_is_not_read_as_months() {
    let with_variable = |time| {
        let mut command = cli::command();
        command.args(["serve", "--print-config"]).env("QUORATE_BACKUP_EVERY", time);
        cli::finish(command)
    };
    says(with_variable("30M"), 2, "minutes or months");
    let printed = with_variable("30m").expect(0).stdout;
    assert!(printed.contains("backup_every = \"30m\""), "{printed}");

    for arguments in [
        &["put", "k", "v", "--ttl", "30M"][..],
        &["get", "k", "--timeout", "30M"],
        &["lease", "grant", "--ttl", "30M"],
        &["lock", "job", "--once-per", "1M", "--", "true"],
        &["export", "--time", "30M ago"],
        &["torture", "--duration", "5M"],
    ] {
        says(cli::run(arguments), 2, "minutes or months");
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_joiner_that_the_leader_cannot_reach_is_reported_on_both_sides() {
    let mut cluster = one_member().await;
    cluster.launch_joining(2, 1, &["--listen-peer", &free_addr()]);
    logs(&cluster, 1, "the leader cannot reach a member").await;
    logs(&cluster, 2, "the leader cannot reach it").await;
    eventually("`members` says so", SOON, async || match cluster.cli_at(1, &["members"]).stdout {
        listed if listed.contains("catching up, unreachable") => Ok(()),
        listed => Err(listed),
    })
    .await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn two_voters_are_warned_about() {
    let mut cluster = one_member().await;
    cluster.join(2, 1, &[]).await;
    logs(&cluster, 1, "the cluster has two voters").await;
    says(cluster.cli_at(1, &["members"]), 0, "two voters");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn restore_takes_a_compressed_pipe_and_names_what_it_cannot_take() {
    let (old, new) = (one_member().await, Cluster::prepare(Spec { members: 1, ..Spec::default() }).await);
    let dir = tempfile::tempdir().unwrap();
    let (file, data) = (dir.path().join("backup"), new.data_dir(1));
    old.cli(&["put", "a", "b"]).expect(0);
    old.cli(&["backup", "save", file.to_str().unwrap()]).expect(0);
    let joined =
        ["restore", file.to_str().unwrap(), "--join", "a:1", "--advertise-peer", "b:1", "--data-dir"];
    says(cli::run(&[&joined[..], &[data.to_str().unwrap()]].concat()), 2, "replace `join`");

    // This is what an interrupted restore leaves.
    fs::create_dir_all(data.join("state")).and_then(|()| fs::write(data.join("restoring"), "")).unwrap();
    says(cli::finish(new.serve_command(1, &[])), 3, "run `quorate restore` again");
    let (reader, writer) = std::io::pipe().unwrap();
    let mut packed = GzEncoder::new(writer, Compression::fast());
    packed.write_all(&fs::read(&file).unwrap()).and_then(|()| packed.finish().map(drop)).unwrap();
    let mut restore = cli::command();
    restore.args(["restore", "-", "-o", "json", "--data-dir"]).arg(&data).stdin(reader);
    assert_eq!(cli::finish(restore).expect(0).json()["keys"], 1);
    assert!(!data.join("restoring").exists());

    let etcds = [&[0; 16][..], b"\xed\xda\x0c\xed", &[0; 4096]].concat();
    for (content, cause) in [(&etcds[..], "quorate import"), (b"\x28\xb5\x2f\xfd", "zstd"), (b"", "empty")] {
        fs::write(&file, content).unwrap();
        says(new.restore(1, &file), 2, cause);
    }
}

#[test_tag::tag(slow)]
#[test]
fn cert_writes_only_certificates_that_work() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [ours, theirs] = dirs.each_ref().map(|dir| dir.path());
    let cert = |dir: &std::path::Path, arguments: &[&str]| {
        cli::run(&[&["cert"], arguments, &["--dir", dir.to_str().unwrap()]].concat())
    };
    cert(ours, &["ca"]).expect(0);
    cert(ours, &["member", "https://db1:7401/, 127.0.0.1:7501 [::1]:7501"]).expect(0);
    let chain = quorate_common::tls::files::certificates(&ours.join("db1.pem")).unwrap();
    let parsed = rustls::server::ParsedCertificate::try_from(&chain[0]).unwrap();
    for host in ["db1", "127.0.0.1", "::1"] {
        rustls::client::verify_server_name(&parsed, &host.try_into().unwrap()).expect(host);
    }
    says(cert(ours, &["member", "db1,10.0.0.0/8"]), 3, "neither a host name");

    let foreign = rcgen::generate_simple_self_signed(["ca".to_owned()]).unwrap();
    fs::write(theirs.join("ca.pem"), foreign.cert.pem()).unwrap();
    says(cert(theirs, &["ca"]), 3, "bring the key back");
    fs::write(theirs.join("ca-key.pem"), foreign.signing_key.serialize_pem()).unwrap();
    says(cert(theirs, &["ca"]), 3, "was not made by");
    says(cert(theirs, &["member", "db1"]), 3, "was not made by");
    assert_eq!(fs::read_to_string(theirs.join("ca.pem")).unwrap(), foreign.cert.pem());
}
