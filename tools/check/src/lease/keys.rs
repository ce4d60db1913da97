//! Keys attached to leases, and when they were observed to exist or to be gone.
//!
//! A key is tracked only if the end of its lease is the only thing that could have deleted it.

use std::{
    collections::{BTreeMap, HashMap},
    ops::Bound,
};

use quorate_types::{Level, Revision};

use crate::history::{Action, DeliveryKind, History, Nanos, Operation, Outcome, Step};

/// An observation that a key was gone.
#[derive(Clone)]
pub(super) struct Missing<'a> {
    pub key: &'a str,
    /// Upper bound on the time at which the key was deleted.
    pub at: Nanos,
    /// Index of the read that did not find the key; `None` if a watch delivered the deletion.
    pub operation: Option<u64>,
    /// Revision of the deletion, if a watch delivered it; otherwise 0.
    pub revision: Revision,
}

impl Missing<'_> {
    /// Returns whether a watch delivered the deletion.
    pub fn is_event(&self) -> bool {
        self.operation.is_none()
    }

    pub fn source(&self) -> String {
        match self.operation {
            Some(index) => format!("operation {index} did not find it"),
            None => format!("a watch delivered its deletion, at revision {}", self.revision),
        }
    }
}

/// Observations of one lease's keys.
#[derive(Clone, Default)]
pub(super) struct Observations<'a> {
    pub missing: Vec<Missing<'a>>,
    /// Linearizable reads that found one of the lease's keys.
    pub found: Vec<&'a Operation>,
    /// The number of times that a key was missing, but no revision shows whether it had been attached by then.
    pub unordered: usize,
}

/// The lease that a key is attached to.
#[derive(Default)]
struct Attachment<'a> {
    /// The first acknowledged operation that attached the key.
    attached: Option<&'a Operation>,
    lease: Option<u64>,
    /// Whether another operation or another lease may have changed the key.
    is_shared: bool,
}

/// The keys of all leases.
pub(super) struct Keys<'a> {
    attachments: BTreeMap<&'a str, Attachment<'a>>,
    by_lease: HashMap<u64, Observations<'a>>,
}

impl<'a> Keys<'a> {
    /// Collects the observations of all keys.
    pub fn new(history: &'a History) -> Keys<'a> {
        let mut keys = Keys { attachments: BTreeMap::new(), by_lease: HashMap::new() };

        // All writes come first, because even a later one can make a key unfit to track.
        for operation in &history.operations {
            keys.add_write(operation);
        }
        keys.attachments.retain(|_, key| key.attached.is_some() && !key.is_shared);

        for operation in &history.operations {
            keys.add_read(operation);
        }

        for delivery in &history.deliveries {
            let DeliveryKind::Events(events) = &delivery.kind else { continue };
            for event in events.iter().filter(|event| event.value.is_none()) {
                keys.add_deletion(Missing {
                    key: &event.key,
                    at: delivery.at,
                    operation: None,
                    revision: event.revision,
                });
            }
        }
        keys
    }

    /// Returns the observations of a lease's keys.
    pub fn observations(&self, lease: u64) -> Observations<'a> {
        self.by_lease.get(&lease).cloned().unwrap_or_default()
    }

    fn add_write(&mut self, operation: &'a Operation) {
        if matches!(operation.outcome, Outcome::Fail(_)) {
            return;
        }

        match &operation.action {
            Action::Attach { lease, key, .. } => {
                let attachment = self.attachments.entry(key).or_default();
                attachment.is_shared |= *attachment.lease.get_or_insert(*lease) != *lease;
                if operation.is_ok() {
                    attachment.attached.get_or_insert(operation);
                }
            }
            Action::Write { key, .. }
            | Action::Delete { key, .. }
            | Action::Cas { key, .. }
            | Action::Guarded { key, .. } => self.attachments.entry(key).or_default().is_shared = true,
            Action::Txn { steps, .. } => {
                for step in steps {
                    if let Step::Write(key, _) | Step::Append(key, _) = step {
                        self.attachments.entry(key).or_default().is_shared = true;
                    }
                }
            }
            _ => {}
        }
    }

    fn add_read(&mut self, operation: &'a Operation) {
        if !operation.is_ok() {
            return;
        }

        match &operation.action {
            Action::Read { key, found: Some(found) } => self.add_result(operation, key, found.is_some()),
            Action::Range { prefix, found: Some(pairs) } => {
                let from = (Bound::Included(&**prefix), Bound::Unbounded);
                let within = self.attachments.range::<str, _>(from).map(|(key, _)| *key);
                let within: Vec<&str> = within.take_while(|key| key.starts_with(&**prefix)).collect();

                // A range read also shows which keys are gone, so every tracked key with its prefix counts.
                for key in within {
                    let is_found = pairs.binary_search_by(|(other, _)| (**other).cmp(key)).is_ok();
                    self.add_result(operation, key, is_found);
                }
            }
            _ => {}
        }
    }

    fn add_result(&mut self, operation: &'a Operation, key: &'a str, is_found: bool) {
        let Some(attachment) = self.attachments.get(key) else { return };
        let (Some(attached), Some(lease)) = (attachment.attached, attachment.lease) else { return };

        // A read at a weak level may be stale, so it does not prove that the key still existed.
        let is_strict = operation.level.is_none_or(Level::is_linearizable);
        if is_found && is_strict {
            self.by_lease.entry(lease).or_default().found.push(operation);
        }

        // A missing key proves a deletion only if the read would otherwise have seen the attachment.
        let read = operation.revision();
        let written = attached.revision();
        let is_after_attachment = if read > 0 && written > 0 {
            read >= written
        } else {
            is_strict && operation.call > attached.ret
        };
        if !is_found && is_after_attachment {
            let missing = Missing { key, at: operation.ret, operation: Some(operation.index), revision: 0 };
            self.by_lease.entry(lease).or_default().missing.push(missing);
        } else if !is_found && (read == 0 || written == 0) && operation.ret > attached.call {
            self.by_lease.entry(lease).or_default().unordered += 1;
        }
    }

    fn add_deletion(&mut self, missing: Missing<'a>) {
        let Some(attachment) = self.attachments.get(missing.key) else { return };
        let attached = attachment.attached.map_or(0, Operation::revision);
        let Some(lease) = attachment.lease else { return };

        let observations = self.by_lease.entry(lease).or_default();
        if attached == 0 {
            observations.unordered += 1;
        } else if missing.revision > attached {
            observations.missing.push(missing);
        }
    }
}
