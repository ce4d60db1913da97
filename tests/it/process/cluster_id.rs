//! Commands that are told their cluster's id.

use crate::support::{
    cli,
    cluster::{Cluster, Spec},
};

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_command_never_uses_an_endpoint_of_another_cluster() {
    let alone = || Cluster::start(Spec { members: 1, ..Spec::default() });
    let (own, other) = tokio::join!(alone(), alone());
    let written = own.cli(&["put", "k", "own", "-o", "json"]).expect(0).json();
    let id = written["header"]["cluster_id"].as_str().expect("an id");

    let run = |endpoints: &str, arguments: &[&str]| {
        let mut command = cli::command();
        command.env("QUORATE_CLUSTER_ID", id).args(["--endpoints", endpoints]).args(arguments);
        cli::finish(command)
    };

    // A client begins at a random endpoint.
    let both = format!("{},{}", other.client_addr(1), own.client_addr(1));
    for _ in 0..8 {
        assert_eq!(run(&both, &["get", "k"]).expect(0).stdout, "own\n");
        run(&both, &["lock", "job", "--", "true"]).expect(0);
    }

    for command in [
        &["get", "k"][..],
        &["put", "k", "v"],
        &["lock", "job", "--", "true"],
        &["bench", "put"],
        &["contrast"],
    ] {
        let refused = run(other.client_addr(1), command).expect(3);
        assert!(refused.stderr.contains("wrong cluster"), "{command:?}: {}", refused.stderr);
    }
    let untouched = other.cli(&["get", "k", "-o", "json"]).json();
    assert_eq!(untouched["header"]["revision"], 1, "{untouched}");

    let passed_on = ["lock", "job", "--cluster-id", id, "--", "printenv", "QUORATE_CLUSTER_ID"];
    assert_eq!(own.cli(&passed_on).expect(0).stdout.trim(), id);
    assert!(own.cli(&["get", "k", "--cluster-id", "abc"]).expect(2).stderr.contains("decimal"));
}
