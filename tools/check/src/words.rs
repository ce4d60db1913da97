//! Small pieces of English for verdicts.

use quorate_types::NodeId;

/// Returns "1 write" or "2 writes".
pub fn counted(count: u64, noun: &str) -> String {
    if count == 1 { format!("1 {noun}") } else { format!("{count} {noun}s") }
}

/// Returns "a", "a and b" or "a, b and c".
pub fn listed(items: &[String]) -> String {
    match items {
        [others @ .., last] if !others.is_empty() => format!("{} and {last}", others.join(", ")),
        _ => items.concat(),
    }
}

/// Returns "member 1" or "members 1 and 2".
pub fn members(ids: &[NodeId]) -> String {
    let noun = if ids.len() == 1 { "member" } else { "members" };
    format!("{noun} {}", listed(&Vec::from_iter(ids.iter().map(NodeId::to_string))))
}
