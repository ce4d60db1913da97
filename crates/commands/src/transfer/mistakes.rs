//! Names the files that are mistaken for an export, by their first bytes.
//!
//! No message suggests a conversion, because only the file's author knows how its values are encoded.

use quorate_types::input::text;

/// The forms that `load` reads.
pub(super) const EXPECTED: &str = "expected the output of `quorate export`, `consul kv export` or `etcdctl get -w \
                                   json`, or lines such as {\"key\":\"app/port\",\"value\":\"8080\"}";

/// The marks of binary files: the offset, the bytes there, and the description.
const MARKS: [(usize, &[u8], &str); 5] = [
    (0, b"QUORBKUP", "a backup: use `quorate restore`"),
    (0, b"QUORSNAP", "a member's snapshot: use `quorate export` on its cluster"),
    (16, b"\xed\xda\x0c\xed", "a snapshot of etcd: start an etcd from it, and use `quorate import`"),
    (0, b"meta.json\0", "a snapshot of Consul: use `consul kv export` instead"),
    (257, b"ustar", "a tar archive: unpack it first"),
];

/// Describes an archive or another binary file with a known mark.
pub(super) fn in_bytes(start: &[u8]) -> Option<String> {
    let marked =
        MARKS.iter().find(|(at, mark, _)| start.get(*at..).is_some_and(|rest| rest.starts_with(mark)));
    marked.map(|(.., what)| *what).or_else(|| text::archive(start)).map(|what| format!("it is {what}"))
}

/// Describes a decoded file, unless it begins like JSON objects or an array of them.
pub(super) fn in_text(start: &[u8]) -> Option<String> {
    let first: Vec<u8> = start.iter().copied().filter(|byte| !byte.is_ascii_whitespace()).take(2).collect();
    let what = match first[..] {
        [] | [b'{', ..] | [b'['] | [b'[', b'{' | b']'] => return None,
        _ if start.iter().any(|byte| *byte < b'\t') => "binary data, as from `etcdctl get` without `-w json`",
        _ => syntax(&String::from_utf8_lossy(start)),
    };
    Some(format!("it looks like {what}; {EXPECTED}"))
}

fn syntax(start: &str) -> &'static str {
    let is_comment = |line: &&str| line.is_empty() || line.starts_with(['#', ';']) || line.starts_with("//");
    let line = start.lines().map(str::trim).find(|line| !is_comment(line)).unwrap_or_default();
    let is_section = |rest: &str| rest.trim_start_matches('[').starts_with(char::is_alphabetic);
    match line.chars().find(|c| matches!(c, '=' | ':' | ',' | ';' | '\t')) {
        _ if line.starts_with("\"ClusterID\"") => "etcdctl's `-w fields`",
        _ if line.starts_with("```") => "Markdown, so remove the lines of backticks",
        _ if line.starts_with('<') => "XML or HTML",
        _ if line.strip_prefix('[').is_some_and(is_section) => "TOML or INI",
        _ if line.starts_with('{') || line == "[" || line.starts_with("[{") => "JSON after a comment",
        _ if line.starts_with('[') => "a JSON array of other things than keys with values",
        _ if line.starts_with("---") || line.starts_with("- ") => "YAML",
        Some('=') => "a .env, properties or TOML file",
        Some(':') if line.ends_with(':') || line.contains(": ") => "YAML",
        Some(',' | ';' | '\t') => "CSV, or another table",
        _ => "plain text, as from `etcdctl get` without `-w json`",
    }
}
