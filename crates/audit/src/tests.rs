use std::{fs, os::unix::fs::PermissionsExt, path::PathBuf};

use quorate_types::Refusal;
use serde_json::Value;
use tempfile::TempDir;

use super::{flood::LINES_PER_SENDER_MAX, *};

const SOON: Duration = Duration::from_secs(60);

fn file() -> (TempDir, PathBuf) {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("audit.log");
    (dir, path)
}

fn call(log: &Arc<AuditLog>, address: &str) -> Arc<AuditedCall> {
    AuditedCall::new(log, "/a.B/C", address.parse().ok())
}

fn log_admin(log: &Arc<AuditLog>, user: &str) {
    call(log, "192.0.2.1").line(Event::Admin, Some(user), "id").answered(true);
    assert!(log.flush_within(SOON));
}

/// Returns one field of each line.
fn column(path: &Path, field: &str) -> Vec<Value> {
    let parse = |line| serde_json::from_str::<Value>(line).expect(line)[field].clone();
    fs::read_to_string(path).expect("a file").lines().map(parse).collect()
}

#[test]
fn the_log_follows_each_way_of_rotating_it() {
    let (_dir, path) = file();
    let (log, old) = (AuditLog::open(&path, 1, false).expect("opened"), path.with_extension("1"));
    log_admin(&log, "first");
    fs::rename(&path, &old).expect("moved");
    log_admin(&log, "moved");
    assert_eq!((column(&old, "user"), column(&path, "user")), (vec!["first".into()], vec!["moved".into()]));
    assert_eq!(fs::metadata(&path).expect("created").permissions().mode() & 0o777, 0o600);

    fs::rename(&path, &old).and_then(|()| fs::write(&path, "")).expect("replaced");
    log_admin(&log, "replaced");
    assert_eq!(column(&path, "user"), ["replaced"]);
    fs::write(&path, "").expect("truncated");
    log_admin(&log, "truncated");
    assert_eq!(column(&path, "user"), ["truncated"]);
}

#[test]
fn neither_a_name_nor_a_crash_damages_the_next_line() {
    let (_dir, path) = file();
    fs::write(&path, r#"{"user":"unfinished"}"#).expect("written");
    log_admin(&AuditLog::open(&path, 1, false).expect("opened"), "a\n{\"user\":\"forged\"}");
    assert_eq!(column(&path, "user"), ["unfinished", "a\n{\"user\":\"forged\"}"]);
}

#[test]
fn a_call_that_is_abandoned_has_an_unknown_outcome() {
    let (_dir, path) = file();
    let log = AuditLog::open(&path, 1, false).expect("opened");
    drop(call(&log, "192.0.2.1").line(Event::Write, None, "id"));
    assert!(log.flush_within(SOON));
    assert_eq!(column(&path, "outcome"), ["unknown"]);
}

#[test]
fn a_flood_of_refusals_is_counted_and_hides_nothing_else() {
    let (_dir, path) = file();
    let log = AuditLog::open(&path, 1, false).expect("opened");
    let refuse = |address| call(&log, address).failed(&Refusal::NoCredentials.into(), None, "id");
    (0..LINES_PER_SENDER_MAX + 7).for_each(|_| refuse("192.0.2.1"));
    refuse("192.0.2.2");
    log_admin(&log, "root");
    let first = LINES_PER_SENDER_MAX as usize;
    assert_eq!(column(&path, "event")[first..], ["refused", "admin", "suppressed"]);
    assert_eq!(column(&path, "lines").last(), Some(&7.into()));
}

#[test]
fn a_full_disk_blocks_no_call_and_the_loss_is_reported_afterwards() {
    let (_dir, path) = file();
    // Only Linux has a device that is always full.
    if !Path::new("/dev/full").exists() {
        return;
    }
    std::os::unix::fs::symlink("/dev/full", &path).expect("a link");
    let log = AuditLog::open(&path, 1, false).expect("opened");
    let line = format!("{{\"event\":\"admin\",\"padding\":\"{}\"}}\n", "x".repeat(WAITING_BYTES_MAX / 3));
    (0..5).for_each(|_| log.append(line.as_bytes()));
    assert!(!log.flush_within(2 * WRITE_INTERVAL));
    assert_eq!(log.counts(), AuditCounts { written: 0, suppressed: 0, lost: 3 });

    fs::remove_file(&path).expect("removed");
    assert!(log.flush_within(SOON));
    assert_eq!(column(&path, "event")[..3], ["admin", "admin", "lost"]);
}
