//! Checks the dependencies between modules in `src/`. The compiler checks those between crates.

/// Each module, lowest layer first, and the modules that it may use.
const ALLOWED: &[(&str, &[&str])] = &[
    ("backup", &[]),
    ("telemetry", &[]),
    ("config", &["backup", "telemetry"]),
    ("audit", &["config"]),
    ("discovery", &[]),
    ("watch", &[]),
    ("transport", &[]),
    ("raft", &["transport", "config", "telemetry"]),
    ("node", &["audit", "raft", "watch", "transport", "backup", "config", "discovery", "telemetry"]),
    ("api", &["audit", "node", "watch", "transport", "config", "telemetry"]),
    ("server", &["api", "node", "transport", "config", "telemetry"]),
    ("testing", &["server", "node", "config"]),
    ("cli", &["testing", "server", "node", "backup", "config", "discovery", "telemetry"]),
];

/// The names re-exported from the crate root, each with the module that defines it.
const REEXPORTS: [(&str, &str); 2] = [("Node", "node"), ("Config", "config")];

/// Finds the dependencies of the file `path` that [`ALLOWED`] does not list. Only paths written as
/// `crate::module` are detected.
pub fn check(path: &str, text: &str) -> Vec<String> {
    let module = path.trim_start_matches("src/").split(['/', '.']).next().unwrap_or_default();
    if module == "lib" {
        return Vec::new();
    }
    let Some((_, allowed)) = ALLOWED.iter().find(|(name, _)| *name == module) else {
        return vec![format!("{path}: module `{module}` has no row in tests/it/tidy/layers.rs")];
    };
    let code: String = text.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    let mut found: Vec<String> = used(&code)
        .into_iter()
        .map(|name| REEXPORTS.iter().find(|(item, _)| *item == name).map_or(name, |(_, module)| module))
        .filter(|name| *name != module && !allowed.contains(name))
        .map(|name| format!("{path}: `{module}` may not use `{name}`"))
        .collect();
    if code.contains("openraft::") && !["raft", "node"].contains(&module) {
        found.push(format!("{path}: only `raft` and `node` may use openraft"));
    }
    found
}

/// The modules in every `crate::module` and `crate::{module, …}`.
fn used(code: &str) -> Vec<&str> {
    let mut found = Vec::new();
    for (at, path) in code.match_indices("crate::") {
        let rest = &code[at + path.len()..];
        match rest.strip_prefix('{') {
            Some(group) => found.extend(group_heads(group)),
            None => found.push(identifier(rest)),
        }
    }
    found
}

/// Returns the first identifier of each item in a `use` group. `group` starts just after the opening brace:
/// `a::b, c::{d, e}, f}` yields `a`, `c` and `f`.
fn group_heads(group: &str) -> Vec<&str> {
    let (mut heads, mut depth, mut start) = (Vec::new(), 0, 0);
    for (at, c) in group.char_indices() {
        match c {
            '{' => depth += 1,
            '}' if depth > 0 => depth -= 1,
            ',' | '}' if depth == 0 => {
                heads.push(identifier(group[start..at].trim_start()));
                start = at + 1;
            }
            _ => {}
        }
        if c == '}' && start == at + 1 {
            break;
        }
    }
    heads.retain(|head| !head.is_empty());
    heads
}

fn identifier(code: &str) -> &str {
    code.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default()
}

#[test]
fn a_forbidden_use_is_found_however_it_is_written() {
    let plain = "use crate::config::Config;\nuse crate::node::Node;\n";
    assert_eq!(
        check("src/raft/peer_clients.rs", plain),
        ["src/raft/peer_clients.rs: `raft` may not use `node`"]
    );
    let group = "use crate::{\n    config::{Config, MemberAddr},\n    api::kv,\n};\nuse crate::telemetry::stages::Stage;";
    assert_eq!(
        check("src/raft/peer_clients.rs", group),
        ["src/raft/peer_clients.rs: `raft` may not use `api`"]
    );
    let inline = "fn f() { crate::Node::start() }";
    assert_eq!(check("src/watch/hub.rs", inline), ["src/watch/hub.rs: `watch` may not use `node`"]);
    assert_eq!(check("src/new.rs", "").len(), 1, "a new module needs a row");
    assert_eq!(check("src/cli/mod.rs", "use openraft::Raft;").len(), 1);
}

#[test]
fn allowed_uses_and_comments_are_not_reported() {
    let code = "//! See [`crate::api`].\nuse crate::{Config, raft::peer_clients};\n";
    assert_eq!(check("src/node/mod.rs", code), [""; 0]);
}
