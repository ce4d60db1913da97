//! The part of a command's context that calls the cluster. The console has one too, and so shares the commands' code.

use bytes::Bytes;
use quorate_client::{Client, api::KvApi, backend::Handle};
use quorate_types::{CallOptions, Consistency, Error, Header, KeyRange, Range, Revision};

/// A client, with the options of its calls.
#[derive(Clone)]
pub struct Source {
    pub(crate) client: Client,
    pub(crate) options: CallOptions,
}

impl From<Client> for Source {
    fn from(client: Client) -> Source {
        // A replay of the history gives up on a member that is stuck only if the options have a timeout.
        let timeout = Some(client.backend().timeout(None));
        Source { client, options: CallOptions { timeout, ..CallOptions::default() } }
    }
}

impl Source {
    /// Makes the cheapest linearizable read at a revision, where 0 means the latest. It counts the first possible key of
    /// `keys`, and so needs no other permission.
    pub(crate) async fn touch(&self, keys: &KeyRange, revision: Revision) -> Result<Header, Error> {
        let key = if keys.start.is_empty() { Bytes::from_static(b"\0") } else { keys.start.clone() };
        let range = Range { revision, count_only: true, ..Range::new(KeyRange::key(key)) };
        Ok(self.client.range_with(range, Consistency::default(), self.options.clone()).await?.header)
    }
}
