//! Describes operations and messages in words.

use std::fmt::Write;

use crate::history::{Action, DeliveryKind, Event, Expected, Found, Nanos, Operation, Step, Text};

pub fn verb(action: &Action) -> &'static str {
    match action {
        Action::Read { .. } => "read",
        Action::Write { .. } => "write",
        Action::Delete { .. } => "delete",
        Action::Cas { .. } => "cas",
        Action::Range { .. } => "range",
        Action::Txn { .. } if addition(action).is_some() => "update",
        Action::Txn { .. } => "txn",
        Action::Acquire { .. } => "acquire",
        Action::Renew { .. } => "renew",
        Action::Release { .. } => "release",
        Action::Guarded { .. } => "guarded write",
        Action::Grant { .. } => "grant",
        Action::KeepAlive { .. } => "keep alive",
        Action::Revoke { .. } => "revoke",
        Action::Attach { .. } => "attach",
    }
}

/// Returns what a transaction adds to a list, a string or a counter, if it does nothing else.
fn addition(action: &Action) -> Option<&Text> {
    let Action::Txn { when, steps, applied: None | Some(true) } = action else { return None };
    let ([], [Step::Append(_, added)]) = (&when[..], &steps[..]) else { return None };
    Some(added)
}

/// Returns the key, lock or lease that the request concerns.
pub fn subject(action: &Action) -> String {
    match action {
        Action::Read { key, .. }
        | Action::Write { key, .. }
        | Action::Delete { key, .. }
        | Action::Cas { key, .. }
        | Action::Attach { key, .. }
        | Action::Guarded { key, .. } => key.to_string(),
        Action::Range { prefix, .. } => format!("{prefix}*"),
        Action::Txn { steps, .. } => keys(steps),
        Action::Acquire { lock, .. } | Action::Renew { lock, .. } | Action::Release { lock, .. } => {
            lock.to_string()
        }
        Action::Grant { .. } => String::new(),
        Action::KeepAlive { lease, .. } | Action::Revoke { lease } => format!("lease {lease}"),
    }
}

fn keys(steps: &[Step]) -> String {
    let mut keys: Vec<&str> = steps.iter().map(|step| &**key_of(step)).collect();
    keys.sort_unstable();
    keys.dedup();
    keys.join(" ")
}

fn key_of(step: &Step) -> &Text {
    match step {
        Step::Read(key, _) | Step::Write(key, _) | Step::List(key, _) | Step::Append(key, _) => key,
    }
}

/// Describes the rest of the request, and its result.
pub fn detail(operation: &Operation) -> String {
    match &operation.action {
        Action::Read { found, .. } => found.as_ref().map_or_else(String::new, |found| answer(&maybe(found))),
        Action::Write { value, .. } => format!("= {value}"),
        Action::Delete { existed, .. } => either(*existed, "existed", "did not exist"),
        Action::Cas { old, new, swapped, .. } => {
            let old = old.as_deref().unwrap_or("nothing");
            format!("{old} ⇒ {new}{}", either(*swapped, " → swapped", " → not swapped"))
        }
        Action::Range { found, .. } => found.as_deref().map_or_else(String::new, range),
        Action::Txn { .. } => {
            addition(&operation.action).map_or_else(|| txn(&operation.action), |added| format!("+= {added}"))
        }
        Action::Acquire { token, sure_until, .. } => {
            let token = token.map_or_else(String::new, |token| format!("→ token {token}"));
            token + &until(*sure_until)
        }
        Action::Renew { token, sure_until, .. } => format!("token {token}{}", until(*sure_until)),
        Action::Release { token, .. } => format!("token {token}"),
        Action::Guarded { lock, token, value, done, .. } => {
            let done = either(*done, " → applied", " → refused: the lock was lost");
            format!("= {value}, if {lock} is held with token {token}{done}")
        }
        Action::Grant { ttl, lease } => {
            let lease = lease.map_or_else(String::new, |lease| format!(" → lease {lease}"));
            format!("for {}{lease}", seconds(*ttl))
        }
        Action::KeepAlive { ttl, .. } => match ttl {
            None => String::new(),
            Some(0) => "→ the lease has ended".to_owned(),
            Some(ttl) => format!("→ for {}", seconds(*ttl)),
        },
        Action::Revoke { .. } => String::new(),
        Action::Attach { lease, value, .. } => format!("= {value}, with lease {lease}"),
    }
}

