//! Tracks a watch's position in the store's history, to determine which events the caller has yet to receive.

use quorate_common::pb::convert::{self, RequestKind, answer};
use quorate_types::{Error, Revision, Watch, WatchEvent, WatchUpdate, mutant::Mutant};

use crate::pb::v1;

/// The position of a watch. It is preserved across failovers.
#[derive(Debug)]
pub(super) struct Cursor {
    /// Whether the caller has received `Created`.
    pub created: bool,
    /// The next revision to deliver. 0 until the first member has reported its current revision.
    pub next: Revision,
    /// The events received so far for revision `next`, if it is split across several responses.
    partial: Vec<WatchEvent>,
    wants_progress: bool,
    /// The newest revision that the client had seen when it asked for the watch.
    seen: Revision,
}

impl Cursor {
    pub fn new(watch: &Watch) -> Cursor {
        Cursor {
            created: false,
            next: watch.start_revision,
            partial: Vec::new(),
            wants_progress: watch.progress_interval.is_some(),
            seen: 0,
        }
    }

    /// Makes a watch without a start revision skip the changes up to `seen`, which a lagging member would report.
    pub fn after(self, seen: Revision) -> Cursor {
        Cursor { seen, ..self }
    }

    /// The revision from which to start the watch on the next member.
    pub fn start_revision(&mut self) -> Revision {
        if self.created && Mutant::WatchRepeatsEvents.is_on() {
            self.next = self.next.saturating_sub(1).max(1);
        }
        if self.created && Mutant::WatchGap.is_on() { 0 } else { self.next }
    }

    /// Discards an incomplete revision. The next member sends it again.
    pub fn discard_partial(&mut self) {
        self.partial.clear();
    }

    /// Converts a response into an update. Returns `None` if there is nothing new for the caller.
    ///
    /// # Errors
    /// Returns the reason if the member cancelled the watch, or `Protocol` if the response is
    /// malformed.
    pub fn advance(&mut self, response: v1::WatchResponse) -> Result<Option<WatchUpdate>, Error> {
        if response.canceled {
            return Err(match response.cancel {
                Some(reason) => convert::error::from_detail(reason, &response.cancel_message),
                None => Error::Protocol("the watch was cancelled without a reason".into()),
            });
        }
        let malformed = |error: Error| RequestKind::Read.unreadable(error.to_string());
        let mut header = answer::header(response.header).map_err(malformed)?;
        if response.created && self.next == 0 {
            header.revision = header.revision.max(self.seen);
        }
        let revision = header.revision;
        if response.created {
            // A new watch starts after the revision reported by the member that first serves it. A resumed
            // watch keeps its position.
            self.next = self.next.max(revision + u64::from(self.next == 0));
            let is_first = !std::mem::replace(&mut self.created, true);
            return Ok(is_first.then_some(WatchUpdate::Created(header)));
        }
        if response.progress {
            // Progress may repeat the last delivered revision: it still shows that the watch is alive.
            let is_current = revision + 1 >= self.next;
            self.next = self.next.max(revision + 1);
            return Ok((is_current && self.wants_progress).then_some(WatchUpdate::Progress(header)));
        }
        if revision < self.next {
            return Ok(None);
        }
        for event in response.events {
            self.partial.push(event.try_into().map_err(malformed)?);
        }
        if response.fragment {
            return Ok(None);
        }
        self.next = revision + 1;
        Ok(Some(WatchUpdate::Events { header, events: std::mem::take(&mut self.partial) }))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_types::KeyRange;

    use super::*;

    fn response(revision: Revision) -> v1::WatchResponse {
        let header = v1::Header { revision, ..v1::Header::default() };
        v1::WatchResponse { header: Some(header), ..v1::WatchResponse::default() }
    }

    fn created(revision: Revision) -> v1::WatchResponse {
        v1::WatchResponse { created: true, ..response(revision) }
    }

    fn progress(revision: Revision) -> v1::WatchResponse {
        v1::WatchResponse { progress: true, ..response(revision) }
    }

    fn events(revision: Revision, key: &str, fragment: bool) -> v1::WatchResponse {
        let kv =
            v1::KeyValue { key: key.to_owned().into(), mod_revision: revision, ..v1::KeyValue::default() };
        let events = vec![v1::Event { kv: Some(kv), ..v1::Event::default() }];
        v1::WatchResponse { events, fragment, ..response(revision) }
    }

    fn cursor(start_revision: Revision, interval: Option<Duration>) -> Cursor {
        Cursor::new(&Watch { start_revision, progress_interval: interval, ..Watch::new(KeyRange::all()) })
    }

    /// Advances the cursor and describes the update. "-" means none.
    fn advance(cursor: &mut Cursor, response: v1::WatchResponse) -> String {
        match cursor.advance(response) {
            Ok(None) => "-".to_owned(),
            Ok(Some(WatchUpdate::Created(header))) => format!("created {}", header.revision),
            Ok(Some(WatchUpdate::Progress(header))) => format!("progress {}", header.revision),
            Ok(Some(WatchUpdate::Events { header, events })) => {
                let keys: Vec<_> =
                    events.iter().map(|event| event.kv.key.escape_ascii().to_string()).collect();
                format!("{}: {}", header.revision, keys.join(" "))
            }
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn a_watch_from_the_current_revision_resumes_on_a_lagging_member_without_duplicates() {
        let mut cursor = cursor(0, None);
        assert_eq!(advance(&mut cursor, created(7)), "created 7");
        assert_eq!(cursor.next, 8);
        assert_eq!(advance(&mut cursor, events(9, "a", false)), "9: a");
        assert_eq!(cursor.next, 10);
        assert_eq!(advance(&mut cursor, progress(20)), "-", "not requested, but it moves the cursor");
        assert_eq!(cursor.next, 21);
        assert_eq!(advance(&mut cursor, created(15)), "-", "resumed on a lagging member");
        assert_eq!(cursor.next, 21);
        assert_eq!(advance(&mut cursor, events(20, "a", false)), "-", "a duplicate");
        assert_eq!(advance(&mut cursor, events(21, "b", false)), "21: b");
    }

    #[test]
    fn a_watch_from_a_past_revision_starts_there() {
        let mut cursor = cursor(3, Some(Duration::from_secs(1)));
        assert_eq!(advance(&mut cursor, created(2)), "created 2");
        assert_eq!(cursor.next, 3);
        assert_eq!(advance(&mut cursor, events(3, "a", false)), "3: a");
        assert_eq!(advance(&mut cursor, progress(3)), "progress 3");
        assert_eq!(advance(&mut cursor, progress(2)), "-", "progress never goes backwards");
        assert_eq!(advance(&mut cursor, progress(9)), "progress 9");
        assert_eq!(cursor.next, 10);
    }

    #[test]
    fn a_fragmented_revision_is_delivered_as_one_update() {
        let mut cursor = cursor(0, None);
        advance(&mut cursor, created(1));
        assert_eq!(advance(&mut cursor, events(2, "a", true)), "-");
        assert_eq!(cursor.next, 2, "a partial revision does not advance the cursor");
        assert_eq!(advance(&mut cursor, events(2, "b", false)), "2: a b");
    }
}
