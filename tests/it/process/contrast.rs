//! `quorate contrast` on real processes: its rows, its key, and the users who may run it.

use std::env;

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::{
    SOON,
    cli::{self, Running},
    cluster::{Cluster, Spec, signal},
    eventually,
};

fn row<'a>(report: &'a Value, name: &str) -> &'a Value {
    let found = report["reads"].as_array().unwrap().iter().find(|row| row["read"] == name);
    found.unwrap_or_else(|| panic!("no row `{name}`: {report}"))
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_is_cut_off_refuses_current_reads_and_serves_stale_ones() {
    let cluster = Cluster::start(Spec { proxied: true, ..Spec::stable_leader() }).await;
    let old = cluster.leader().await;
    cluster.network().isolate(old);
    let new = cluster.leader_other_than(old).await;

    // The client finds the other members through the one that is cut off.
    let report = cluster.cli_at(old, &["contrast", "--duration", "1s", "-o", "json"]).expect(0).json();
    assert_eq!((&report["leader"], &report["cut_off"]), (&json!(new), &json!([old])), "{report}");

    for (name, mechanism) in
        [("linearizable", "read_index"), ("leader lease", "lease"), ("follower", "read_index")]
    {
        let row = row(&report, name);
        assert_eq!((&row["mechanisms"], &row["stale"]), (&json!([mechanism]), &json!(0)), "{report}");
    }
    for name in ["linearizable", "leader lease"] {
        let row = row(&report, &format!("{name} at {old}"));
        assert!(row["answers"] == 0 && row["errors"] != json!({}), "{report}");
    }

    let eventual = row(&report, &format!("eventual at {old}"));
    assert!(eventual["answers"] != 0 && eventual["stale"] == eventual["answers"], "{report}");
    assert!(eventual["stale_max_ms"].as_f64().unwrap() > 0.0, "{report}");
    cluster.cli_at(new, &["scan"]).expect(1);

    // The leader has not noticed this yet, so the first write times out.
    cluster.network().isolate(new);
    let failed = cluster.cli_at(new, &["contrast", "--timeout", "300ms"]).expect(3);
    assert!(failed.stderr.contains("contrast needs a quorum"), "{failed:?}");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_run_removes_only_its_own_key_also_after_an_interrupt() {
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    cluster.cli(&["put", "contrast/mine", "v"]).expect(0);
    let keys = || cluster.cli(&["scan", "--keys-only"]).expect(0).stdout;

    let mut long = cli::command();
    long.args(["contrast", "--duration", "1m", "--endpoints", cluster.client_addr(1)]);
    let mut long = Running(long.spawn().unwrap());
    eventually("the long run has its key", SOON, async || match keys() {
        keys if keys.lines().count() == 2 => Ok(()),
        keys => Err(keys),
    })
    .await;
    let before = keys();

    let table = cluster.cli(&["contrast", "--all", "--duration", "300ms"]).expect(0).stdout;
    assert!(table.contains("Followers: none.") && table.contains("\nsession at 1 "), "{table}");
    assert!(table.lines().all(|line| line.chars().count() <= 80), "{table}");
    assert_eq!(keys(), before);

    signal(long.0.id(), Signal::INT);
    assert_eq!(long.0.wait().unwrap().code(), Some(130));
    assert_eq!(keys(), "contrast/mine\n");
}

#[test_tag::tag(slow)]
#[test]
fn with_tls_a_user_needs_only_one_prefix() {
    // The certificate of `cluster run` names the user admin, and a password takes precedence over it.
    let script = "
        export QUORATE_NEW_PASSWORD=sesame
        {
            quorate user add root --role root
            quorate user add admin --no-password --role root
            quorate role add shop
            quorate role grant shop readwrite shop/ --prefix
            quorate user add shop --role shop
            quorate auth enable
        } >&2
        quorate contrast --user shop:sesame || echo \"exit code $?\" >&2
        quorate contrast --user shop:sesame --prefix shop/ --duration 500ms -o json
        quorate scan || test $? = 1";

    let dir = tempfile::tempdir().unwrap();
    let mut run = cli::command();
    run.args(["cluster", "run", "--tls", "--", "sh", "-ec", script]).current_dir(&dir);
    run.env("PATH", format!("{}:{}", cli::binary().parent().unwrap().display(), env::var("PATH").unwrap()));
    let done = cli::finish(run).expect(0);
    assert!(done.stderr.contains("choose a --prefix") && done.stderr.contains("exit code 5"), "{done:?}");

    // A key that `scan` had listed would make this invalid JSON.
    let report = done.json();
    let rows = report["reads"].as_array().unwrap();
    assert!(rows.len() >= 4 && rows.iter().all(|row| row["answers"] != 0), "{report}");
}
