//! Endpoints of the form `srv:NAME`, while the cluster works.

use std::time::Duration;

use quorate::{ClientBuilder, Error};
use quorate_common::env::CONNECT_TIMEOUT;

use super::{
    name_server::{NameServer, Zone, host_names, srv},
    *,
};

fn run(endpoints: &str, line: &str) -> cli::Done {
    let mut command = cli::command();
    command.env("QUORATE_ENDPOINTS", endpoints).args(["--timeout", "30s"]).args(line.split(' '));
    cli::finish(command)
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn each_record_is_an_endpoint_and_its_target_gets_no_search_domain() {
    let Some(names) = NameServer::in_own_network() else { return };
    let cluster = Cluster::three().await;
    names.publish("up", &cluster.endpoints());
    names.add_wildcard();

    let status = run(&srv("up"), "status -o json").expect(0).json();
    let rows = status.as_array().unwrap().iter().filter(|row| row["id"].is_u64());
    let mut expected = host_names("up", &cluster.endpoints());
    expected.sort();
    assert_eq!(rows.map(|row| row["endpoint"].as_str().unwrap()).collect::<Vec<_>>(), expected, "{status}");

    for line in ["put k v", "get k --route follower", "hash", "upgrade"] {
        run(&srv("up"), line).expect(0);
    }

    // A job gets addresses, which any client understands.
    let said = run(&srv("up"), "lock job -- printenv QUORATE_ENDPOINTS").expect(0).stdout;
    assert_eq!(said.trim(), expected.join(",").replace(".test:", ".test.:"));
    run(said.trim(), "get k").expect(0);
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_target_may_be_in_the_hosts_file_or_be_an_ip_address() {
    let Some(names) = NameServer::in_own_network() else { return };
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;

    for host in ["listed.test", "localhost", "127.0.0.1"] {
        names.set("up", Zone::Lists(vec![cluster.client_addr(1).replace("127.0.0.1", host)]));
        run(&srv("up"), "put k v").expect(0);
    }
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_certificate_must_be_valid_for_the_target() {
    let Some(names) = NameServer::in_own_network() else { return };
    let certs = tempfile::tempdir().unwrap();
    let dir = certs.path().to_str().unwrap();
    cli::run(&["cert", "ca", "--dir", dir]).expect(0);
    cli::run(&["cert", "member", "db1.up.test", "--dir", dir]).expect(0);

    let mut cluster = Cluster::prepare(Spec { members: 1, ..Spec::default() }).await;
    let (cert, key) = (format!("{dir}/db1.up.test.pem"), format!("{dir}/db1.up.test-key.pem"));
    cluster.launch(1, &["--tls-cert", &cert, "--tls-key", &key]);
    names.publish("up", &cluster.endpoints());
    names.publish("other", &cluster.endpoints());

    // A member serves reads a moment before it reports that it is ready.
    let health = format!("health --tls-ca {dir}/ca.pem");
    eventually("the member is healthy", SOON, async || match run(&srv("up"), &health) {
        done if done.code == Some(0) => Ok(()),
        done => Err(format!("{done:?}")),
    })
    .await;

    let refused = run(&srv("other"), &format!("status --tls-ca {dir}/ca.pem")).expect(3);
    assert!(refused.stderr.contains("certificate"), "{refused:?}");
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_long_timeout_outlasts_a_slow_name_server() {
    let Some(names) = NameServer::in_own_network() else { return };
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    names.publish("up", &cluster.endpoints());
    names.delay(CONNECT_TIMEOUT * 3 / 2);

    let forms = [srv("up"), host_names("up", &cluster.endpoints()).concat()];
    let lines = ["put k v", "status", "health --local"];
    check_all(forms.iter().flat_map(|form| lines.map(|line| (form, line))).collect(), |(endpoints, line)| {
        // A probe has only a second to connect, which a busy machine can miss. Each process looks the name up anew.
        let has_passed = (0..5).any(|_| run(endpoints, line).code == Some(0));
        (!has_passed).then(|| format!("{line} at {endpoints}: {:?}", run(endpoints, line)))
    });
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_name_that_fails_does_not_stop_the_other_endpoints() {
    let Some(names) = NameServer::in_own_network() else { return };
    let mut cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    names.publish("up", &cluster.endpoints());
    names.set("silent", Zone::Silent);

    let mut cells = Vec::new();
    for working in [cluster.client_addr(1).to_owned(), srv("up")] {
        let lines = ["put k v", "lock job -- true", "members", "health", "status", "upgrade"];
        cells.extend(lines.map(|line| (format!("{},{working}", srv("missing")), line)));
        cells.extend(lines[..3].iter().map(|line| (format!("{},{working}", srv("silent")), *line)));
    }
    cells.push((format!("{CLOSED},{}", srv("up")), "put k v"));
    check_all(cells, |(endpoints, line)| {
        let done = run(&endpoints, line);
        (done.code != Some(0)).then(|| format!("{line} at {endpoints}: {done:?}"))
    });

    // A new member asks the same names, for the peer ports.
    names.publish("peers", &[cluster.peer_addr(1).to_owned()]);
    names.add_wildcard();
    cluster.prepare_joining(2, 1, &[]);
    let joining = cluster.serve_command(2, &[]);
    let list = format!("{},{}", srv("missing"), srv("peers"));
    let mut command = cli::command();
    command.args(joining.get_args().map(|it| if it == cluster.peer_addr(1) { list.as_ref() } else { it }));
    assert!(command.get_args().any(|argument| *argument == *list), "{command:?}");
    cluster.spawn(2, command);
    cluster.wait_ready(2).await;
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_client_follows_the_records_as_they_change() {
    let Some(names) = NameServer::in_own_network() else { return };
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    let client = ClientBuilder::new([srv("moving")]).timeout(SOON).build().unwrap();
    assert_eq!((client.endpoints(), names.queries()), (vec![srv("moving")], 0));

    let fails_with = async |words: &str| {
        let error = client.get("k").timeout(Duration::from_millis(200)).await.unwrap_err();
        assert!(matches!(error, Error::Connection { .. }) && error.retryable(), "{error:?}");
        if error.to_string().contains(words) { Ok(()) } else { Err(error.to_string()) }
    };
    eventually("the name has no record", SOON, async || fails_with("no SRV record").await).await;
    names.publish("moving", &[CLOSED.to_owned()]);
    eventually("the target is dialled", SOON, async || fails_with("db1.moving.test:1:").await).await;

    names.publish("moving", &cluster.endpoints());
    client.put("k", "v").await.unwrap();
    assert_eq!(client.endpoints(), [cluster.client_addr(1).replace("127.0.0.1", "db1.moving.test.")]);
    assert_eq!(client.status(&srv("moving"), Default::default()).await.unwrap().id, 1);
}

#[test_tag::tag(slow)]
#[test]
fn a_mistyped_name_is_a_usage_error() {
    for endpoints in ["srv:", "srv:_quorate._tcp.test:7401", "srv://_quorate._tcp.test"] {
        assert!(matches!(ClientBuilder::new([endpoints]).build(), Err(Error::Invalid(_))), "{endpoints}");
        assert!(run(endpoints, "get k").expect(2).stderr.contains("needs a DNS name"));
    }
}
