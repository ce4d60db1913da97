//! Commands that work on files, on a machine that fails.

use super::*;
use crate::support::needs;

const UNSHARE: &str = "unshare --map-root-user --mount";

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_full_disk_is_no_usage_error() {
    needs::require!(probed(
        "unshare, and mounts in a user namespace",
        &format!("{UNSHARE} mount -t tmpfs none /tmp")
    ));
    let mut workplace = Workplace::prepare().await;
    workplace.working.kill(1);
    fs::create_dir(workplace.dir.path().join("disk")).unwrap();
    workplace.working.copy_data(1, &workplace.dir.path().join("data"));

    // The disk has the member's data, and neither a byte nor an inode to spare.
    let script = r#"mount -t tmpfs -o size=200m,nr_inodes=200 none disk && cp -r data disk || exit 99
        fallocate -l "$(df -B1 --output=avail disk | tail -n 1)" disk/filler || exit 99
        for n in $(seq 200); do true >disk/$n || break; done 2>/dev/null
        cat backup | "$@""#;
    let lines = [
        "restore backup --data-dir disk/new --id 1 --member 1=127.0.0.1:1,127.0.0.1:2 -o json",
        "restore - --data-dir disk/new --id 1 --member 1=127.0.0.1:1,127.0.0.1:2 -o json",
        "recover --data-dir disk/data --yes -o json",
        "set-aside --data-dir disk/data -o json",
        "manual disk/pages",
    ];

    check_all(lines.to_vec(), |line| {
        let mut command = cli::isolated(Command::new("env"));
        command.current_dir(&workplace.dir).env_remove("TMPDIR").args(UNSHARE.split(' '));
        command.args(["sh", "-c", script, "sh"]).arg(cli::binary()).args(line.split(' '));
        let done = cli::finish(command);

        let names_cause = ["No space", "disk full"].iter().any(|words| done.stderr.contains(words));
        let is_right = done.code == Some(3) && names_cause && !done.stdout.contains("invalid");
        (!is_right).then(|| format!("{line}: {done:?}"))
    });
}
