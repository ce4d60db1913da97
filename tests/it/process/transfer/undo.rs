//! Which keys and revisions `undo` changes, case by case. `undo_model` mixes the cases at random.

use std::fs::{self, File};

use quorate::bytes;
use serde_json::json;

use super::{enable_users, keys, lines, load, member, numbered, run_offered, write};
use crate::support::{NEVER, cli, load::connect};

#[test_tag::tag(slow)]
#[tokio::test]
async fn keys_are_selected_as_for_history_and_del() {
    let cluster = member(&[]).await;
    let all = ["app/1", "app/10", "app/2", "app/3"];
    load(&cluster, &lines(&all.map(|key| (key, "old"))), &[]).expect(0);
    let mistake = write(&cluster, &["del", "app/", "--prefix"]);

    let refused = cluster.cli(&["undo", &mistake]).expect(2).stderr;
    assert!(refused.contains("changed 4 keys, from app/1 to app/3"), "{refused}");
    assert!(cluster.cli(&["undo", &mistake, "app/"]).expect(1).stderr.contains("add --prefix"));
    cluster.cli(&["undo", &mistake, "--prefix"]).expect(2);

    for (selection, count) in [
        (&["app/1"][..], 1),
        (&["app/1", "--prefix"], 2),
        (&["app/1", "--range-end", "app/3"], 3),
        (&["app/1", "--range-end", ""], 4),
    ] {
        cluster.cli(&[&["undo", &mistake], selection].concat()).expect(0);
        assert_eq!(Vec::from_iter(keys(&cluster, &["--keys-only"]).lines()), all[..count]);
    }

    let single = write(&cluster, &["put", "app/1", "wrong"]);
    assert!(cluster.cli(&["undo", &single]).expect(0).stdout.starts_with("restore\tapp/1\n1 restored"));
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn history_offers_the_command_for_its_own_selection() {
    let cluster = member(&[]).await;
    for (key, selection) in [
        ("it's $a key", &["it's $a key"][..]),
        ("line\nend", &["line\nend"]),
        ("a b/1", &["a b/", "--prefix"]),
        ("m", &["k", "--range-end", "n o"]),
    ] {
        load(&cluster, &lines(&[(key, "wrong"), ("unselected", key)]), &[]).expect(0);

        run_offered(&cluster.cli(&[&["history"], selection].concat()).expect(0).stderr).expect(0);
        assert_eq!(cluster.cli(&["scan"]).stdout, format!("unselected\t{key}\n"));
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_list_spares_the_revisions_in_its_gaps() {
    let cluster = member(&[]).await;
    load(&cluster, &lines(&[("app/early", "old"), ("app/shared", "old"), ("app/twice", "old")]), &[])
        .expect(0);

    let first = write(&cluster, &["txn", "then put app/twice 1; then put app/shared 1"]);
    let gap =
        write(&cluster, &["txn", "then put app/early gap; then put app/new gap; then put app/shared gap"]);
    let last = "then put app/twice 2; then put app/early 2; then del app/new; then put app/shared 2";
    let last = write(&cluster, &["txn", last]);

    let undone = cluster.cli(&["undo", &format!("{last},{first}"), "app/", "--prefix"]).expect(1);
    assert!(undone.stdout.contains("conflict\tapp/shared\n"), "{undone:?}");
    assert!(undone.stderr.contains(&format!("revision {gap}: put app/shared")), "{undone:?}");
    assert_eq!(keys(&cluster, &[]), "app/early\tgap\napp/new\tgap\napp/shared\tgap\napp/twice\told\n");

    run_offered(&undone.stderr).expect(0);
    assert_eq!(keys(&cluster, &[]), "app/early\told\napp/shared\told\napp/twice\told\n");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_list_that_is_too_long_for_an_argument_is_read_from_standard_input() {
    let cluster = member(&[]).await;
    let mistake = write(&cluster, &["put", "app/key", "wrong"]);
    let list = tempfile::NamedTempFile::new().unwrap();
    fs::write(&list, vec![mistake; 100_000].join(",") + "\n").unwrap();

    let mut undo = cli::command();
    undo.args(["undo", "-", "--endpoints", cluster.client_addr(1)]).stdin(File::open(&list).unwrap());
    cli::finish(undo).expect(0);
    assert_eq!(keys(&cluster, &[]), "");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_conflict_offers_a_command_and_names_all_that_it_would_discard() {
    let cluster = member(&[]).await;
    write(&cluster, &["put", "app/a", "old"]);
    let mistake = write(&cluster, &["put", "app/a", "wrong"]);
    write(&cluster, &["put", "app/unrelated", "1"]);
    let later = write(&cluster, &["txn", "then put app/a later; then put app/b later; then put other later"]);

    let undone = cluster.cli(&["undo", &mistake, "app/", "--prefix"]).expect(1);
    let discarded = format!("revision {later}: put app/a; and of other keys: put app/b\n");
    assert!(undone.stderr.contains(&discarded), "{undone:?}");
    let summary = cluster.cli(&["undo", &mistake, "-o", "json"]).expect(1).stdout;
    assert!(summary.contains(&format!("\"revisions_in_the_way\":\"{later}\"")), "{summary}");

    run_offered(&undone.stderr).expect(0);
    assert_eq!(cluster.cli(&["scan"]).stdout, "app/a\told\napp/unrelated\t1\nother\tlater\n");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_dry_run_shows_all_values_and_a_real_one_the_first_keys() {
    let cluster = member(&[]).await;
    write(&cluster, &["put", "app/00000", "old"]);
    let loaded = load(&cluster, &numbered("app/", 30, "wrong"), &["-o", "json"]).expect(0).json();
    let undo = ["undo", loaded["revisions"].as_str().unwrap(), "app/", "--prefix"];

    let planned = cluster.cli(&[&undo[..], &["--dry-run"]].concat()).expect(0).stdout;
    assert!(planned.starts_with("restore\tapp/00000\twrong -> old\ndelete\tapp/00001\twrong -> (missing)\n"));
    assert_eq!(planned.lines().count(), 31);

    let planned = cluster.cli(&[&undo[..], &["--dry-run", "-o", "json"]].concat()).expect(0).stdout;
    let first: serde_json::Value = serde_json::from_str(planned.lines().next().unwrap()).unwrap();
    assert_eq!(
        first,
        json!({ "action": "restore", "key": "app/00000", "current_value": "wrong", "old_value": "old" })
    );

    let undone = cluster.cli(&undo).expect(0).stdout;
    assert!(
        undone.starts_with("restore\tapp/00000\ndelete\tapp/00001\n") && undone.lines().count() == 11,
        "{undone}"
    );
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn an_undo_can_be_repeated_and_undone() {
    let cluster = member(&[]).await;
    let client = connect(&cluster);
    client.put(bytes(b"app/\xff"), bytes(b"\0\xfe")).await.unwrap();
    client.put("app/empty", "").await.unwrap();
    let export = cluster.cli(&["export", "app/"]).expect(0).stdout;
    let deletion = write(&cluster, &["del", "app/", "--prefix"]);
    let undo = |revisions: &str| cluster.cli(&["undo", revisions, "app/", "--prefix"]);

    let undone = undo(&deletion).expect(0).stdout;
    assert!(
        undone.starts_with("restore\tapp/empty\nrestore\tapp/\\xff\n2 restored, 0 deleted, revision "),
        "{undone}"
    );
    assert_eq!(cluster.cli(&["export", "app/"]).expect(0).stdout, export);
    assert_eq!(undo(&deletion).expect(0).stdout, "0 restored, 0 deleted\n");

    // The deletions of the second undo are later changes for the first one.
    undo(undone.trim().rsplit(' ').next().unwrap()).expect(0);
    let blocked = undo(&deletion).expect(1);
    assert!(blocked.stdout.starts_with("conflict\tapp/empty\n"));
    assert_eq!(keys(&cluster, &[]), "");

    run_offered(&blocked.stderr).expect(0);
    assert_eq!(cluster.cli(&["export", "app/"]).expect(0).stdout, export);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_range_is_undone_below_its_prefix_and_breaks_no_lock() {
    let cluster = member(&[]).await;
    let client = connect(&cluster);
    load(&cluster, &lines(&[("app/changed", "old"), ("app/given-a-ttl", "old"), ("app/twice", "old")]), &[])
        .expect(0);

    let first = write(&cluster, &["txn", "then put app/twice 1; then put app/new 1; then put other 1"]);
    let lock = client.lock("app/job").value("me").ttl(NEVER).await.unwrap();
    write(&cluster, &["put", "app/given-a-ttl", "1", "--ttl", "1h"]);
    let last = write(&cluster, &["txn", "then put app/twice 2; then put app/changed 1"]);
    write(&cluster, &["put", "app/changed", "1"]);

    let range = format!("{first}..{last}");
    assert!(cluster.cli(&["undo", &range]).expect(2).stderr.contains("PREFIX --prefix"));
    let undone = cluster.cli(&["undo", &range, "app/", "--prefix"]).expect(1).stdout;
    assert!(
        undone.starts_with("conflict\tapp/changed\n") && undone.contains("2 restored, 1 deleted"),
        "{undone}"
    );

    lock.release().await.unwrap();
    assert_eq!(keys(&cluster, &[]), "app/changed\t1\napp/given-a-ttl\told\napp/twice\told\n");
    assert_eq!(client.get("app/given-a-ttl").await.unwrap().kv.unwrap().lease, 0);
    cluster.cli(&["get", "other"]).expect(0);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn large_values_are_restored_through_a_temporary_file() {
    let cluster = member(&[]).await;
    let client = connect(&cluster);
    let value = |number: u8| vec![number; 1400 << 10];
    for number in 0..13 {
        client.put(format!("app/{number}"), value(number)).await.unwrap();
    }
    let deletion = write(&cluster, &["del", "app/", "--prefix"]);

    let mut without_room = cli::command();
    without_room.env("TMPDIR", cluster.data_dir(1).join("missing"));
    without_room.args([
        "undo",
        &deletion,
        "app/",
        "--prefix",
        "--timeout",
        "1m",
        "--endpoints",
        cluster.client_addr(1),
    ]);
    let refused = cli::finish(without_room).expect(3).stderr;
    assert!(refused.contains("set TMPDIR") && refused.contains("nothing was undone"), "{refused}");

    cluster.cli(&["undo", &deletion, "app/", "--prefix", "--timeout", "1m"]).expect(0);
    for number in 0..13 {
        assert!(client.get(format!("app/{number}")).await.unwrap().kv.unwrap().value == value(number));
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_value_above_a_lowered_limit_is_listed_and_the_others_are_restored() {
    let mut cluster = member(&[]).await;
    load(&cluster, &lines(&[("app/a", "1"), ("app/b", &"x".repeat(5000)), ("app/c", "1")]), &[]).expect(0);
    let deletion = write(&cluster, &["del", "app/", "--prefix"]);
    cluster.stop(1);
    cluster.launch(1, &["--value-bytes-max", "4096"]);
    cluster.wait_ready(1).await;

    let undone = cluster.cli(&["undo", &deletion, "app/", "--prefix"]).expect(1).stdout;
    assert!(undone.contains("too-large\tapp/b\n") && undone.contains("2 restored"), "{undone}");
    assert_eq!(keys(&cluster, &[]), "app/a\t1\napp/c\t1\n");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_permission_or_a_compaction_stops_an_undo_before_its_first_write() {
    let cluster = member(&[]).await;
    load(&cluster, &(numbered("app/a/", 200, "1") + &numbered("app/b/", 1, "1")), &[]).expect(0);
    let deletion = write(&cluster, &["del", "app/", "--prefix"]);
    let password = enable_users(&cluster, &[("read", "app/"), ("write", "app/a/")]);
    let [ann, root] =
        ["ann", "root"].map(|user| ["--user", user, "--password-file", password.path().to_str().unwrap()]);
    let run = |arguments: &[&str], user: &[&str]| cluster.cli(&[arguments, user].concat());

    assert!(run(&["history", "app/", "--prefix"], &ann).expect(0).stdout.contains(" UTC\tdelete 201 keys"));
    run(&["history", "other"], &ann).expect(5);
    assert!(run(&["undo", &deletion], &ann).expect(5).stderr.contains("PREFIX --prefix"));
    assert_eq!(
        run(&["undo", &deletion, "app/", "--prefix", "--dry-run"], &ann).expect(5).stdout.lines().count(),
        201
    );
    assert!(
        run(&["undo", &deletion, "app/", "--prefix"], &ann).expect(5).stderr.contains("nothing was undone")
    );
    assert_eq!(keys(&cluster, &root), "");

    assert!(
        run(&["undo", &deletion, "app/a/", "--prefix"], &ann).expect(0).stdout.contains("\n200 restored")
    );

    run(&["compact", &deletion], &root).expect(0);
    let too_old = run(&["undo", &deletion], &root).expect(3).stderr;
    assert!(too_old.contains(&format!("only the revisions after {deletion} can be undone")), "{too_old}");
    for revision in ["0", "1", "9..2", "99999", "yesterday"] {
        run(&["undo", revision, "", "--prefix"], &root).expect(2);
    }
}
