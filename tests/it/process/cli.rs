//! The parts of the command line that scripts rely on: JSON fields, exit codes, and one-line errors.

use serde_json::{Value, json};

use crate::support::{
    cli::{self, Done},
    cluster::{Cluster, Spec},
    ports,
};

/// The field names of a JSON object, sorted.
fn fields(value: &Value) -> Vec<&str> {
    let mut names: Vec<_> = value.as_object().expect("an object").keys().map(String::as_str).collect();
    names.sort_unstable();
    names
}

const HEADER: [&str; 6] = ["applied_index", "cluster_id", "member_id", "request_id", "revision", "term"];

/// The header of a write also has its log index.
const WRITE_HEADER: [&str; 7] =
    ["applied_index", "cluster_id", "index", "member_id", "request_id", "revision", "term"];

const EVIDENCE: [&str; 9] = [
    "leader_contact_age_ms",
    "leader_id",
    "level_asked",
    "level_served",
    "mechanism",
    "read_index",
    "served_by",
    "staleness_bound_ms",
    "waited_us",
];

/// Checks that a failure printed one line to standard error, and returns its JSON object.
fn error_of(done: &Done) -> Value {
    assert_eq!(done.stderr.trim_end().lines().count(), 1, "expected a one-line error: {done:?}");
    let json = done.json();
    assert_eq!(fields(&json["error"]), ["maybe_committed", "message", "reason", "retryable"]);
    json["error"].clone()
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn json_answers_have_the_documented_fields() {
    let cluster = Cluster::three().await;
    let put = cluster.cli(&["-o", "json", "put", "k", "v"]).expect(0).json();
    assert_eq!(fields(&put["header"]), WRITE_HEADER);
    let revision = &put["header"]["revision"];

    let get = cluster.cli(&["get", "k", "--consistency", "linearizable", "-o", "json"]).expect(0).json();
    assert_eq!(fields(&get), ["count", "evidence", "header", "kvs", "more"]);
    assert_eq!(fields(&get["header"]), HEADER);
    assert_eq!(fields(&get["evidence"]), EVIDENCE);
    assert_eq!(fields(&get["evidence"]["served_by"]), ["id", "role"]);
    assert_eq!(fields(&get["evidence"]["waited_us"]), ["apply", "quorum"]);
    let kv = json!({"key": "k", "value": "v", "create_revision": revision,
        "mod_revision": revision, "version": 1, "lease": 0});
    assert_eq!(get["kvs"], json!([kv]));
    assert_eq!((&get["count"], &get["more"]), (&json!(1), &json!(false)));
    assert_eq!(get["evidence"]["mechanism"], "read_index");

    let del = cluster.cli(&["del", "k", "-o", "json"]).expect(0).json();
    assert_eq!(fields(&del["header"]), WRITE_HEADER);
    assert!(del["header"]["index"].as_u64() > put["header"]["index"].as_u64(), "{put} {del}");
}

/// Many JSON parsers represent numbers as doubles, and so round integers above 2^53.
#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn lease_ids_survive_json_parsers_that_round_numbers() {
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    let generated = cluster.cli(&["lease", "grant", "-o", "json"]).expect(0).json()["id"].clone();
    let rounded = generated.as_f64().expect("a number");
    assert_eq!(Some(rounded as u64), generated.as_u64());
    cluster.cli(&["lease", "ttl", &format!("{rounded:.1}")]).expect(0);
    cluster.cli(&["lease", "grant", "--id", &(rounded as u64 + 1).to_string()]).expect(2);
    let large = "1152921504606846977";
    let chosen = cluster.cli(&["lease", "grant", "--id", large, "-o", "json"]).expect(0).json();
    assert_eq!(chosen["id"], large);
    let txn = json!({"then": [{"put": {"key": "k", "value": "v", "lease": chosen["id"]}}]});
    cluster.cli(&["txn", "--json", &txn.to_string()]).expect(0);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_get_without_a_limit_prints_every_key_or_fails() {
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    let client = quorate::Client::connect([cluster.client_addr(1)]).expect("a client");
    for key in ["k1", "k2", "k3", "k4", "k5"] {
        client
            .put(key, vec![b'x'; 900_000])
            .timeout(std::time::Duration::from_secs(30))
            .await
            .expect("written");
    }

    let get = |options: &[&str]| cluster.cli(&[&["get", "k", "--prefix"], options].concat());
    let keys = |options: &[&str]| String::from_iter(get(options).expect(0).stdout.matches(char::is_numeric));
    assert_eq!(keys(&[]), "12345");
    assert_eq!(keys(&["--desc"]), "54321");
    assert_eq!(keys(&["--max-mod-revision", "5"]), "1234");
    assert!(get(&["--sort-by", "mod"]).expect(2).stderr.contains("set a limit"));
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_truncated_response_is_marked_as_such() {
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    for key in ["a/1", "a/2", "a/3"] {
        cluster.cli(&["put", key, "v"]).expect(0);
    }
    for form in ["simple", "table"] {
        let cut = |command: &[&str]| cluster.cli(&[command, &["-o", form]].concat()).expect(0).stderr;
        assert_eq!(cut(&["get", "a/", "--prefix", "--limit", "2"]), "quorate: showing 2 of 3 pairs\n");
        assert_eq!(cut(&["get", "a/", "--prefix", "--limit", "3"]), "");
        assert_eq!(
            cut(&["scan", "a/", "--limit", "2"]),
            "quorate: showing the first 2 pairs; there are more\n"
        );
        assert_eq!(cut(&["scan", "a/", "--limit", "3"]), "");
    }
    let txn = r#"{"then": [{"get": {"prefix": "a/", "limit": 2}}]}"#;
    let found = cluster.cli(&["txn", "--json", txn]).expect(0).stdout;
    assert!(found.contains("get: 3 found, showing 2\n"), "{found}");
    for command in [&["get", "a/", "--prefix", "--limit", "2"][..], &["scan", "a/", "--limit", "2"]] {
        let json = cluster.cli(&[command, &["-o", "json"]].concat()).expect(0).stdout;
        assert!(json.lines().last().is_some_and(|line| line.contains(r#""more":true"#)), "{json}");
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn status_lists_reachable_and_unreachable_members() {
    let mut cluster = Cluster::three().await;
    cluster.kill(3);
    let status = cluster.cli(&["status", "-o", "json", "--timeout", "3s"]);
    let members = status.json();
    let members = members.as_array().expect("an array");
    assert_eq!(members.len(), 3, "{status:?}");
    for member in members.iter().filter(|member| member.get("error").is_none()) {
        for field in
            ["id", "role", "term", "leader_id", "revision", "applied_index", "commit_index", "version"]
        {
            assert!(member.get(field).is_some(), "`{field}` is missing: {member}");
        }
    }
    let dead: Vec<_> = members.iter().filter(|member| member.get("error").is_some()).collect();
    assert_eq!(dead.len(), 1, "{members:?}");
    assert_eq!(dead[0]["endpoint"], cluster.client_addr(3));
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn status_reports_the_latency_of_each_stage() {
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    let count = |stage: &str| {
        let status = cluster.cli(&["status", "-o", "json"]).expect(0).json();
        status[0]["stages"][stage]["count"].as_u64().unwrap_or(0)
    };
    assert_eq!(count("write"), 0);
    cluster.cli(&["put", "k", "v"]).expect(0);
    cluster.cli(&["put", "k", "w"]).expect(0);
    assert_eq!((count("write"), count("propose")), (2, 2));
    assert!(count("log_sync") >= 2 && count("commit") >= 2 && count("apply") >= 2);
    let rounds = count("round");
    cluster.cli(&["get", "k", "--consistency", "linearizable"]).expect(0);
    assert_eq!(count("round"), rounds + 1);
    let table = cluster.cli(&["status", "--stages"]).expect(0).stdout.clone();
    for word in ["STAGE", "P99", "log_sync", "catch_up"] {
        assert!(table.contains(word), "{word} is missing: {table}");
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn exit_codes_distinguish_not_found_usage_and_failure() {
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    cluster.cli(&["put", "k", "v"]).expect(0);
    cluster.cli(&["get", "k"]).expect(0);
    cluster.cli(&["get", "missing"]).expect(1);
    cluster.cli(&["del", "missing"]).expect(1);
    cluster.cli(&["txn", "if value(k) = \"other\"\nthen put k x"]).expect(1);
    cluster.cli(&["frobnicate"]).expect(2);
    cluster.cli(&["get", "k", "--consistency", "perfect"]).expect(2);
    // The CLI itself refuses a request that can never be valid (exit code 2). The server refuses a request
    // that is invalid only for the store's current state (exit code 3).
    cluster.cli(&["put", "", "v"]).expect(2);
    cluster.cli(&["get", "k", "--revision", "1000"]).expect(3);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_failure_prints_one_line_and_one_json_object() {
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    let future = cluster.cli(&["get", "k", "--revision", "1000", "-o", "json"]).expect(3);
    assert_eq!(error_of(&future)["reason"], "future_revision");

    let unused = ports::free_addr();
    let unreachable =
        cli::run(&["--endpoints", &unused, "--timeout", "6s", "-o", "json", "get", "k"]).expect(3);
    assert!(unreachable.took.as_millis() > 5_250, "the default timeout of 5 s was used: {unreachable:?}");
    let error = error_of(&unreachable);
    assert_eq!(error["maybe_committed"], false, "an unsent request cannot have committed: {error}");
}

#[test_tag::tag(slow)]
#[test]
fn a_usage_error_prints_one_line_and_one_json_object() {
    let typo = cli::run(&["gett", "k", "-o", "json"]).expect(2);
    let error = error_of(&typo);
    assert_eq!(error["reason"], "invalid");
    assert!(
        error["message"].as_str().is_some_and(|text| text.contains("'get'")),
        "the suggestion is missing: {error}"
    );
    cli::run(&["put", "k", "v", "--consistency", "eventual"]).expect(2);
    cli::run(&["serve", "--endpoints", "a:1"]).expect(2);
    cli::run(&["get", "k", "--timeout", "0s"]).expect(2);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn endpoints_from_different_clusters_are_refused() {
    let one = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    let other = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    let endpoints = format!("{},{}", one.client_addr(1), other.client_addr(1));
    for command in ["status", "hash", "members"] {
        let refused = cli::run(&["--endpoints", &endpoints, command]).expect(3);
        assert!(refused.stderr.contains("belongs to cluster"), "{command}: {refused:?}");
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_binary_value_is_printed_in_base64() {
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    let value = [0xff, 0x00, 0xfe];
    let put = quorate_client::pb::v1::PutRequest {
        key: "bytes".into(),
        value: value.to_vec().into(),
        ..quorate_client::pb::v1::PutRequest::default()
    };
    cluster.node(1).kv().put(put).await.expect("a write");
    let kv = cluster.cli(&["get", "bytes", "-o", "json"]).expect(0).json()["kvs"][0].clone();
    assert_eq!((&kv["key"], &kv["value_base64"], kv.get("value")), (&json!("bytes"), &json!("/wD+"), None));
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_echoes_the_request_id() {
    let cluster = Cluster::three().await;
    let put = ["-o", "json", "--request-id", "find-me-in-the-logs", "put", "k", "v"];
    let follower = cluster.leader().await % 3 + 1;
    let answer = cluster.cli_at(follower, &put).expect(0).json();
    assert_eq!(answer["header"]["request_id"], "find-me-in-the-logs");
}

#[test_tag::tag(slow)]
#[test]
fn manual_pages_show_the_public_commands_with_the_options_that_they_accept() {
    let dir = tempfile::tempdir().expect("a directory");
    let pages = dir.path().join("man/man1");
    cli::run(&["manual", &pages.to_string_lossy()]).expect(0);
    let page = |name: &str| std::fs::read_to_string(pages.join(name)).unwrap_or_default();
    assert!(page("quorate.1").contains(r"quorate\-get(1)"));
    assert!(page("quorate-backup-save.1").contains(r"\-\-endpoints"));
    assert!(page("quorate-serve.1").contains(r"\-\-data\-dir"));
    assert!(!page("quorate-serve.1").contains(r"\fB\-\-endpoints"));
    assert_eq!(page("quorate-run-locked.1"), "");
    let recover = page("quorate-recover.1");
    assert!(recover.contains(concat!("\"Quorate ", env!("CARGO_PKG_VERSION"))), "{recover}");
    assert!(recover.contains(r"[OPTIONS] \-\-data\-dir <DIR>"), "{recover}");

    let refused = cli::run(&["manual", &pages.join("quorate.1").to_string_lossy()]).expect(2);
    assert!(refused.stderr.contains("cannot write the manual pages to"), "{refused:?}");
}
