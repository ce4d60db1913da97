//! Describes the evidence of an answer in one line, for `--evidence`.

use std::time::Duration;

use quorate_types::{Evidence, Header, WriteEvidence};

use super::output::duration;

/// Describes how a read was served: level, mechanism, member, and bounds.
pub fn describe_read(evidence: &Evidence) -> String {
    let Evidence { level_asked, level_served, mechanism, served_by, role, .. } = evidence;
    let served = match level_asked == level_served {
        true => level_asked.to_string(),
        false => format!("{level_asked}, served as {level_served},"),
    };
    let mut parts =
        vec![format!("{served} via {} by member {served_by} ({})", mechanism.name(), role.name())];
    parts.extend(evidence.is_from_own_lease().then(|| "from its own lease".to_owned()));
    parts.push(match evidence.leader_id {
        Some(leader) => format!("leader {leader}"),
        None => "no leader known".to_owned(),
    });
    if let Some(index) = evidence.read_index {
        parts.push(format!("read index {index}"));
    }
    parts.push(match evidence.staleness_bound {
        Some(bound) => format!("staleness <= {} ms", bound.as_millis()),
        None => "no staleness bound".to_owned(),
    });
    if let Some(age) = evidence.leader_contact_age {
        parts.push(format!("leader contact {} ms ago", age.as_millis()));
    }
    parts.extend(waited(evidence));
    parts.join(", ")
}

/// Describes what the read waited for, and for how long. `None` if it did not wait.
fn waited(evidence: &Evidence) -> Option<String> {
    let waited = evidence.waited;
    let named = [("quorum", waited.quorum), ("apply", waited.apply)];
    let spent = named.iter().filter(|(_, time)| *time > Duration::ZERO);
    let spent: Vec<_> = spent.map(|(name, time)| format!("{name} {}", duration(*time))).collect();
    (!spent.is_empty()).then(|| format!("waited {}", spent.join(" ")))
}

/// Describes where a write was committed.
pub(super) fn describe_write(header: &Header, write: &WriteEvidence) -> String {
    let stored = if write.deduplicated { ", answered from an earlier attempt" } else { "" };
    let WriteEvidence { log_index, log_term, .. } = write;
    let Header { member_id, .. } = header;
    format!("committed at log index {log_index} in term {log_term}, answered by member {member_id}{stored}")
}

/// Describes where a transaction that only reads was evaluated. It has no log entry of its own.
pub(super) fn describe_read_only(header: &Header, at: &WriteEvidence) -> String {
    let WriteEvidence { log_index, log_term, .. } = at;
    format!("read at log index {log_index} in term {log_term}, answered by member {}", header.member_id)
}

#[cfg(test)]
mod tests;
