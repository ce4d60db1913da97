//! The keys that the console's user may read.
//!
//! A cluster refuses a range as a whole if the user may read only part of it. The console then asks for the parts.

use quorate_client::{Client, api::AuthApi};
use quorate_types::{CallOptions, Error, KeyRange, ROOT, Refusal};

pub(super) fn is_denied(error: &Error) -> bool {
    error.refusal() == Some(Refusal::PermissionDenied)
}

/// Whether the cluster may hide leases from the user, and with them their locks. It shows them all only to `root`.
pub(super) async fn hides_leases(client: &Client) -> Result<bool, Error> {
    let Some(user) = client.auth_status(CallOptions::default()).await?.user else { return Ok(false) };
    let roles = client.user(&user, CallOptions::default()).await?.roles;
    Ok(!roles.iter().any(|role| role == ROOT))
}

/// Returns the ranges that the user's roles allow to read: in order, and with keys between them.
pub(super) async fn readable(client: &Client) -> Result<Vec<KeyRange>, Error> {
    let Some(user) = client.auth_status(CallOptions::default()).await?.user else { return Ok(Vec::new()) };
    let mut ranges = Vec::new();
    for role in client.user(&user, CallOptions::default()).await?.roles {
        let permissions = client.role(&role, CallOptions::default()).await?.permissions;
        ranges.extend(permissions.into_iter().filter(|it| it.access.reads()).map(|it| it.keys));
    }
    Ok(merged(ranges))
}

/// Returns the parts of `ranges` that lie within `wanted`.
pub(super) fn within(ranges: &[KeyRange], wanted: &KeyRange) -> Vec<KeyRange> {
    let part = |range: &KeyRange| KeyRange {
        start: (&range.start).max(&wanted.start).clone(),
        end: range.end.iter().chain(&wanted.end).min().cloned(),
    };
    ranges.iter().map(part).filter(|part| !part.is_empty()).collect()
}

fn merged(mut ranges: Vec<KeyRange>) -> Vec<KeyRange> {
    ranges.sort_by(|a, b| a.start.cmp(&b.start));
    ranges.dedup_by(|next, last| {
        let touches = last.end.as_ref().is_none_or(|end| next.start <= *end);
        if touches {
            last.end = last.end.take().zip(next.end.take()).map(|(a, b)| a.max(b));
        }
        touches
    });
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(start: &'static str, end: &'static str) -> KeyRange {
        KeyRange::interval(start, (!end.is_empty()).then(|| end.into()))
    }

    #[test]
    fn ranges_that_touch_are_merged_and_then_cut_to_the_wanted_one() {
        let all = [("x", ""), ("a", "d"), ("b", "c"), ("d", "f"), ("y", "z"), ("h", "k")];
        let ranges = merged(all.map(|(start, end)| range(start, end)).to_vec());
        assert_eq!(ranges, [range("a", "f"), range("h", "k"), range("x", "")]);
        assert_eq!(within(&ranges, &KeyRange::all()), ranges);
        assert_eq!(within(&ranges, &range("e", "i")), [range("e", "f"), range("h", "i")]);
        assert_eq!(within(&ranges, &range("f", "h")), []);
    }
}
