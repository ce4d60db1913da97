//! Keeps the modules of `crates/node` in layers, so that each can be read without those above it.

/// The modules from the bottom up. Each may use only those that come before it.
const SHARED: [&str; 13] = [
    "lifecycle",
    "listeners",
    "start_error",
    "call",
    "base",
    "ticker",
    "admission",
    "login",
    "applied",
    "deadlines",
    "data_dir",
    "peer_port",
    "handles",
];
const PARTS: [&str; 10] = [
    "leader",
    "identity",
    "write",
    "room",
    "read",
    "leases",
    "lock_calls",
    "members",
    "health",
    "divergence",
];
/// Only these may use the items of the crate's root, such as `Node`.
const WHOLE: [&str; 10] = [
    "requests",
    "auth",
    "backup",
    "fitness",
    "status",
    "measures",
    "simulation",
    "peers",
    "shutdown",
    "start",
];

/// Returns the problems in the source `text` at `path`, which is relative to `crates/node/src`.
pub fn check(path: &str, text: &str) -> Vec<String> {
    let module = path.split(['/', '.']).next().unwrap_or_default();
    if module == "lib" || path.contains("tests") {
        return Vec::new();
    }
    let height = |name: &str| SHARED.iter().chain(&PARTS).chain(&WHOLE).position(|known| *known == name);
    let Some(own) = height(module) else {
        return vec![format!("{path}: give `{module}` a place in tests/it/tidy/layers.rs")];
    };
    let is_above = |name: &String| height(name).map_or(!WHOLE.contains(&module), |other| other > own);
    let names = names_from_root(path, text).into_iter();
    names.filter(is_above).map(|name| format!("{path} uses `{name}`, which is above it")).collect()
}

/// Returns the first name of each path that begins at the crate's root.
fn names_from_root(path: &str, text: &str) -> Vec<String> {
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let code: String = code.lines().map(|line| line.split("//").next().unwrap_or_default()).collect();
    let depth = path.trim_end_matches("/mod.rs").split('/').count();
    let code = code.replace(&"super::".repeat(depth), "crate::");
    code.split("crate::").skip(1).flat_map(first_names).collect()
}

/// Returns `a` for `a::b`, and `a` and `c` for `{a::b, c::{d, e}}`.
fn first_names(path: &str) -> Vec<String> {
    let name_at = |text: &str| text.trim().chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
    let mut names: Vec<String> = vec![name_at(path)];
    let mut depth = 0;
    for (at, c) in path.char_indices() {
        depth += i32::from(c == '{') - i32::from(c == '}');
        match (depth, c) {
            (0, _) => break,
            (1, '{' | ',') => names.push(name_at(&path[at + 1..])),
            _ => {}
        }
    }
    names.retain(|name| !name.is_empty());
    names
}

#[test]
fn an_upward_import_is_found_however_it_is_written() {
    let finds = |path, text| check(path, text).len();
    assert_eq!(finds("write/mod.rs", "use crate::{base::{Base, read}, leader::Leader};"), 0);
    assert_eq!(finds("write/mod.rs", "use crate::{\n    base::{A, B},\n    read::Reads,\n    Node,\n};"), 2);
    assert_eq!(finds("write/mod.rs", "use super::read::Reads;"), 1);
    assert_eq!(finds("write/checks.rs", "use super::Writes;\nuse super::super::read::Reads;"), 1);
    assert_eq!(finds("call.rs", "impl crate::Node {}\n/// [`crate::Node`]"), 1);
    assert_eq!(finds("requests/kv.rs", "use crate::{Node, read::Reads};"), 0);
    assert_eq!(finds("new.rs", ""), 1);
}
