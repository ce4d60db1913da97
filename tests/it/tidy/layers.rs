//! Keeps the modules of `crates/node` and `crates/client` in layers, so that each can be read without those above it.

/// The modules of a crate, from the bottom up. Each may use only those that come before it.
///
/// A row has a folder, and some modules in it. `mod` stands for the items of the folder's `mod.rs`, and `lib` for those
/// of the crate's root, such as `Node` and `Client`. A folder without a row counts as one module.
pub struct Layers(&'static [(&'static str, &'static str)]);

pub const NODE: Layers = Layers(&[
    // What the parts share.
    ("", "thread_safe lifecycle listeners start_error call base ticker admission login applied deadlines"),
    ("embedded/", "contention"),
    ("", "peer_port data_dir handles"),
    // The parts.
    ("", "leader identity write capacity read leases lock_calls members health divergence"),
    // The whole member.
    ("", "lib requests auth backup fitness status measures simulation peers"),
    // The embedding program.
    ("embedded/", "leader_probe mod retry session get backend members"),
    ("", "shutdown start"),
]);

pub const CLIENT: Layers = Layers(&[
    // What every store has. The first three come from `quorate-common`.
    ("", "env pb tls zone credentials holders turns abandoned streams backend api"),
    // What is built on any store.
    ("recipes/", "options loss backoff leaving queue own_key detached entry"),
    ("recipes/queue_watcher/", "poll wait mod"),
    ("recipes/", "waiter lock election keeper kept_lease registration holding tenure guard"),
    ("recipes/acquire/", "decision interruptions arrival mod"),
    ("recipes/", "candidate methods"),
    ("recipes/once/", "time period job record key retry attempt mod"),
    ("recipes/", "mod"),
    ("mirror/", "snapshot contact follower mod"),
    // The parts of a remote client.
    ("connection/", "token services pipeline mod dial"),
    ("call/", "retry failure pace outage hedge_budget breaker"),
    ("call/routing/", "state endpoint mod"),
    ("call/", "plan attempts uploads"),
    // The whole client.
    ("", "lib variables"),
    ("call/", "proxy erased srv login connect"),
    ("call/silence/", "decision mod"),
    ("call/reach/", "decision mod"),
    ("call/", "hedge nearest cut_off session mod"),
    ("rpc/", "write kv renewals lease auth cluster import scan backup history mod"),
    ("watch/", "cursor mailbox search table stream open resume mod"),
    (
        "requests/",
        "answer steps read cut_reads write ttl_put ttl update watch ready mirror register lease lock leader",
    ),
    ("requests/typed/", "json read watch mirror mod"),
    ("requests/", "methods list mod"),
    ("", "remote any_store"),
]);

/// The names that lead from the crate's root to a module or an item.
type Path = Vec<String>;

impl Layers {
    /// Returns the problems in the source `text` of `file`, which is relative to the crate's `src`.
    pub fn check(&self, file: &str, text: &str) -> Vec<String> {
        if file == "lib.rs" || file.contains("tests") {
            return Vec::new();
        }

        let modules = self.modules();
        let module = module_of(file.trim_end_matches(".rs"));
        let own = height(&modules, &module);

        // If one module of a folder is listed, all must be.
        let listed = &modules[own];
        let is_split = modules.iter().any(|other| other.starts_with(listed) && other != listed);
        if is_split && *listed != module {
            return vec![format!("{file}: give it a place in tests/it/tidy/layers.rs")];
        }

        let above = used_paths(&module, text).into_iter().filter(|path| height(&modules, path) > own);
        above.map(|path| format!("{file} uses `{}`, which is above it", path.join("::"))).collect()
    }

    fn modules(&self) -> Vec<Path> {
        let mut modules = Vec::new();
        for (folder, names) in self.0 {
            modules.extend(names.split(' ').map(|name| module_of(&format!("{folder}{name}"))));
        }
        modules
    }
}

/// Returns the module of a file whose name has no extension.
fn module_of(file: &str) -> Path {
    file.split('/').filter(|name| !matches!(*name, "mod" | "lib")).map(str::to_owned).collect()
}

/// Returns the position of the innermost module that contains `path`.
fn height(modules: &[Path], path: &[String]) -> usize {
    let containing = (0..modules.len()).filter(|index| path.starts_with(&modules[*index]));
    containing.max_by_key(|index| modules[*index].len()).expect("the crate's root is listed")
}

/// Returns each path in the code of `module` that begins with `crate`, `super` or `self`.
fn used_paths(module: &[String], text: &str) -> Vec<Path> {
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let lines: Vec<_> = code.lines().map(|line| line.split("//").next().unwrap_or_default()).collect();
    let code = lines.join(" ");

    let mut paths = Vec::new();
    let mut rest = code.as_str();
    while let Some(start) = ["crate::", "super::", "self::"].iter().filter_map(|word| rest.find(word)).min() {
        // An exported macro runs in other crates, and so can use only public paths.
        if rest[..start].ends_with('$') {
            rest = &rest[start + 1..];
        } else {
            rest = expand(module.to_vec(), &rest[start..], &mut paths);
        }
    }
    paths
}

/// Reads a path or a tree such as `a::{b, c::d}` from the start of `text`, and adds each of its leaves to `paths`. They
/// are relative to `base`. Returns the rest of the text.
fn expand<'a>(mut base: Path, text: &'a str, paths: &mut Vec<Path>) -> &'a str {
    if let Some(mut rest) = text.strip_prefix('{') {
        loop {
            rest = rest.trim_start_matches([' ', ',']);
            if let Some(after) = rest.strip_prefix('}') {
                return after;
            }

            // Skip what follows a leaf, as in `a as b`.
            rest = expand(base.clone(), rest, paths);
            rest = &rest[rest.find([',', '}']).expect("the brace is closed")..];
        }
    }

    let rest = text.trim_start_matches(|c: char| c.is_alphanumeric() || c == '_');
    match &text[..text.len() - rest.len()] {
        "crate" => base.clear(),
        "super" => drop(base.pop()),
        "self" | "" => {}
        name => base.push(name.to_owned()),
    }

    if let Some(rest) = rest.strip_prefix("::") {
        return expand(base, rest, paths);
    }
    paths.push(base);
    rest
}

