//! The watches on one stream: where each response goes, and which watches are live.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
};

use super::mailbox::Mailbox;
use crate::pb::v1;

/// How a watch learns of its progress while its keys do not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reports {
    /// The member reports to this watch alone, at the interval that the caller has chosen.
    Own,
    /// The watch shares the reports of its stream, and its caller waits for them.
    Shared,
    /// The watch shares the reports of its stream. They only move its cursor, so they need not wake its task.
    SharedQuietly,
}

struct Entry {
    mailbox: Arc<Mailbox>,
    reports: Reports,
    /// Whether the member has started the watch.
    is_confirmed: bool,
}

#[derive(Default)]
pub struct Table {
    entries: BTreeMap<u64, Entry>,
    last_id: u64,
}

impl Table {
    /// Adds a watch, and returns its id.
    pub fn add(&mut self, mailbox: Arc<Mailbox>, reports: Reports) -> u64 {
        self.last_id += 1;
        self.entries.insert(self.last_id, Entry { mailbox, reports, is_confirmed: false });
        self.last_id
    }

    /// Removes a watch, and returns whether it was there.
    pub fn remove(&mut self, id: u64) -> bool {
        self.entries.remove(&id).is_some()
    }

    /// Removes all watches, and returns their mailboxes.
    pub fn take_all(&mut self) -> Vec<Arc<Mailbox>> {
        mem::take(&mut self.entries).into_values().map(|entry| entry.mailbox).collect()
    }

    pub fn any_id(&self) -> Option<u64> {
        self.entries.keys().next().copied()
    }

    pub fn is_confirmed(&self, id: u64) -> bool {
        self.entries.get(&id).is_some_and(|entry| entry.is_confirmed)
    }

    pub fn shares_reports(&self, id: u64) -> bool {
        self.entries.get(&id).is_some_and(|entry| entry.reports != Reports::Own)
    }

    /// Passes a response to the watches that it is for. Returns false if the member must be told to cancel its watch,
    /// because the mailbox is full or gone.
    pub fn deliver(&mut self, response: v1::WatchResponse) -> bool {
        let id = response.watch_id;
        if id == 0 && response.progress {
            self.share_progress(response);
            return true;
        }

        let is_cancelled = response.canceled;
        let Some(entry) = self.entries.get_mut(&id) else { return is_cancelled };
        entry.is_confirmed |= response.created;

        let is_accepted = entry.mailbox.push(response);
        if is_cancelled || !is_accepted {
            self.entries.remove(&id);
        }
        is_cancelled || is_accepted
    }

    fn share_progress(&self, report: v1::WatchResponse) {
        let Some(header) = report.header else { return };
        let busy = BTreeSet::from_iter(report.busy_watch_ids);

        // The member may not have seen the request of a watch that it has not confirmed.
        for (id, entry) in &self.entries {
            if entry.is_confirmed && entry.reports != Reports::Own && !busy.contains(id) {
                entry.mailbox.push_shared_progress(&header, entry.reports == Reports::Shared);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn shared_report(revision: u64, busy_watch_ids: Vec<u64>) -> v1::WatchResponse {
        let header = Some(v1::Header { revision, ..v1::Header::default() });
        v1::WatchResponse { header, progress: true, busy_watch_ids, ..v1::WatchResponse::default() }
    }

    /// Empties a mailbox, and returns the revisions of its progress reports.
    fn reported(mailbox: &Mailbox) -> Vec<u64> {
        let responses = std::iter::from_fn(|| mailbox.pop().now_or_never()?.ok());
        responses.filter(|it| it.progress).map(|it| it.header.unwrap().revision).collect()
    }

    #[test]
    fn a_shared_report_reaches_only_the_confirmed_idle_watches_that_share() {
        let mut table = Table::default();
        let mut add = |reports, is_confirmed: bool| {
            let mailbox = Arc::new(Mailbox::default());
            let watch_id = table.add(mailbox.clone(), reports);
            if is_confirmed {
                table.deliver(v1::WatchResponse { watch_id, created: true, ..v1::WatchResponse::default() });
            }
            (watch_id, mailbox)
        };
        let (_, idle) = add(Reports::SharedQuietly, true);
        let (busy_id, busy) = add(Reports::Shared, true);
        let (_, unconfirmed) = add(Reports::Shared, false);
        let (_, own) = add(Reports::Own, true);

        table.deliver(shared_report(7, Vec::new()));
        table.deliver(shared_report(9, vec![busy_id]));

        assert_eq!(reported(&idle), [9], "unread reports do not pile up");
        assert_eq!(reported(&busy), [7]);
        assert!(reported(&unconfirmed).is_empty());
        assert!(reported(&own).is_empty());
    }
}
