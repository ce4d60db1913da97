//! The bounded queue of responses for one watch. All watches of a client share one stream.

use std::collections::VecDeque;

use parking_lot::Mutex;
use prost::Message;
use quorate_types::Error;
use tokio::sync::Notify;

use crate::pb::v1;

/// The maximum number of queued responses.
const RESPONSES_MAX: usize = 256;

/// The maximum size of all queued responses, in bytes.
const BYTES_MAX: usize = 1 << 20;

/// The reason a watch stopped receiving responses from its member.
#[derive(Clone, Debug)]
pub enum Interruption {
    /// The caller is reading too slowly, and the mailbox is full.
    MailboxFull,
    /// The stream to the member has ended.
    StreamEnded(Error),
    /// The member cancelled the watch.
    Cancelled(Error),
}

#[derive(Default)]
struct Queue {
    responses: VecDeque<(v1::WatchResponse, usize)>,
    bytes: usize,
    /// Whether the last response was a fragment, with more of its revision to follow.
    is_partial: bool,
    interruption: Option<Interruption>,
}

/// The response queue for one watch. When it fills up, the watch is cancelled on the member, then resumed
/// once the caller has drained the queue. A slow caller therefore does not block other watches.
#[derive(Default)]
pub struct Mailbox {
    queue: Mutex<Queue>,
    changed: Notify,
}

impl Mailbox {
    /// Queues a response. Returns false if the mailbox is full. The caller must then stop queueing.
    pub fn push(&self, response: v1::WatchResponse) -> bool {
        let bytes = response.encoded_len();
        let mut queue = self.queue.lock();
        let is_full = queue.responses.len() >= RESPONSES_MAX || queue.bytes + bytes > BYTES_MAX;
        // Accept the remaining fragments of a revision, and any response if the queue holds at most a shared report.
        // Otherwise the watch could never get past a revision that exceeds the limits.
        let accepted = !is_full || queue.is_partial || queue.bytes == 0;
        if accepted {
            queue.is_partial = response.fragment;
            queue.bytes += bytes;
            queue.responses.push_back((response, bytes));
        } else {
            queue.interruption = Some(Interruption::MailboxFull);
        }
        self.changed.notify_one();
        accepted
    }

    /// Queues a progress report that several watches share. It replaces an unread report at the end of the queue, so it
    /// always fits. Unless `wakes` is set, the reader finds it with the next response or interruption.
    pub fn push_shared_progress(&self, header: &v1::Header, wakes: bool) {
        let mut queue = self.queue.lock();
        match queue.responses.back_mut() {
            Some((last, _)) if last.progress => last.header = Some(header.clone()),
            _ => {
                let header = Some(header.clone());
                let report = v1::WatchResponse { header, progress: true, ..v1::WatchResponse::default() };
                queue.responses.push_back((report, 0));
            }
        }

        if wakes {
            self.changed.notify_one();
        }
    }

    /// Closes the queue. Responses that are already queued can still be read.
    pub fn close(&self, interruption: Interruption) {
        self.queue.lock().interruption.get_or_insert(interruption);
        self.changed.notify_one();
    }

    /// Waits for the next response. Once the queue is closed and drained, returns the cause of the
    /// interruption.
    pub async fn pop(&self) -> Result<v1::WatchResponse, Interruption> {
        loop {
            {
                let mut queue = self.queue.lock();
                if let Some((response, bytes)) = queue.responses.pop_front() {
                    queue.bytes -= bytes;
                    return Ok(response);
                }
                if let Some(interruption) = &queue.interruption {
                    return Err(interruption.clone());
                }
            }
            self.changed.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_full_mailbox_still_accepts_the_rest_of_a_revision() {
        let mailbox = Mailbox::default();
        let large = |fragment| {
            let kv = v1::KeyValue { value: vec![0; 800 << 10].into(), ..v1::KeyValue::default() };
            let events = vec![v1::Event { kv: Some(kv), ..v1::Event::default() }];
            v1::WatchResponse { events, fragment, ..v1::WatchResponse::default() }
        };
        assert!(mailbox.push(large(true)));
        assert!(mailbox.push(large(true)));
        assert!(mailbox.push(large(false)));
        assert!(!mailbox.push(large(false)), "the next revision does not fit");
        mailbox.close(Interruption::StreamEnded(Error::ShuttingDown));
        for _ in 0..3 {
            mailbox.pop().await.expect("a queued response");
        }
        assert!(matches!(mailbox.pop().await, Err(Interruption::MailboxFull)));
    }
}
