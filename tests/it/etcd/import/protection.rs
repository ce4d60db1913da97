//! An import never gives keys less protection than its source does.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use quorate::{AuthApi, AuthChange, CallOptions, Config, KeyRange, Node, testing::Cluster};
use quorate_lab::torture::cluster::Certificates;
use tempfile::TempDir;

use self::Requires::{Both, Certificate, Login, Nothing};
use super::Import;
use crate::{
    auth::peer_ports::add_absent_learner,
    support::{cli, embedded, ports},
};

/// What a store requires of its clients. Every store has TLS, and every import has all credentials for both stores.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Requires {
    Nothing,
    Certificate,
    Login,
    Both,
}

/// A CA, with certificates for the members and for the client `admin`.
struct Authority(TempDir);

impl Authority {
    fn create() -> Authority {
        let dir = tempfile::tempdir().unwrap();
        Certificates::create(&cli::binary(), dir.path().into()).unwrap();
        Authority(dir)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(format!("{name}.pem"))
    }

    fn configure(&self, config: &mut Config, requires_certificate: bool) {
        config.tls_cert = self.file("127.0.0.1");
        config.tls_key = self.file("127.0.0.1-key");
        if requires_certificate {
            config.tls_client_ca = self.file("ca");
        }
    }

    async fn start(&self, requires: Requires) -> Cluster {
        let configure = |config: &mut Config| self.configure(config, matches!(requires, Certificate | Both));
        let store = embedded::start_with(1, configure).await.unwrap();
        if matches!(requires, Login | Both) {
            store.enable_auth("r").await.unwrap();
        }
        store
    }

    async fn start_source(&self, requires: Requires) -> Cluster {
        let source = self.start(requires).await;
        source.node(1).put("secret", "swordfish").await.unwrap();
        source
    }

    /// Returns an import that presents the client's certificate to both stores, and has no password.
    fn import_with_certificates(&self, from: &Cluster, to: &str) -> Command {
        let mut command = cli::command();
        command.args(["import", "--timeout=20s", "--from-etcd", &from.endpoints()[0], "--endpoints", to]);
        for side in ["etcd", "tls"] {
            for (option, name) in [("ca", "ca"), ("cert", "admin"), ("key", "admin-key")] {
                command.arg(format!("--{side}-{option}")).arg(self.file(name));
            }
        }
        command
    }

    fn import(&self, from: &Cluster, to: &str) -> Command {
        let mut command = self.import_with_certificates(from, to);
        command.args(["--etcd-user=root", "--user=root"]);
        command.env("QUORATE_ETCD_PASSWORD", "r").env("QUORATE_PASSWORD", "r");
        command
    }
}

/// Checks that an import gives this reason, and writes no key.
async fn is_refused(import: Command, target: &Node, why: &str) {
    let refused = cli::finish(import).expect(2);
    assert!(refused.stderr.contains(why), "{refused:?}");
    assert_eq!(target.range(KeyRange::all()).await.unwrap().result.kvs, []);
}

async fn is_copied(import: Command, target: &Node) {
    Import::spawn(import).wait_for("copied 1 keys").await;
    assert!(target.get("secret").await.unwrap().value().is_some());
}

