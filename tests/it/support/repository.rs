//! Helpers for tests that read the files of the repository.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// The repository's root.
pub fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

/// All files with extension `ext` under `dir`, sorted and excluding build output and hidden directories.
pub fn files(dir: &Path, ext: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut dirs = vec![dir.to_owned()];
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(&dir).expect("a directory in the repository").flatten() {
            let path = entry.path();
            let hidden = entry.file_name().to_string_lossy().starts_with('.');
            let is_generated = entry.file_name() == "target" || entry.file_name() == "node_modules";
            if path.is_dir() && !hidden && !is_generated {
                dirs.push(path);
            } else if path.extension().is_some_and(|e| e == ext) {
                found.push(path);
            }
        }
    }
    found.sort();
    found
}

/// The Rust files of the root crate, and of the crates that run only inside a member.
pub fn member_sources() -> Vec<PathBuf> {
    let crates = [
        "api",
        "audit",
        "backup",
        "config",
        "identity",
        "node",
        "raft",
        "store",
        "telemetry",
        "transport",
        "watch",
    ];
    let dirs = crates.iter().map(|name| format!("crates/{name}/src")).chain(["src".into()]);
    dirs.flat_map(|dir| files(&root().join(dir), "rs")).collect()
}

/// Fails with all findings, one per line.
pub fn report(findings: Vec<String>) {
    assert!(findings.is_empty(), "{} findings:\n{}", findings.len(), findings.join("\n"));
}
