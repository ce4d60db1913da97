//! Tests `backup save` with everything that a path can stand for.

use std::{
    fs,
    os::unix::fs::{PermissionsExt, symlink},
    path::PathBuf,
    process::{Command, Stdio},
};

use rustix::process::Signal;
use tempfile::TempDir;

use super::{inspect, text};
use crate::support::{
    SOON,
    cli::{self, Done},
    cluster::{Cluster, Spec, signal},
    eventually,
    load::connect,
    needs,
};

/// A member whose backup does not fit in a pipe, and an empty working directory.
struct Shell {
    cluster: Cluster,
    dir: TempDir,
}

impl Shell {
    async fn start() -> Shell {
        let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
        connect(&cluster).put("large", vec![7; 1 << 20]).await.expect("a write");
        Shell { cluster, dir: tempfile::tempdir().expect("a temporary directory") }
    }

    /// Prepares a script in which `$SAVE` is the command `quorate backup save`.
    fn command(&self, script: &str) -> Command {
        let mut command = cli::isolated(Command::new("bash"));
        command.args(["-o", "pipefail", "-c", script]).current_dir(&self.dir);
        let programs = cli::binary().parent().expect("a directory").to_owned();
        command.env("PATH", format!("{}:{}", text(&programs), std::env::var("PATH").expect("a search path")));
        command.env("SAVE", "quorate backup save --timeout 30s").env("SHELL", "/bin/sh");
        command.env("QUORATE_ENDPOINTS", self.cluster.client_addr(1));
        command
    }

    fn run(&self, script: &str) -> Done {
        cli::finish(self.command(script))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn mode(&self, name: &str) -> u32 {
        fs::metadata(self.path(name)).expect("it exists").permissions().mode() & 0o777
    }

    fn count(&self) -> usize {
        fs::read_dir(&self.dir).expect("the directory").count()
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_streamed_to_what_is_not_a_plain_file() {
    needs::require!(tool("bash"));
    let shell = Shell::start().await;
    // A private link, so that a faulty build cannot replace the machine's /dev/stdout.
    symlink("/proc/self/fd/1", shell.path("stdout")).expect("a link");
    for script in [
        "$SAVE - --evidence | cat >copy",
        "$SAVE - -o json >copy",
        "$SAVE stdout | cat >copy && test -L stdout",
        "$SAVE stdout >copy && test -L stdout",
        "exec 3<>gone && rm gone && $SAVE /proc/self/fd/3 >&2 && cat <&3 >copy",
        "mkfifo pipe; timeout 30 cat pipe >copy & $SAVE pipe >&2 && wait && test -p pipe",
    ] {
        let saved = shell.run(script).expect(0);
        assert!(saved.stderr.to_lowercase().contains("revision"), "no summary from {script}: {saved:?}");
        inspect(&shell.path("copy")).expect(0);
        fs::remove_file(shell.path("copy")).expect("the copy");
    }
    assert_eq!(shell.count(), 2, "only the link and the pipe");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_stream_that_cannot_carry_the_backup_is_an_error() {
    needs::require!(tool("bash"), script());
    let shell = Shell::start().await;
    let closed = shell.run("$SAVE - | head -c 1").expect(3);
    assert!(closed.stderr.contains("cannot write -: Broken pipe"), "{closed:?}");
    let mixed = shell.run("$SAVE - 2>&1").expect(2);
    assert!(mixed.stdout.contains("remove 2>&1"), "{mixed:?}");
    let terminal = shell.run("script -qec \"$SAVE -\" /dev/null").expect(2);
    assert!(terminal.stdout.contains("it is a terminal"), "{terminal:?}");
    let failed = shell.run("$SAVE - -o json --route 9");
    assert!(failed.code != Some(0) && failed.stdout.is_empty(), "{failed:?}");
    assert_eq!(shell.count(), 0);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn links_are_kept_and_directories_are_refused() {
    needs::require!(tool("bash"));
    let shell = Shell::start().await;
    shell.run("mkdir dir && echo old >dir/old && ln -s old dir/link && ln -s dir/link chain").expect(0);
    shell.run("ln -s dir/new dangling && ln -s loop loop && ln -s dir to-dir").expect(0);
    shell.run("$SAVE chain && $SAVE dangling && test -L chain -a -L dir/link -a -L dangling").expect(0);
    inspect(&shell.path("dir/old")).expect(0);
    inspect(&shell.path("dir/new")).expect(0);
    shell.run("$SAVE loop").expect(3);
    for directory in ["dir", "dir/", "to-dir", "missing/", "missing/."] {
        let refused = shell.run(&format!("$SAVE {directory}")).expect(2);
        assert!(refused.stderr.contains("it is a directory: name a file in it"), "{refused:?}");
    }
    assert_eq!(shell.count(), 5);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn backups_and_keys_are_private_whatever_the_umask() {
    needs::require!(tool("bash"));
    let shell = Shell::start().await;
    let cert = "quorate cert ca --dir";
    for umask in ["000", "277"] {
        shell.run(&format!("umask {umask} && $SAVE {umask}/new/backup && {cert} {umask}/certs")).expect(0);
        let modes = ["", "new", "new/backup", "certs", "certs/ca-key.pem"];
        assert_eq!(
            modes.map(|name| shell.mode(&format!("{umask}/{name}"))),
            [0o700, 0o700, 0o600, 0o700, 0o600]
        );
    }
    shell.run("umask 022 && mkdir shared && touch shared/backup && $SAVE shared/backup").expect(0);
    assert_eq!((shell.mode("shared"), shell.mode("shared/backup")), (0o755, 0o600));
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_backup_leaves_nothing_behind() {
    needs::require!(tool("bash"));
    let shell = Shell::start().await;
    fs::write(shell.path("backup"), "old").expect("a file");
    shell.cluster.pause(1);
    for interruption in [Signal::TERM, Signal::HUP, Signal::KILL] {
        let mut saving = shell.command("exec $SAVE backup").stderr(Stdio::null()).spawn().expect("it starts");
        eventually("the new file is open", SOON, async || {
            let open = fs::read_dir(format!("/proc/{}/fd", saving.id())).expect("a process").flatten();
            let mut paths = open.filter_map(|descriptor| fs::read_link(descriptor.path()).ok());
            paths.find(|path| path.parent() == Some(shell.dir.path())).ok_or("not yet".to_owned())
        })
        .await;
        signal(saving.id(), interruption);
        assert!(!saving.wait().expect("it ends").success());
        assert_eq!(shell.count(), 1, "after {interruption:?}");
        assert_eq!(fs::read_to_string(shell.path("backup")).expect("the old file"), "old");
    }
}
