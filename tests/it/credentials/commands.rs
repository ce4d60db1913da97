//! `quorate user`, `role` and `auth`, and the ways to give a password.

use std::{fs, process::Command};

use serde_json::json;
use tempfile::NamedTempFile;

use crate::support::{
    cli::{self, Done},
    cluster::{Cluster, Spec},
    needs,
};

const ROOT: &[(&str, &str)] = &[("QUORATE_USER", "root"), ("QUORATE_PASSWORD", "root's secret")];
const APP: &[(&str, &str)] = &[("QUORATE_USER", "app"), ("QUORATE_PASSWORD", "app's secret")];

fn command(cluster: &Cluster, variables: &[(&str, &str)], line: &str) -> Command {
    let mut command = cli::command();
    command.args(["--endpoints", cluster.client_addr(1), "--timeout", "30s"]).args(line.split(' '));
    command.envs(variables.iter().copied());
    command
}

fn run(cluster: &Cluster, variables: &[(&str, &str)], line: &str) -> Done {
    cli::finish(command(cluster, variables, line))
}

fn file(text: &str) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, text).unwrap();
    file
}

/// Starts a member with authentication on, and a user `app` who may use the prefix `app/`.
async fn start() -> Cluster {
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    assert!(run(&cluster, &[], "auth enable").expect(2).stderr.contains("quorate user add root"));
    run(&cluster, &[("QUORATE_NEW_PASSWORD", ROOT[1].1)], "user add root").expect(0);
    run(&cluster, &[], "auth enable").expect(0);
    run(&cluster, ROOT, "role add app").expect(0);
    run(&cluster, ROOT, "role grant app readwrite app/ --prefix").expect(0);
    let password = file("app's secret\r\n");
    let add = format!("user add app --role app --new-password-file {}", password.path().display());
    run(&cluster, ROOT, &add).expect(0);
    cluster
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn users_and_roles_are_administered_and_refusals_have_their_exit_codes() {
    let cluster = start().await;
    let run = |variables, line| run(&cluster, variables, line);
    assert_eq!(run(ROOT, "user list").expect(0).stdout, "app\tpassword\tapp\nroot\tpassword\troot\n");
    assert_eq!(run(APP, "user get app").expect(0).stdout, "app\treadwrite\tprefix \"app/\"\n");
    assert_eq!(
        run(ROOT, "role get app -o json").expect(0).json(),
        json!({"name": "app", "permissions": [{"access": "readwrite", "start": "app/", "end": "app0"}]})
    );
    assert_eq!(run(APP, "auth status -o json").expect(0).json()["user"], "app");
    run(APP, "put app/a 1").expect(0);
    assert_eq!(run(APP, "get b -o json").expect(5).json()["error"]["reason"], "permission_denied");
    assert!(run(&[], "get app/a").expect(5).stderr.contains("--user"));
    run(&[], "status").expect(5);
    run(APP, "hash").expect(5);
    run(ROOT, "user add other --no-password --role mistyped").expect(1);
    run(ROOT, "user get other").expect(1);
    run(ROOT, "role add app").expect(2);

    let bench = "bench get --clients 1 --keys 1 --warmup 0s --duration 1s --plain";
    run(ROOT, bench).expect(0);
    let backup = file("");
    let save = format!("backup save {}", backup.path().display());
    run(APP, &save).expect(5);
    run(ROOT, &save).expect(0);

    run(ROOT, "role revoke app app/ --prefix").expect(0);
    run(APP, "get app/a").expect(5);
    run(ROOT, "auth disable").expect(0);
    run(APP, "get app/a").expect(0);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_password_has_several_ways_in_and_none_out_to_a_child() {
    let cluster = start().await;
    assert!(run(&cluster, &[], "get app/a --user app").expect(2).stderr.contains("QUORATE_PASSWORD"));
    let wrong = run(&cluster, &[], "get app/a --user app:guess").expect(5);
    assert!(wrong.stderr.contains("wrong user name or password") && !wrong.stderr.contains("guess"));

    // The child gets what follows the password on standard input.
    let input = file("app's secret\nthe rest\n");
    let mut lock = command(&cluster, &[], "lock app/lock --user app --password-file - -- cat");
    lock.stdin(input.reopen().unwrap());
    assert_eq!(cli::finish(lock).expect(0).stdout, "the rest\n");

    let token = run(&cluster, APP, "auth login").expect(0).stdout;
    run(&cluster, &[("QUORATE_TOKEN", &token)], "put app/a 1").expect(0);

    let all = [APP[0], APP[1], ("QUORATE_TOKEN", token.trim())];
    for line in ["lock app/lock -- env", "elect app/election me -- env"] {
        let done = run(&cluster, &all, line).expect(0);
        assert!(done.stdout.contains("QUORATE_USER=app") && !done.stderr.contains("ignored"), "{done:?}");
        assert!(!done.stdout.contains("app's secret") && !done.stdout.contains(token.trim()), "{done:?}");
    }
}

/// Runs a script under a lock that `line` takes. The script can call `root ARGUMENTS`.
fn hold(cluster: &Cluster, variables: &[(&str, &str)], line: &str, script: &str) -> Done {
    let root = r#"root() { QUORATE_PASSWORD="root's secret" "$0" --endpoints "$at" --timeout 30s --user root "$@"; }"#;
    let mut lock = command(cluster, variables, &format!("{line} -- sh -ec"));
    lock.arg(format!("at=$1; {root}; {script}")).arg(cli::binary()).arg(cluster.client_addr(1));
    cli::finish(lock)
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_holder_whose_password_is_replaced_learns_why_it_has_lost_its_lock() {
    let cluster = start().await;
    let script = "echo new | root user passwd app --new-password-file -; sleep 600";
    let done = hold(&cluster, APP, "lock app/lock --ttl 5s", script).expect(3);
    assert!(done.stderr.contains("could not be renewed") && done.stderr.contains("password"), "{done:?}");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn the_job_and_the_lock_of_a_deleted_user_end_at_once() {
    needs::require!(tool("curl"));
    let cluster = start().await;
    let watched = "until curl -s $at/metrics | grep -q '^quorate_watches [1-9]'; do sleep 0.1; done";
    hold(&cluster, APP, "lock app/lock --ttl 1h", &format!("{watched}; root user delete app; sleep 600"))
        .expect(3);
    run(&cluster, ROOT, "lock app/lock --wait 30s -- true").expect(0);
}

/// The lock lasts an hour, so it is free afterwards only if the holder could release it with the new secret.
#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_holder_reads_its_new_password_or_token_from_the_file() {
    let cluster = start().await;
    let token = run(&cluster, ROOT, "auth login").expect(0).stdout;
    for (secret, option, script) in [
        (
            APP[1].1,
            "--user app --password-file",
            "echo new >$file; root user passwd app --new-password-file $file",
        ),
        (&token, "--token-file", "root auth rotate-key; root auth login >$file"),
    ] {
        let secret = file(secret);
        let path = secret.path().to_str().unwrap();
        hold(&cluster, &[("file", path)], &format!("lock app/lock --ttl 1h {option} {path}"), script)
            .expect(0);
        run(&cluster, ROOT, "lock app/lock --wait 0s -- true").expect(0);
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn declaring_a_user_again_voids_its_tokens_only_if_the_password_differs() {
    let cluster = start().await;
    let token = run(&cluster, APP, "auth login").expect(0).stdout;
    for (password, code) in [(APP[1].1, 0), ("new", 5)] {
        let admin = [ROOT[0], ROOT[1], ("QUORATE_NEW_PASSWORD", password)];
        run(&cluster, &admin, "role add app --exist-ok").expect(0);
        run(&cluster, &admin, "user add app --role app --exist-ok").expect(0);
        run(&cluster, &[("QUORATE_TOKEN", &token)], "put app/a 1").expect(code);
        run(&cluster, &[APP[0], ("QUORATE_PASSWORD", password)], "put app/a 1").expect(0);
        let refused = run(&cluster, &admin, "user add shop:sesame").expect(2).stderr;
        assert!(refused.contains("NAME:PASSWORD") && !refused.contains("sesame"), "{refused}");
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn root_sees_and_revokes_leases_by_owner() {
    let cluster = start().await;
    let run = |variables, line: &str| run(&cluster, variables, line).expect(0).stdout;
    let lease = run(APP, "lease grant --ttl 1h").trim().to_owned();
    run(APP, &format!("put app/a 1 --lease {lease}"));
    run(ROOT, "lease grant --ttl 1h");
    assert_eq!(run(APP, "lease list"), format!("{lease}\t3600s\tlease\t1\n"));
    assert!(run(ROOT, "lease list").starts_with(&format!("{lease}\t3600s\tlease\t1\tapp\n")));
    assert_eq!(run(ROOT, "lease revoke --owner root"), "1 revoked, 0 keys deleted\n");
    run(ROOT, "user delete app");
    assert_eq!(run(ROOT, "lease owners"), "(deleted)\t1\t0\t1\n");
    assert_eq!(run(ROOT, "lease revoke --orphaned"), "1 revoked, 1 key deleted\n");
}
