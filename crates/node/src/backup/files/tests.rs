use std::{
    ffi::{OsStr, OsString},
    fs::{self, File},
    os::unix::{ffi::OsStrExt, fs::symlink},
    time::UNIX_EPOCH,
};

use quorate_types::Revision;
use tempfile::TempDir;

use super::*;

const HOUR: Duration = Duration::from_secs(3600);

fn member_of(cluster_id: ClusterId, dir: &TempDir) -> Files {
    Files::new(Location::parse(dir.path().to_str().unwrap()).unwrap(), cluster_id)
}

/// The first slot of an hour.
fn slot(hour: u32) -> TimeSlot {
    TimeSlot::after(HOUR * hour - Duration::from_secs(1), HOUR)
}

fn id(hour: u32, revision: Revision) -> BackupId {
    BackupId { revision, date: slot(hour).start.as_secs() + 5 }
}

/// Does what the schedule does when this member's clock shows `hour`.
async fn back_up(files: &mut Files, hour: u32, revision: Revision, keep: usize) {
    assert!(!files.has_backup(&slot(hour)).await.unwrap(), "no backup is due in hour {hour}");
    assert!(files.reserve(&slot(hour), 1).await);
    let saved = BackupId { date: id(hour, revision).date + 1, revision };
    files.backup(saved).create(String::new()).await.unwrap();
    files.add(saved, &slot(hour), keep).await;
    assert!(files.has_backup(&slot(hour)).await.unwrap());
}

/// The hour and the revision of each backup, oldest first.
async fn kept(files: &Files) -> Vec<(u64, Revision)> {
    backups(&files.list().await.unwrap()).iter().map(|id| (id.date / 3600, id.revision)).collect()
}

fn contents(dir: &TempDir) -> BTreeSet<OsString> {
    fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect()
}

#[tokio::test]
async fn members_take_turns_and_old_backups_are_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let (mut first, mut second) = (member_of(1, &dir), member_of(1, &dir));
    for hour in 1..=4 {
        back_up(&mut first, hour, (hour + 6).into(), 2).await;
        assert!(second.has_backup(&slot(hour)).await.unwrap());
    }
    let names = ["1970-01-01T030006Z-9", "1970-01-01T040006Z-10"];
    let names = names.map(|name| format!("quorate-0000000000000001-{name}.backup").into());
    assert_eq!(contents(&dir), names.into());
    assert!(first.reserve(&slot(5), 1).await);
    assert!(!second.reserve(&slot(5), 2).await);
}

#[tokio::test]
async fn backups_dated_in_the_future_do_not_displace_newer_ones() {
    for (keep, expected) in [(1, &[(3, 9)][..]), (2, &[(2, 8), (3, 9)])] {
        let dir = tempfile::tempdir().unwrap();
        let mut files = member_of(1, &dir);
        for (hour, revision) in [(9000, 5), (9001, 6), (1, 7), (2, 8), (3, 9)] {
            back_up(&mut files, hour, revision, keep).await;
            assert_eq!(kept(&files).await.last(), Some(&(hour.into(), revision)));
        }
        assert_eq!(kept(&files).await, expected);
    }
}

#[tokio::test]
async fn backups_continue_after_the_clock_is_set_back() {
    let dir = tempfile::tempdir().unwrap();
    let mut files = member_of(1, &dir);
    for (hour, revision) in [1, 2, 3, 1, 2, 3].into_iter().zip(1..) {
        back_up(&mut files, hour, revision, 4).await;
    }
    assert_eq!(kept(&files).await, [(3, 3), (1, 4), (2, 5), (3, 6)]);
}

#[tokio::test]
async fn a_backup_that_claims_to_be_newer_does_not_shorten_the_history() {
    let dir = tempfile::tempdir().unwrap();
    let mut files = member_of(1, &dir);
    for claimed in [id(9000, 7), id(1, 9000)] {
        files.backup(claimed).create(String::new()).await.unwrap();
    }
    for hour in 2..=4 {
        back_up(&mut files, hour, 7, 2).await;
    }
    assert_eq!(kept(&files).await, [(3, 7), (4, 7), (9000, 7), (1, 9000)]);
}

#[tokio::test]
async fn members_that_finish_together_do_not_delete_each_others_backup() {
    let dir = tempfile::tempdir().unwrap();
    let mut files = member_of(1, &dir);
    for saved in [id(1, 7), id(1, 8)] {
        files.backup(saved).create(String::new()).await.unwrap();
    }
    for saved in [id(1, 7), id(1, 8)] {
        member_of(1, &dir).add(saved, &slot(1), 1).await;
    }
    assert!(files.has_backup(&slot(1)).await.unwrap());
    assert_eq!(kept(&files).await, [(1, 8)]);
}

#[tokio::test]
async fn foreign_files_are_neither_an_obstacle_nor_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: String| dir.path().join(name);
    let (own, other) = (Names::of(1), Names::of(2));
    let old = own.backup(id(1, 1));
    let plain = [
        other.backup(id(2, 1)),
        other.reservation(HOUR),
        format!("{}before-the-upgrade.backup", own.prefix),
        format!("{}mine.reserved", own.prefix),
        format!("{old}#mine"),
        format!("{old}.gz"),
        old.replace("-1.backup", "-01.backup"),
        "line\nbreak %".to_owned(),
    ];
    for name in plain {
        File::create(path(name)).unwrap().set_modified(UNIX_EPOCH).unwrap();
    }
    File::create(dir.path().join(OsStr::from_bytes(b"\xff\xfe"))).unwrap();
    fs::create_dir(path(own.backup(id(2, 2)))).unwrap();
    symlink("nowhere", path(own.backup(id(2, 3)))).unwrap();
    symlink("loop", path("loop".to_owned())).unwrap();
    let mut expected = contents(&dir);

    for leftover in [format!("{old}#1"), format!("{old}.0123abcd.unfinished"), own.reservation(HOUR * 9000)] {
        File::create(path(leftover)).unwrap().set_modified(UNIX_EPOCH).unwrap();
    }
    let running = format!("{old}.ffffffff.unfinished");
    File::create(path(running.clone())).unwrap();
    back_up(&mut member_of(1, &dir), 2, 9, 1).await;
    expected.extend([running.into(), "quorate-0000000000000001-1970-01-01T020006Z-9.backup".into()]);
    assert_eq!(contents(&dir), expected);
}

#[tokio::test]
async fn a_reservation_that_cannot_be_written_counts_as_made() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("file"), "").unwrap();
    let files = Files::new(member_of(1, &dir).directory.file("file"), 1);
    assert!(files.reserve(&slot(1), 1).await);
}

#[tokio::test]
async fn reservations_from_before_the_clock_was_set_back_cost_one_slot() {
    let dir = tempfile::tempdir().unwrap();
    let files = member_of(1, &dir);
    for hour in 1..=3 {
        assert!(files.reserve(&slot(hour), 1).await);
    }
    assert!(!files.reserve(&slot(1), 1).await);
    assert!(files.reserve(&slot(2), 1).await);
}
