//! Batches a watch's ready events into one response, as etcd does. This greatly reduces the number
//! of messages while the watch catches up.

use futures::{FutureExt, Stream, StreamExt, stream};
use quorate_node::WatchOutputs;
use quorate_types::{Error, Revision, WatchEvent};
use quorate_watch::{Output, wire_bytes};

/// The target size of a response; further events go into the next one. A single output of the watch is never
/// split here, so a response can be larger. etcd splits the responses of a `fragment` watch at the same size.
const BATCH_BYTES_MAX: usize = 2 << 20;

/// After this many bytes, a watch yields to the others on its stream at the next revision boundary.
const TURN_BYTES_MAX: usize = 8 << 20;

/// What a watch sends next.
#[derive(Debug, PartialEq)]
pub enum Item {
    Events {
        events: Vec<WatchEvent>,
        /// The revision for the header.
        revision: Revision,
        /// All events up to this revision have been sent.
        complete_until: Revision,
        /// Whether the response was split and continues in the next item.
        fragment: bool,
        /// Whether the stream must take the next item from the same watch. Clients cannot reassemble
        /// fragments that are interleaved with other responses. Keeping the turn also bounds memory, because
        /// only one watch at a time holds events left over from its previous item.
        keeps_turn: bool,
    },
    /// All events up to this revision have been sent.
    Progress(Revision),
}

/// Batches the outputs of a watch into items. `may_split` allows a response to be split into several items
/// even between revisions.
pub fn batches(
    outputs: WatchOutputs,
    may_split: bool,
) -> impl Stream<Item = Result<Item, Error>> + Send + 'static {
    let state = Batcher { outputs, held: None, turn_bytes: 0, may_split };
    stream::unfold(state, |mut state| async { state.next().await.map(|item| (item, state)) })
}

struct Batcher {
    outputs: WatchOutputs,
    /// An output that did not fit into the previous item.
    held: Option<Result<Output, Error>>,
    /// The number of bytes sent in this turn.
    turn_bytes: usize,
    may_split: bool,
}

impl Batcher {
    async fn next(&mut self) -> Option<Result<Item, Error>> {
        loop {
            let first = match self.held.take() {
                Some(held) => held,
                None => self.outputs.next().await?,
            };

            let item = match first {
                // The create request has already been acknowledged.
                Ok(Output::Created(_)) => continue,
                Ok(Output::Progress(revision)) => Item::Progress(revision),
                Ok(Output::Events { revision, events, more }) => self.join(events, revision, more),
                Err(error) => return Some(Err(error)),
            };
            return Some(Ok(item));
        }
    }

    /// Builds an item from `events`, plus any further events that are ready and fit in the same response.
    fn join(&mut self, mut events: Vec<WatchEvent>, mut revision: Revision, mut more: bool) -> Item {
        let mut bytes = size(&events);
        while self.turn_bytes < TURN_BYTES_MAX
            && let Some(Some(next)) = self.outputs.next().now_or_never()
        {
            match next {
                Ok(Output::Events { revision: next, events: mut new, more: has_more })
                    if bytes + size(&new) < BATCH_BYTES_MAX =>
                {
                    bytes += size(&new);
                    events.append(&mut new);
                    revision = next;
                    more = has_more;
                }
                other => {
                    self.held = Some(other);
                    break;
                }
            }
        }

        // The watch keeps its turn while it has begun a revision, or holds events that did not fit.
        let held = match &self.held {
            Some(Ok(Output::Events { revision, .. })) => Some(*revision),
            _ => None,
        };
        let keeps_turn = more || held.is_some();
        self.turn_bytes = if keeps_turn { self.turn_bytes + bytes } else { 0 };

        Item::Events {
            events,
            revision: held.unwrap_or(revision),
            complete_until: if more { revision - 1 } else { revision },
            fragment: more || (self.may_split && keeps_turn),
            keeps_turn,
        }
    }
}

fn size(events: &[WatchEvent]) -> usize {
    events.iter().map(wire_bytes).sum()
}

#[cfg(test)]
mod tests {
    use quorate_types::KeyValue;

    use super::*;

    fn events(revision: Revision, bytes: usize, more: bool) -> Result<Output, Error> {
        let kv = KeyValue {
            key: "k".into(),
            value: vec![0; bytes].into(),
            create_revision: revision,
            mod_revision: revision,
            version: 1,
            lease: 0,
        };
        Ok(Output::Events { revision, events: vec![WatchEvent { deleted: false, kv, prev_kv: None }], more })
    }

    /// Returns each item's event count, revision and fragment flag.
    async fn sent(outputs: Vec<Result<Output, Error>>, may_split: bool) -> Vec<(usize, Revision, bool)> {
        let items = batches(stream::iter(outputs).boxed(), may_split);
        let item = |item: Result<Item, Error>| match item.expect("no error") {
            Item::Events { events, revision, fragment, .. } => (events.len(), revision, fragment),
            Item::Progress(revision) => (0, revision, false),
        };
        items.map(item).collect().await
    }

    #[tokio::test]
    async fn ready_events_are_batched() {
        let outputs = vec![events(2, 1, false), events(3, 1, false), Ok(Output::Progress(5))];
        assert_eq!(sent(outputs, false).await, [(2, 3, false), (0, 5, false)]);
    }

    #[tokio::test]
    async fn a_long_backlog_is_split_into_several_responses() {
        let items = sent((2..40).map(|revision| events(revision, 1_000_000, false)).collect(), true).await;
        assert_eq!(items.iter().position(|(.., fragment)| !fragment), Some(5));
    }

    #[tokio::test]
    async fn a_large_response_is_split_into_fragments() {
        let outputs = || (2..5).map(|revision| events(revision, 1_000_000, false)).collect();
        assert_eq!(sent(outputs(), true).await, [(2, 4, true), (1, 4, false)]);
        assert_eq!(sent(outputs(), false).await, [(2, 4, false), (1, 4, false)]);
    }
}
