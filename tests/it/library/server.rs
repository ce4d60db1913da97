//! `Node::serve`, `Server` and `Metrics`.

use std::{collections::BTreeSet, error::Error, future::pending, path::Path};

use quorate::{
    ClientBuilder, Config, MemberAddr, Node, ServerError,
    prometheus_client::{encoding::text::encode, registry::Registry},
};
use tokio::net::TcpListener;

use crate::{
    node_and_client::member::{pairs, soon},
    support::{SOON, embedded, eventually, http, ports},
};

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

/// Starts a single member that is ready. `client` may be empty.
async fn start(dir: &Path, client: &str) -> Outcome<Node> {
    let members = [(1, MemberAddr { peer: ports::free_addr(), client: client.into() })].into();
    let config = embedded::patient(Config { members, ..Config::standalone(dir) });
    let node = Node::start(config).await?;
    soon(node.ready()).await?;
    Ok(node)
}

async fn is_served(address: &str) -> bool {
    http::request(address, "GET", "/livez").await.is_ok_and(|(status, _)| status == 200)
}

#[tokio::test]
async fn a_server_stops_and_starts_again_while_its_node_runs() -> Outcome {
    let (dir, address) = (tempfile::tempdir()?, ports::free_addr());
    let node = start(dir.path(), &address).await?;
    let server = node.serve().await?;
    assert_eq!(server.local_addr().to_string(), address);
    let busy = node.serve().await.unwrap_err();
    assert!(matches!(busy, ServerError::Listen { .. }));
    assert!(
        matches!(busy.into(), quorate::Error::Start(failed) if failed.cause() == quorate::StartCause::Address)
    );
    let client = ClientBuilder::new([&address]).timeout(SOON).build()?;
    client.put("a", "1").await?;
    server.stop().await?;
    assert!(!is_served(&address).await);
    node.put("a", "2").await?;

    drop(node.serve().await?);
    let server = eventually("the port", SOON, async || node.serve().await.map_err(|e| e.to_string())).await;
    assert_eq!(pairs(&client.get("a").await?.kv), "a=2");
    server.run_until(async {}).await?;
    assert_eq!(node.get("a").await.err(), Some(quorate::Error::ShuttingDown));
    assert!(!is_served(&address).await);
    Ok(())
}

#[tokio::test]
async fn a_server_on_the_listener_of_the_program_ends_with_its_node() -> Outcome {
    let dir = tempfile::tempdir()?;
    let node = start(dir.path(), "").await?;
    let refusal = node.serve().await.expect_err("no client address").to_string();
    assert!(refusal.contains("advertise_client") && refusal.contains("serve_on"), "{refusal}");
    let server = node.serve_on(TcpListener::bind("127.0.0.1:0").await?)?;
    assert!(is_served(&server.local_addr().to_string()).await);
    let (served, stopped) = tokio::join!(soon(server.run_until(pending())), node.shutdown());
    served?;
    Ok(stopped?)
}

fn names(page: &str) -> BTreeSet<&str> {
    page.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next()).collect()
}

#[tokio::test]
async fn a_registry_gets_the_metrics_of_the_page_and_does_not_keep_the_member_alive() -> Outcome {
    let (dir, address) = (tempfile::tempdir()?, ports::free_addr());
    let node = start(dir.path(), &address).await?;
    let server = node.serve().await?;
    let (_, page) = http::request(&address, "GET", "/metrics").await?;
    let expected: BTreeSet<_> =
        names(&page).into_iter().filter(|name| !name.starts_with("process_")).collect();
    assert_eq!(names(&server.metrics().to_string()), expected);
    assert!(!node.metrics().to_string().contains("quorate_client_connections"));

    let mut registry = Registry::default();
    registry
        .sub_registry_with_label(("store".into(), "main".into()))
        .register_collector(Box::new(node.metrics()));
    let scrape = || {
        let mut page = String::new();
        encode(&mut page, &registry).map(|()| page)
    };
    node.put("a", "1").await?;
    assert!(scrape()?.contains("quorate_keys{store=\"main\"} 1"), "{}", scrape()?);

    let config = node.config().clone();
    server.shutdown().await?;
    assert_eq!(scrape()?, "# EOF\n");
    drop(node);
    Ok(Node::start(config).await?.shutdown().await?)
}

#[tokio::test]
async fn the_verdicts_are_those_of_the_probes() -> Outcome {
    let mut cluster = super::start(3).await?;
    let (node, address) = (cluster.node(1), cluster.endpoints().remove(0));
    let becomes = async |is_ready: bool| {
        eventually("the verdict and the page agree", SOON, async || {
            let (verdict, (status, page)) =
                (node.readyz().await, http::request(&address, "GET", "/readyz").await.unwrap());
            let agrees =
                verdict.is_ok() == is_ready && (status == 200) == is_ready && verdict.to_string() == page;
            agrees.then_some(()).ok_or(format!("{verdict:?}, {status} {page}"))
        })
        .await
    };
    becomes(true).await;
    cluster.isolate(1);
    becomes(false).await;
    assert!(node.livez().await.is_ok());
    cluster.stop(1).await?;
    assert!(!node.livez().await.is_ok() && !node.readyz().await.is_ok());
    Ok(())
}
