//! Commands that root runs on the data of a member that has its own user. Only root can run these tests.

use std::{
    fs::{self, Permissions},
    os::unix::{
        fs::{MetadataExt, PermissionsExt, chown},
        process::CommandExt,
    },
    path::{Path, PathBuf},
    process::Command,
};

use tempfile::TempDir;

use crate::support::{
    cli,
    cluster::{Cluster, Spec},
    needs,
};

const USER: u32 = 10001;

/// A cluster of one member, whose data directory `USER` can reach.
struct Machine {
    cluster: Cluster,
    data: PathBuf,
    dir: TempDir,
}

impl Machine {
    /// Returns `None` unless this process is root's, and can give files to another user.
    async fn prepare(owner: u32, mode: u32) -> Option<Machine> {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        fs::create_dir(&data).unwrap();
        let is_root = chown(&data, Some(owner), Some(USER)).is_ok()
            && Command::new("/bin/sh").args(["-c", ":"]).uid(USER).gid(0).status().is_ok();
        if !needs::that("the right to act as another user (root)", is_root) {
            return None;
        }
        fs::set_permissions(&data, Permissions::from_mode(mode)).unwrap();
        fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
        // The user may not be able to reach the build directory.
        let program = dir.path().join("quorate");
        if fs::hard_link(cli::binary(), &program).is_err() {
            assert!(Command::new("cp").arg(cli::binary()).arg(&program).status().unwrap().success());
        }
        Some(Machine { cluster: Cluster::prepare(Spec { members: 1, ..Spec::default() }).await, data, dir })
    }

    fn serve_as(&self, user: u32) -> Command {
        let mut command = cli::isolated(Command::new(self.dir.path().join("quorate")));
        command.args(self.cluster.serve_command_on(&self.data, 1, &[]).get_args()).uid(user).gid(user);
        command
    }

    async fn start_as(&mut self, user: u32) {
        self.cluster.spawn(1, self.serve_as(user));
        self.cluster.wait_ready(1).await;
    }

    fn run_as_root(&self, arguments: &[&str]) -> cli::Done {
        let done = cli::run(&[arguments, &["--data-dir", self.data.to_str().unwrap()]].concat());
        assert_eq!(foreign_files(&self.data), Vec::<PathBuf>::new(), "after {arguments:?}");
        done
    }
}

fn foreign_files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let check = |entry: fs::DirEntry| match entry.metadata() {
        Ok(found) if found.uid() != USER => vec![entry.path()],
        _ => foreign_files(&entry.path()),
    };
    entries.flat_map(check).collect()
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn root_leaves_only_files_of_the_members_user() {
    let Some(mut machine) = Machine::prepare(USER, 0o700).await else { return };
    machine.start_as(0).await;
    machine.cluster.cli(&["put", "greeting", "hello"]).expect(0);
    // Only root can read this file.
    let backup = machine.dir.path().join("backup").display().to_string();
    machine.cluster.cli(&["backup", "save", &backup]).expect(0);
    machine.cluster.kill(1);
    machine.run_as_root(&["recover"]).expect(2);
    machine.run_as_root(&["recover", "--yes"]).expect(0);
    machine.run_as_root(&["set-aside"]).expect(0);

    fs::rename(&machine.data, machine.dir.path().join("old")).unwrap();
    chown(machine.dir.path(), Some(USER), Some(USER)).unwrap();
    let member = format!("1={},{}", machine.cluster.peer_addr(1), machine.cluster.client_addr(1));
    machine.run_as_root(&["restore", &backup, "--id", "1", "--member", &member]).expect(0);
    machine.start_as(USER).await;
    assert_eq!(machine.cluster.cli(&["get", "greeting"]).expect(0).stdout, "hello\n");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_volume_that_is_shared_through_its_group_causes_no_warning_and_stays_usable() {
    let Some(mut machine) = Machine::prepare(0, 0o2775).await else { return };
    machine.start_as(USER).await;
    machine.cluster.kill(1);
    assert!(!machine.cluster.log(1).contains("other users may read"), "{}", machine.cluster.log(1));
    machine.run_as_root(&["recover"]).expect(2);
    machine.start_as(USER).await;
    machine.cluster.kill(1);

    chown(machine.data.join("state"), Some(0), None).unwrap();
    let refused = cli::finish(machine.serve_as(USER)).expect(3).stderr;
    assert!(refused.contains(&format!("chown -R {USER} {}", machine.data.display())), "{refused}");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn any_missing_permission_in_the_data_directory_prevents_a_restart() {
    let Some(mut machine) = Machine::prepare(USER, 0o700).await else { return };
    machine.start_as(USER).await;
    machine.cluster.cli(&["put", "greeting", "hello"]).expect(0);
    machine.cluster.stop(1);

    let unreadable =
        ["LOCK", "identity.toml", "log", "log/KIND", "state", "state/CURRENT"].map(|name| (name, 0o700));
    let unwritable = [".", "log/wal", "snapshots"].map(|name| (name, 0o755));
    for (name, mode) in unreadable.into_iter().chain(unwritable) {
        let path = machine.data.join(name);
        chown(&path, Some(0), None).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();

        let mut serve = machine.serve_as(USER);
        serve.env("NOTIFY_SOCKET", machine.dir.path().join("notify"));
        let refused = cli::finish(serve);
        assert!(refused.code == Some(2) && refused.stderr.contains("chown -R"), "{name}: {refused:?}");
        chown(&path, Some(USER), None).unwrap();
    }

    machine.start_as(USER).await;
    assert_eq!(machine.cluster.cli(&["get", "greeting"]).expect(0).stdout, "hello\n");
}
