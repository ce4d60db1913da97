//! What `undo` does with keys on leases, entries of locks, and records of `--once-per`.

use quorate_client::api::LeaseApi;
use quorate_types::{CallOptions, Grant};

use super::{enable_users, keys, member, write};
use crate::support::{NEVER, cli::Done, cluster::Cluster, load::connect};

async fn grant(cluster: &Cluster) -> String {
    let grant = Grant { id: 0, ttl: NEVER, session: false };
    connect(cluster).grant(grant, CallOptions::default()).await.unwrap().result.id.to_string()
}

fn undo(cluster: &Cluster, revisions: &str, options: &[&str]) -> Done {
    cluster.cli(&[&["undo", revisions, "app/", "--prefix"], options].concat())
}

/// Applies transactions one by one, and returns the range of their revisions.
fn apply(cluster: &Cluster, transactions: &[String]) -> String {
    let revisions =
        Vec::from_iter(transactions.iter().map(|ops| write(cluster, &["txn", &format!("then {ops}")])));
    format!("{}..{}", revisions[0], revisions[revisions.len() - 1])
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_key_returns_to_its_lease_unless_another_process_may_rely_on_it() {
    let cluster = member(&[]).await;
    let (a, b) = (grant(&cluster).await, grant(&cluster).await);
    let put = |value: &str, lease: &str| format!("put app/key {value} lease {lease}");
    let permanent = |value: &str| format!("put app/key {value}");
    let del = || "del app/key".to_owned();

    // The old state, the mistakes, and whether they are undone.
    for (old, mistakes, is_undone) in [
        (put("old", &a), vec![del()], true),
        (put("old", &a), vec![put("new", &a)], true),
        (put("old", &a), vec![permanent("new")], true),
        (put("old", &a), vec![del(), permanent("new")], true),
        (permanent("old"), vec![put("new", &a)], true),
        (put("old", &a), vec![put("new", &b)], false),
        (put("old", &a), vec![put("new", &b), del()], false),
        (put("old", &a), vec![put("new", &b), permanent("newer")], false),
        (put("old", &a), vec![put("new", &a), put("newer", &b), del()], false),
        (put("old", &a), vec![del(), put("new", &b)], false),
        (put("old", &a), vec![del(), put("new", &b), del()], false),
        (permanent("old"), vec![del(), put("new", &b)], false),
        (del(), vec![put("new", &a)], false),
        (del(), vec![put("new", &a), permanent("newer")], false),
    ] {
        let state =
            async || connect(&cluster).get("app/key").await.unwrap().kv.map(|kv| (kv.value, kv.lease));
        apply(&cluster, &[del(), old]);
        let before = state().await;
        let revisions = apply(&cluster, &mistakes);
        let after = state().await;

        let undone = undo(&cluster, &revisions, &[]).expect(i32::from(!is_undone));
        assert_eq!(state().await, if is_undone { before } else { after }, "{mistakes:?}");
        assert_eq!(undone.stdout.starts_with("left-out\tapp/key\t"), !is_undone, "{undone:?}");
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_key_whose_lease_has_ended_or_is_forbidden_is_listed() {
    let cluster = member(&[]).await;
    let (ended, foreign) = (grant(&cluster).await, grant(&cluster).await);
    for (key, lease) in
        [("app/ended", &*ended), ("app/foreign", &foreign), ("other", &foreign), ("app/plain", "0")]
    {
        write(&cluster, &["put", key, "1", "--lease", lease]);
    }
    let deletion = write(&cluster, &["del", "app/", "--prefix"]);
    cluster.cli(&["lease", "revoke", &ended]).expect(0);
    assert!(undo(&cluster, &deletion, &["--dry-run"]).expect(1).stdout.starts_with("left-out\tapp/ended\t"));

    let password = enable_users(&cluster, &[("readwrite", "app/")]);
    let ann = ["--user", "ann", "--password-file", password.path().to_str().unwrap()];
    let undone = undo(&cluster, &deletion, &[&ann[..], &["-o", "json"]].concat()).expect(1).stdout;
    assert!(undone.contains(r#""key":"app/ended","reason":"lease_ended""#), "{undone}");
    assert!(undone.contains(r#""key":"app/foreign","reason":"lease_denied""#), "{undone}");
    assert_eq!(keys(&cluster, &ann), "app/plain\t1\n");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn entries_of_locks_are_neither_written_nor_deleted_and_are_no_failure() {
    let cluster = member(&[]).await;
    let client = connect(&cluster);
    let lease = grant(&cluster).await;
    let etcd_entry = format!("app/mutex/{:x}", lease.parse::<u64>().unwrap());

    let first = write(&cluster, &["put", &etcd_entry, "", "--lease", &lease]);
    let _held = client.lock("app/job").ttl(NEVER).await.unwrap();
    let last = write(&cluster, &["put", "other", ""]);
    assert_eq!(
        undo(&cluster, &format!("{first}..{last}"), &[]).expect(0).stdout.matches("left-out").count(),
        2
    );
    assert_eq!(keys(&cluster, &["--keys-only"]).lines().count(), 2);

    let deletion = write(&cluster, &["del", "app/", "--prefix", "--force"]);
    assert_eq!(undo(&cluster, &deletion, &[]).expect(0).stdout.matches("left-out").count(), 2);
    assert_eq!(keys(&cluster, &[]), "");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_record_of_a_run_is_restored_but_never_rewound() {
    let cluster = member(&[]).await;
    let run = |job| {
        drop(
            cluster.cli(&["lock", "app/job", "--once-per", "100years", "--job", job, "--", "true"]).expect(0),
        )
    };
    let mark = || write(&cluster, &["put", "other", ""]);
    let is_left_out = |revisions: String| {
        let before = keys(&cluster, &[]);
        let undone = undo(&cluster, &revisions, &[]).expect(1);
        undone.stdout.starts_with("left-out\tapp/job.last-run\t") && keys(&cluster, &[]) == before
    };

    let start = mark();
    run("first");
    let between = mark();
    run("second");
    let record = keys(&cluster, &[]);
    assert!(is_left_out(format!("{start}..{between}")), "it was created");
    assert!(is_left_out(format!("{between}..{}", mark())), "it was updated");

    let deletion = write(&cluster, &["del", "app/", "--prefix"]);
    assert!(is_left_out(format!("{between}..{deletion}")), "it was updated and deleted");
    undo(&cluster, &deletion, &[]).expect(0);
    assert_eq!(keys(&cluster, &[]), record);

    let deletion = write(&cluster, &["del", "app/", "--prefix"]);
    run("third");
    assert!(is_left_out(deletion), "a job has run since");
}