fn either(answer: Option<bool>, yes: &str, no: &str) -> String {
    answer.map_or("", |answer| if answer { yes } else { no }).to_owned()
}

fn answer(text: &str) -> String {
    format!("→ {text}")
}

fn until(sure: Option<Nanos>) -> String {
    sure.map_or_else(String::new, |sure| format!(", held until {}", seconds(sure)))
}

/// Formats nanoseconds as seconds, to the millisecond.
fn seconds(nanos: Nanos) -> String {
    format!("{}.{:03} s", nanos / 1_000_000_000, nanos / 1_000_000 % 1_000)
}

fn maybe(found: &Option<Found>) -> String {
    found.as_ref().map_or_else(|| "nothing".to_owned(), in_full)
}

fn in_full(found: &Found) -> String {
    match found.mod_revision {
        0 => found.value.to_string(),
        revision => format!("{} @{revision}", found.value),
    }
}

fn range(found: &[(Text, Found)]) -> String {
    let each: Vec<String> = found.iter().map(|(key, found)| format!("{key}={}", in_full(found))).collect();
    answer(&if each.is_empty() { "nothing".to_owned() } else { each.join(", ") })
}

fn txn(action: &Action) -> String {
    let Action::Txn { when, steps, applied } = action else { return String::new() };
    let mut text = String::new();
    for (at, condition) in when.iter().enumerate() {
        let expected = match &condition.expected {
            Expected::Value(value) => value.as_deref().unwrap_or("nothing").to_owned(),
            Expected::ModRevision(revision) => format!("@{revision}"),
        };
        let _ = write!(text, "{} {} = {expected}", if at == 0 { "if" } else { " and" }, condition.key);
    }

    if !when.is_empty() {
        text.push_str(": ");
    }

    let steps: Vec<String> = steps.iter().map(step).collect();
    text + &steps.join("; ") + &either(*applied, "", " → not applied: a condition did not hold")
}

/// Describes each step of a transaction. Returns `None` for other actions, and if [`detail`] is clearer.
pub fn steps(action: &Action) -> Option<Vec<String>> {
    let Action::Txn { when, steps, applied: None | Some(true) } = action else { return None };
    (when.is_empty() && addition(action).is_none()).then(|| steps.iter().map(short_step).collect())
}

/// Describes a step. Of a long list, it shows only the end, which tells what the read has seen.
fn short_step(one: &Step) -> String {
    /// The number of elements to show.
    const END: usize = 8;

    match one {
        Step::List(key, Some(list)) if list.len() > END => {
            format!("read list {key} → [… {}]", list[list.len() - END..].join(" "))
        }
        _ => step(one),
    }
}

fn step(step: &Step) -> String {
    match step {
        Step::Read(key, None) | Step::List(key, None) => format!("read {key}"),
        Step::Read(key, Some(found)) => format!("read {key} → {}", maybe(found)),
        Step::List(key, Some(list)) => format!("read list {key} → [{}]", list.join(" ")),
        Step::Write(key, value) => format!("{key} := {value}"),
        Step::Append(key, element) => format!("append {element} to list {key}"),
    }
}

pub fn delivery(kind: &DeliveryKind) -> String {
    match kind {
        DeliveryKind::Opened { from } => format!("opened from revision {from}"),
        DeliveryKind::Events(events) => events.iter().map(event).collect::<Vec<_>>().join(", "),
        DeliveryKind::Progress { revision } => format!("progress up to revision {revision}"),
        DeliveryKind::Cancelled { why, compacted: None } => format!("cancelled: {why}"),
        DeliveryKind::Cancelled { why, compacted: Some(revision) } => {
            format!("cancelled: {why}; the oldest available revision is {revision}")
        }
    }
}

fn event(event: &Event) -> String {
    match &event.value {
        Some(value) => format!("{}={value} @{}", event.key, event.revision),
        None => format!("{} deleted @{}", event.key, event.revision),
    }
}

/// Truncates a string to the given number of characters.
pub fn clip(text: String, characters: usize) -> String {
    match text.char_indices().nth(characters) {
        None => text,
        Some((at, _)) => format!("{}… ({} characters)", &text[..at], text.chars().count()),
    }
}
