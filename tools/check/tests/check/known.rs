//! Known histories, each named after its anomaly, and a valid variant of each.
//!
//! The histories are meant to be read by people, so they have as few calls as possible. Those that can be
//! expressed in Jepsen's EDN format use it; the rest are in JSON Lines.

use std::{fs, path::PathBuf};

use quorate_check::{
    self as check, Findings, Options, Verdict,
    coverage::Status,
    format::{self, Format},
};

/// Each history file, with the anomaly that the checker must find in it. Every file has a valid variant with
/// `-good` before the extension.
const KNOWN: [(&str, &str); 27] = [
    ("stale-read.jsonl", "stale-read"),
    ("stale-register.edn", "stale-read"),
    ("cas-lost.edn", "lost-update"),
    ("set-lost.edn", "lost-write"),
    ("set-duplicate.edn", "duplicate-elements"),
    ("set-causal-reverse.edn", "causal-reverse"),
    ("set-long-fork.edn", "long-fork"),
    ("dirty-read.edn", "G1a"),
    ("intermediate-read.edn", "G1b"),
    ("write-cycle.edn", "G0"),
    ("circular-information.edn", "G1c"),
    ("read-skew.edn", "G-single"),
    ("write-skew.edn", "write-skew"),
    ("long-fork.edn", "long-fork"),
    ("lost-update.edn", "lost-update"),
    ("register-intermediate-read.edn", "G1b"),
    ("register-write-skew.edn", "non-serializable"),
    ("register-read-skew.edn", "non-serializable"),
    ("register-long-fork.edn", "non-serializable"),
    ("aborted-update-seen-late.edn", "G-single-realtime"),
    ("mutex.edn", "split-brain-lock"),
    ("mutex-failed-release.edn", "split-brain-lock"),
    ("split-brain-lock.jsonl", "split-brain-lock"),
    ("stale-token-write.jsonl", "stale-token-write"),
    ("watch-gap.jsonl", "watch-gap"),
    ("watch-duplicate.jsonl", "watch-duplicate"),
    ("lease-early.jsonl", "lease-early"),
];

/// Returns the path of a history.
fn path(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/histories").join(name)
}

fn check_file(name: &str) -> Findings {
    let file = fs::read(path(name)).unwrap_or_else(|error| panic!("{name}: {error}"));
    let history = format::read(&file[..], None::<Format>).unwrap_or_else(|error| panic!("{name}: {error}"));
    check::check(&history, &Options::default())
}

#[test]
fn each_anomaly_is_detected_and_named_correctly() {
    for (name, anomaly) in KNOWN {
        let findings = check_file(name);
        let found: Vec<_> = findings.violations.iter().map(|violation| violation.anomaly).collect();
        assert!(found.contains(&anomaly), "{name}: {found:?}");
        assert_eq!(findings.verdict(), Verdict::Violated, "{name}");
        assert!(findings.violations.iter().all(|violation| !violation.why.is_empty()), "{name}");
    }
}

#[test]
fn each_anomaly_gives_a_guarantee_the_status_violated() {
    for (name, _) in KNOWN {
        let findings = check_file(name);
        let checked = findings.coverage().checked();
        let statuses = Vec::from_iter(checked.map(|(guarantee, _)| findings.status(guarantee)));
        assert!(
            statuses.contains(&Status::Violated) && !statuses.contains(&Status::Kept),
            "{name}: {statuses:?}"
        );
    }
}

#[test]
fn the_valid_variants_have_no_violations() {
    for (name, _) in KNOWN {
        let (stem, ext) = name.rsplit_once('.').expect("an extension");
        let variant = format!("{stem}-good.{ext}");
        let findings = check_file(&variant);
        assert_eq!(
            findings.verdict(),
            Verdict::Ok,
            "{variant}: {:#?} {:?}",
            findings.violations,
            findings.tiers
        );
    }
}

#[test]
fn every_history_in_the_folder_is_listed() {
    let known = |name: &str| KNOWN.iter().any(|(file, _)| *file == name.replace("-good.", "."));
    for entry in fs::read_dir(path("")).expect("the histories") {
        let name = entry.expect("a file").file_name().to_string_lossy().into_owned();
        assert!(known(&name), "{name}");
    }
}