async fn add_administrator(store: &Node, user: &str) {
    let add = AuthChange::AddUser { user: user.into(), password: None };
    for change in [add, AuthChange::GrantRole { user: user.into(), role: "root".into() }] {
        store.change_auth(change, CallOptions::default()).await.unwrap();
    }
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn the_target_must_require_as_much_as_the_source() {
    let authority = Authority::create();
    for of_source in [Nothing, Certificate, Login, Both] {
        let from = authority.start_source(of_source).await;
        for of_target in [Nothing, Certificate, Login, Both] {
            println!("from {of_source:?} to {of_target:?}");
            let to = authority.start(of_target).await;
            let (import, target) = (authority.import(&from, &to.endpoints()[0]), to.node(1));

            match (of_source, of_target) {
                (Login | Both, Nothing | Certificate) => {
                    is_refused(import, &target, "requires a login").await
                }
                (Certificate, Nothing) => is_refused(import, &target, "requires a client certificate").await,
                _ => is_copied(import, &target).await,
            }
        }
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_login_by_certificate_counts_and_no_user_is_copied_before_the_refusal() {
    let authority = Authority::create();
    let (from, to) = (authority.start_source(Both).await, authority.start(Certificate).await);
    add_administrator(&from.node(1), "admin").await;

    let import = || authority.import_with_certificates(&from, &to.endpoints()[0]);
    is_refused(import(), &to.node(1), "requires a login").await;
    assert_eq!(to.node(1).users(CallOptions::default()).await.unwrap(), [""; 0]);

    let mut without_users = import();
    without_users.arg("--no-users");
    is_refused(without_users, &to.node(1), "requires a login").await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_import_is_checked_again() {
    let authority = Authority::create();
    let (from, to) = (authority.start_source(Login).await, authority.start(Login).await);
    is_copied(authority.import(&from, &to.endpoints()[0]), &to.node(1)).await;

    to.node(1).change_auth(AuthChange::Disable, CallOptions::default()).await.unwrap();
    let refused = cli::finish(authority.import(&from, &to.endpoints()[0])).expect(2);
    assert!(refused.stderr.contains("requires a login"), "{refused:?}");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn without_a_login_every_member_must_be_seen_to_require_a_certificate() {
    let authority = Authority::create();
    let from = authority.start_source(Certificate).await;
    let configure = |config: &mut Config| authority.configure(config, config.id != 3);
    let mut to = embedded::start_with(3, configure).await.unwrap();
    let endpoint = to.endpoints()[0].clone();
    is_refused(authority.import(&from, &endpoint), &to.node(1), "member 3 does not").await;

    to.stop(3).await.unwrap();
    is_refused(authority.import(&from, &endpoint), &to.node(1), "member 3 cannot be asked").await;

    // A login protects all members, even one that is down.
    to.enable_auth("r").await.unwrap();
    is_copied(authority.import(&from, &endpoint), &to.node(1)).await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn an_open_peer_port_of_the_target_is_no_protection() {
    let authority = Authority::create();
    let from = authority.start_source(Certificate).await;

    // A sole member closes its port.
    for (has_peer, peer_network_trusted) in [(true, false), (true, true), (false, false)] {
        let (dir, endpoint) = (tempfile::tempdir().unwrap(), ports::free_addr());
        let mut config = Config { peer_network_trusted, ..with_open_peer_port(dir.path(), &endpoint) };
        authority.configure(&mut config, true);
        if has_peer {
            // Without the setting, the member would refuse its peer.
            let trusting =
                Node::start(Config { peer_network_trusted: true, ..config.clone() }).await.unwrap();
            add_absent_learner(&trusting).await;
            trusting.shutdown().await.unwrap();
        }

        let target = Node::start(config).await.unwrap();
        let server = target.serve().await.unwrap();
        target.ready().await.unwrap();

        let import = authority.import(&from, &endpoint);
        if peer_network_trusted || !has_peer {
            is_copied(import, &target).await;
        } else {
            is_refused(import, &target, "for peers without TLS").await;
        }
        server.shutdown().await.unwrap();
    }
}

/// Returns the settings of a member that listens on loopback, but dials its peer beyond it.
fn with_open_peer_port(dir: &Path, endpoint: &str) -> Config {
    Config {
        listen_peer: "127.0.0.1:0".into(),
        peer_dial: [(2, ports::free_addr().replace("127.0.0.1", "0.0.0.0"))].into(),
        advertise_client: endpoint.into(),
        ..Config::standalone(dir)
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn the_user_that_runs_the_import_keeps_its_rights() {
    let (authority, options) = (Authority::create(), CallOptions::default);
    let (from, to) = (authority.start_source(Login).await, authority.start(Both).await);
    let (source, target) = (from.node(1), to.node(1));
    let as_admin = || {
        let mut command = authority.import_with_certificates(&from, &to.endpoints()[0]);
        command.arg("--etcd-user=root").env("QUORATE_ETCD_PASSWORD", "r");
        command
    };
    let roles = async |user| target.user(user, options()).await.ok().map(|user| user.roles);

    // An earlier run has added both users.
    for user in ["admin", "other"] {
        add_administrator(&source, user).await;
    }
    is_copied(authority.import(&from, &to.endpoints()[0]), &target).await;

    for user in ["admin", "other"] {
        let revoke = AuthChange::RevokeRole { user: user.into(), role: "root".into() };
        source.change_auth(revoke, options()).await.unwrap();
    }
    Import::spawn(as_admin()).wait_for("caught up").await;
    assert_eq!([roles("admin").await, roles("other").await], [Some(vec!["root".into()]), Some(vec![])]);

    for user in ["admin", "other"] {
        source.change_auth(AuthChange::DeleteUser { user: user.into() }, options()).await.unwrap();
    }
    Import::spawn(as_admin()).wait_for("caught up").await;
    assert_eq!([roles("admin").await, roles("other").await], [Some(vec!["root".into()]), None]);

    Import::spawn(authority.import(&from, &to.endpoints()[0])).wait_for("caught up").await;
    assert_eq!(roles("admin").await, None, "a run by another user completes the deletion");
}
