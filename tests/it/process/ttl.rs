//! `quorate put --ttl`.

use std::time::Duration;

use quorate::{CallOptions, Error, LeaseApi, testing::Cluster};

use crate::support::{SOON, cli};

#[test_tag::tag(slow)]
#[tokio::test]
async fn put_with_a_ttl_gives_the_key_a_lease_of_its_own() -> Result<(), Error> {
    let cluster = Cluster::start_with(1, |config| config.default_timeout = SOON).await?;
    let (node, endpoint) = (cluster.node(1), cluster.endpoints().remove(0));
    let put = |rest: &[&str]| {
        cli::run(&[&["--endpoints", &endpoint, "--timeout", "30s", "put", "a"], rest].concat())
    };
    put(&["1"]).expect(0);
    let replaced = put(&["2", "--ttl", "10m", "--prev-kv"]).expect(0).stdout;
    assert_eq!(replaced.split_whitespace().collect::<Vec<_>>(), ["ok,", "revision", "3", "a", "1"]);
    let lease = node.get("a").await?.kv.expect("the key").lease;
    assert_eq!(node.time_to_live(lease, None, CallOptions::default()).await?.ttl, Duration::from_secs(600));

    assert!(put(&["3", "--ttl", "1ms"]).expect(2).stderr.contains("lease_ttl_min"));
    assert!(put(&["3", "--ttl", "10m", "--lease", "7"]).expect(2).stderr.contains("--lease"));
    assert!(put(&["3", "--ttl", "10m", "--guard", "lock/1:1"]).stderr.contains("lock lost"));
    assert_eq!(node.get("a").await?.value(), Some(&"2".into()));
    Ok(())
}
