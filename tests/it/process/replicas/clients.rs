//! Clients whose endpoints include a replica that stands aside.

use quorate::{CallOptions, ClientBuilder, Error};

use super::{
    Machine,
    serve::{cluster, serve},
};
use crate::support::{SOON, cli, eventually};

/// Starts three replicas, and gives the last one the volume of another cluster.
async fn with_a_wrong_volume() -> [Machine; 3] {
    let (mut machines, peers) = cluster(&[]).await;

    let mut stranger = Machine::new();
    let own = stranger.peer.clone();
    serve(&mut stranger, &own, &[]);
    stranger.wait_until_ready().await;
    stranger.stop().await;

    let wrong = &mut machines[2];
    wrong.stop().await;
    wrong.mount(&stranger.data());
    serve(wrong, &peers, &[]);
    eventually("the replica stands aside", SOON, async || {
        let status = wrong.cli(&["status", "-o", "json"]).stdout;
        status.contains(r#""is_serving":false"#).then_some(()).ok_or(status)
    })
    .await;
    machines
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_member_that_stands_aside_binds_no_client() -> Result<(), Error> {
    let machines = with_a_wrong_volume().await;
    let wrong = &machines[2].client;
    let endpoints = machines.each_ref().map(|machine| machine.client.as_str()).join(",");

    let client = ClientBuilder::new([&endpoints]).timeout(SOON).build()?;
    assert!(client.status(wrong, CallOptions::default()).await?.conflict.is_some());
    for _ in &machines {
        assert_eq!(client.members(CallOptions::default()).await?.members.len(), 3);
        client.put("k", "v").await?;
    }
    assert!(client.status(wrong, CallOptions::default()).await?.conflict.is_some());

    // Each command begins at a random endpoint.
    let run =
        |command: &[&str]| cli::run(&[&["--endpoints", &endpoints, "--timeout", "30s"], command].concat());
    for _ in 0..12 {
        assert_eq!(run(&["get", "k"]).expect(0).stdout, "v\n");
    }
    for (command, code) in [("status", 3), ("health", 1)] {
        let report = run(&[command]).expect(code).stdout;
        assert!(
            report.lines().any(|line| line.contains(wrong) && line.contains("does not serve")),
            "{report}"
        );
    }
    Ok(())
}