#[test]
fn an_upward_import_is_found_however_it_is_written() {
    let finds = |path, text| NODE.check(path, text).len();
    assert_eq!(finds("write/mod.rs", "use crate::{base::{Base, read}, leader::Leader};"), 0);
    assert_eq!(finds("write/mod.rs", "use crate::{\n    base::{A, B},\n    read::Reads,\n    Node,\n};"), 2);
    assert_eq!(finds("write/mod.rs", "use super::read::Reads;"), 1);
    assert_eq!(finds("write/checks.rs", "use super::Writes;\nuse super::super::read::Reads;"), 1);
    assert_eq!(finds("call.rs", "impl crate::Node {}\n/// [`crate::Node`]"), 1);
    assert_eq!(finds("requests/backend.rs", "use crate::{Node, read::Reads};"), 0);
    assert_eq!(finds("new.rs", ""), 1);
}

#[test]
fn an_upward_import_is_found_inside_a_folder() {
    let finds = |path, text| CLIENT.check(path, text).len();
    assert_eq!(finds("recipes/keeper.rs", "use super::{leaving::leave as go, loss::Loss};"), 0);
    assert_eq!(finds("recipes/keeper.rs", "use super::{Loss, guard::{self}, queue::*};"), 2);
    assert_eq!(finds("call/routing/state.rs", "use crate::{Client, call::{pace::Work, silence::A}};"), 2);
    assert_eq!(finds("connection/mod.rs", "use self::{dial::Dial, token::Token};"), 1);
    assert_eq!(finds("requests/methods.rs", "$crate::requests::GetRequest::new()"), 0);
    assert_eq!(finds("recipes/new.rs", ""), 1);
}
