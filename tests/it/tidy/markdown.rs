//! Checks documents: each has one title, and the files, headings, paths and items that it refers to exist.

use std::{fs, path::Path};

use crate::support::repository::root;

/// Text in backticks is a path in the repository if it begins with one of these.
const FOLDERS: [&str; 9] =
    ["src/", "crates/", "clients/", "tools/", "tests/", "scripts/", "proto/", "deploy/", "docs/"];

/// Returns the problems in the document `text` at `path`.
pub fn check(path: &Path, text: &str) -> Vec<String> {
    let titles = prose(text).filter(|(_, line)| line.starts_with("# ")).count();
    let title = (titles != 1).then(|| (1, format!("{titles} titles (`# …`), expected one")));
    let references = prose(text).flat_map(|(number, line)| {
        let links = link_targets(line).filter_map(|target| check_link(path, text, target));
        let items = linked_items(line).filter_map(|(item, file)| check_item(path, item, file));
        links.chain(items).chain(paths(line).filter_map(check_path)).map(move |problem| (number, problem))
    });
    let name = path.strip_prefix(root()).unwrap_or(path).display();
    title
        .into_iter()
        .chain(references)
        .map(|(number, problem)| format!("{name}:{number}: {problem}"))
        .collect()
}

/// The lines outside of code blocks, with their numbers.
fn prose(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut fenced = false;
    (1..).zip(text.lines()).filter(move |(_, line)| {
        fenced ^= line.trim_start().starts_with("```");
        !fenced
    })
}

/// The targets of `[text](target)` in a line, except those on other sites.
fn link_targets(line: &str) -> impl Iterator<Item = &str> {
    let targets = line.split("](").skip(1).filter_map(|rest| rest.split([')', ' ']).next());
    targets.filter(|target| !target.contains("://") && !target.starts_with("mailto:"))
}

/// Checks a link in the document `text` at `path`.
fn check_link(path: &Path, text: &str, target: &str) -> Option<String> {
    let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
    let linked = path.parent()?.join(file);
    if !linked.exists() {
        return Some(format!("the link target `{target}` does not exist"));
    }
    let has_anchor = match file {
        _ if anchor.is_empty() => true,
        "" => has_heading(text, anchor),
        _ => fs::read_to_string(linked).is_ok_and(|text| has_heading(&text, anchor)),
    };
    (!has_anchor).then(|| format!("no heading has the anchor of `{target}`"))
}

/// The links of the form ``[`Type::item`](file.rs)`` in a line, as the item's name and the file.
fn linked_items(line: &str) -> impl Iterator<Item = (&str, &str)> {
    let links = line.split("[`").skip(1).filter_map(|rest| rest.split_once(')')?.0.split_once("`]("));
    let is_item = |text: &str| text.chars().all(|c| c.is_alphanumeric() || "_:".contains(c));
    links.filter(move |(text, file)| is_item(text) && file.ends_with(".rs"))
}

/// Checks that a source file still has each name in the path of an item.
fn check_item(path: &Path, item: &str, file: &str) -> Option<String> {
    let source = fs::read_to_string(path.parent()?.join(file)).ok()?;
    let has_word = |name| source.split(|c: char| !c.is_alphanumeric() && c != '_').any(|word| word == name);
    (!item.split("::").all(has_word)).then(|| format!("`{item}` is not in `{file}`"))
}

fn has_heading(text: &str, anchor: &str) -> bool {
    let mut headings = prose(text).filter_map(|(_, line)| line.strip_prefix('#'));
    headings.any(|heading| anchor_of(heading.trim_start_matches('#').trim()) == anchor)
}

/// Returns the anchor that GitHub gives to a heading.
fn anchor_of(heading: &str) -> String {
    let kept = |c: char| c.is_alphanumeric() || " -_".contains(c);
    heading.to_lowercase().replace(|c| !kept(c), "").replace(' ', "-")
}

/// The paths that follow a backtick, without arguments, line numbers or anchors.
fn paths(line: &str) -> impl Iterator<Item = &str> {
    let words = line.split('`').skip(1).filter_map(|code| code.split([' ', ':', '#']).next());
    words.filter(|word| FOLDERS.iter().any(|folder| word.starts_with(folder)))
}

/// Checks a path up to its first placeholder, such as `*`, `…` or `NAME`.
fn check_path(path: &str) -> Option<String> {
    let is_placeholder =
        |part: &&str| part.contains(['*', '…', '{', '<']) || part.chars().all(|c| c.is_ascii_uppercase());
    let known =
        path.split('/').take_while(|part| !is_placeholder(part)).fold(root(), |at, part| at.join(part));
    (!known.exists()).then(|| format!("the path `{path}` does not exist in the repository"))
}

#[test]
fn broken_references_are_found() {
    let text = "# Title\n## The `Node`, again\n\
                [a](#the-node-again) [b](api.md#errors) `src/lib.rs:3` `crates/*/src` `scripts/demo.sh --help`\n\
                [c](#node) [d](api.md#mistakes) [e](none.md) `src/none.rs` `tests/none/NAME`\n\
                [`Node::serve`](../src/lib.rs) [`Node::vanish`](../src/lib.rs)\n\
                ```\n# Comment `src/none.rs`\n```\n";
    assert_eq!(
        check(&root().join("docs/page.md"), text),
        [
            "docs/page.md:4: no heading has the anchor of `#node`",
            "docs/page.md:4: no heading has the anchor of `api.md#mistakes`",
            "docs/page.md:4: the link target `none.md` does not exist",
            "docs/page.md:4: the path `src/none.rs` does not exist in the repository",
            "docs/page.md:4: the path `tests/none/NAME` does not exist in the repository",
            "docs/page.md:5: `Node::vanish` is not in `../src/lib.rs`",
        ]
    );
}
