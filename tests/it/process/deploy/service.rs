//! What a member tells systemd: when it is ready, and whether a restart can help.

use std::{fs, os::unix::fs::MetadataExt, process::Command};

use tokio::{net::UnixDatagram, time::timeout};

use super::files::{read, systemd};
use crate::support::{
    SOON, cli,
    cluster::{Cluster, Spec},
    eventually, needs,
};

async fn next_message(socket: &UnixDatagram) -> String {
    let mut message = [0; 4096];
    let length = timeout(SOON, socket.recv(&mut message)).await.expect("a message").unwrap();
    String::from_utf8_lossy(&message[..length]).into_owned()
}

/// Waits for a message that contains all `parts`. The member must not announce its readiness before that.
async fn await_message(socket: &UnixDatagram, parts: &[&str]) {
    loop {
        let message = next_message(socket).await;
        if parts.iter().all(|part| message.contains(part)) {
            return;
        }
        assert!(message.starts_with("STATUS="), "{message}");
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn the_status_line_names_the_member_that_is_missing() {
    let mut cluster = Cluster::prepare(Spec { members: 2, ..Spec::default() }).await;
    let dir = tempfile::tempdir().unwrap();
    let socket = UnixDatagram::bind(dir.path().join("notify")).unwrap();
    let mut command = cluster.serve_command(1, &[]);
    command.env("NOTIFY_SOCKET", dir.path().join("notify"));
    cluster.spawn(1, command);
    await_message(&socket, &["waiting for the founding members", cluster.peer_addr(2)]).await;

    cluster.launch(2, &[]);
    await_message(&socket, &["READY=1\n"]).await;
    cluster.kill(2);
    await_message(&socket, &["waiting for a quorum", cluster.peer_addr(2)]).await;
    cluster.launch(2, &[]);
    await_message(&socket, &["STATUS=running\n"]).await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_ready_only_with_a_quorum() {
    let unit = systemd(&read("deploy/systemd/quorate.service"));
    assert_eq!([&unit["Type"], &unit["TimeoutStartSec"]], ["notify", "infinity"]);
    let mut cluster = Cluster::start(Spec { members: 2, ..Spec::default() }).await;
    cluster.kill(1);
    cluster.kill(2);
    let dir = tempfile::tempdir().unwrap();
    let socket = UnixDatagram::bind(dir.path().join("notify")).unwrap();
    let mut command = cluster.serve_command(1, &[]);
    command.env("NOTIFY_SOCKET", dir.path().join("notify"));
    cluster.spawn(1, command);
    assert!(next_message(&socket).await.starts_with("STATUS=waiting for its peers"));
    await_message(&socket, &["STATUS=waiting for a quorum"]).await;
    cluster.cli_at(1, &["get", "key", "--timeout", "200ms"]).expect(3);
    assert!(socket.try_recv(&mut [0; 256]).is_err(), "a member without a quorum is not ready");

    cluster.launch(2, &[]);
    await_message(&socket, &["READY=1\n"]).await;
    cluster.cli_at(1, &["put", "key", "value"]).expect(0);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_setting_that_names_an_unusable_file_prevents_a_restart() {
    let unit = systemd(&read("deploy/systemd/quorate.service"));
    assert!(unit["RestartPreventExitStatus"].split(' ').any(|code| code == "2"));
    let cluster = Cluster::prepare(Spec { members: 1, ..Spec::default() }).await;
    let missing = cluster.data_dir(1).join("missing/file").display().to_string();
    for options in [&["--audit-log"][..], &["--peer-tls-cert", "--peer-tls-key", "--peer-tls-ca"]] {
        let flags: Vec<_> = options.iter().flat_map(|option| [*option, &missing]).collect();
        let refused = cli::finish(cluster.serve_command(1, &flags)).expect(2);
        assert!(refused.stderr.contains(&missing), "{refused:?}");
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_data_directory_that_contradicts_the_settings_prevents_a_restart() {
    let mut cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    cluster.stop(1);
    let identity = cluster.data_dir(1).join("identity.toml");
    fs::write(&identity, fs::read_to_string(&identity).unwrap().replace("node_id = 1", "node_id = 2"))
        .unwrap();
    cli::finish(cluster.serve_command(1, &[])).expect(3);
    let mut command = cluster.serve_command(1, &[]);
    command.env("NOTIFY_SOCKET", cluster.data_dir(1).with_extension("notify"));
    assert!(cli::finish(command).expect(2).stderr.contains("belongs to member 2"));
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn only_lines_for_the_journal_begin_with_their_priority() {
    let cluster = Cluster::prepare(Spec { members: 1, ..Spec::default() }).await;
    let journal = tempfile::NamedTempFile::new().unwrap();
    let stream = journal.as_file().metadata().unwrap();

    // The member warns about a variable, opens its probe port, and fails to open a directory as its audit log.
    let serve = || {
        let mut command = cluster.serve_command(1, &["--listen-probes", "127.0.0.1:0"]);
        command.arg("--audit-log").arg(cluster.data_dir(1));
        command
            .env("QUORATE_MEMBER", "1")
            .env("JOURNAL_STREAM", format!("{}:{}", stream.dev(), stream.ino()));
        command
    };
    let redirected = cli::finish(serve()).expect(2).stderr;
    assert!(redirected.lines().all(|line| !line.starts_with('<')), "{redirected}");

    serve().stderr(journal.reopen().unwrap()).output().unwrap();
    let log = fs::read_to_string(journal.path()).unwrap();
    for (priority, text) in [("<4>", "QUORATE_MEMBERS"), ("<6>", "serving probes"), ("<3>", "audit_log")] {
        assert!(log.lines().any(|line| line.starts_with(priority) && line.contains(text)), "{log}");
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn an_error_that_the_sandbox_causes_names_the_setting_of_the_unit() {
    needs::require!(probed(
        "unshare, and mounts in a user namespace",
        "unshare --map-root-user --mount mount -t tmpfs none /tmp"
    ));
    let mut cluster = Cluster::prepare(Spec { members: 1, ..Spec::default() }).await;
    let read_only = tempfile::tempdir().unwrap();
    let confined = |serve: Command| {
        let mut command = cli::isolated(Command::new("unshare"));
        command.args([
            "--map-root-user",
            "--mount",
            "sh",
            "-c",
            r#"mount -t tmpfs -o ro none "$0" && exec "$@""#,
        ]);
        command.arg(read_only.path()).arg(serve.get_program()).args(serve.get_args());
        command.env("NOTIFY_SOCKET", read_only.path().join("notify")).env_remove("INVOCATION_ID");
        command
    };
    let dir = read_only.path().join("quorate");
    let advice = format!("`ReadWritePaths=-{}`", dir.display());

    let with_audit_log = cluster.serve_command(1, &["--audit-log", dir.join("audit").to_str().unwrap()]);
    for serve in [cluster.serve_command_on(&dir, 1, &[]), with_audit_log] {
        let refused = cli::finish(confined(serve)).expect(2).stderr;
        assert!(refused.contains("sandbox") && refused.contains(&advice), "{refused}");
    }

    // The sandbox is not blamed without systemd, or for a missing directory on a writable disk.
    let mut without_systemd = confined(cluster.serve_command_on(&dir, 1, &[]));
    without_systemd.env_remove("NOTIFY_SOCKET");
    assert!(cli::finish(without_systemd).expect(3).stderr.contains("mount it writable"));
    let missing = cluster.data_dir(1).join("missing/audit");
    let mistyped = confined(cluster.serve_command(1, &["--audit-log", missing.to_str().unwrap()]));
    assert!(!cli::finish(mistyped).expect(2).stderr.contains("ReadWritePaths"));

    let with_backups =
        cluster.serve_command(1, &["--backup-every", "1s", "--backup-to", dir.to_str().unwrap()]);
    cluster.spawn(1, confined(with_backups));
    eventually("the failed backup is explained", SOON, async || {
        let said = cluster.cli(&["health"]).stdout;
        said.contains(&advice).then_some(()).ok_or(said)
    })
    .await;
}
