//! Reads the pairs of an answer that is too large to build at once.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use quorate_store::state::{Hold, Listing, Need, Plan, Results};
use quorate_types::{Error, KeyValue, Limit, Revision, TxnResult};
use tokio::{sync::OwnedSemaphorePermit, time::Instant};

use crate::{
    Node,
    admission::ReadQueue,
    call::{Call, Origin},
};

/// The size of the pages in which [`Fetched::whole`] reads.
const PAGE_BYTES: usize = 4 << 20;

/// The maximum size of the pairs that are collected in memory for a client. Only a call in a pipeline needs that.
const COLLECTED_BYTES_MAX: usize = 16 << 20;

/// The results of a request.
pub enum Fetched {
    Whole(TxnResult),
    /// The pairs have yet to be read.
    Unread(Results, Arc<PairReader>),
}

/// Reads the listings of one answer, and protects them from compaction.
pub struct PairReader {
    pub(crate) node: Node,
    pub(crate) call: Call,
    /// What the answer reads. The permission for it is checked with each page.
    pub(crate) plan: Arc<Plan>,
    pub(crate) _hold: Hold,
    /// Set if the answer is that of a write.
    pub(crate) written_at: Option<Revision>,
}

impl Fetched {
    pub fn new(results: Results, reader: PairReader) -> Fetched {
        if results.listings().next().is_none() {
            return Fetched::Whole(results.with_pairs([]));
        }
        Fetched::Unread(results, Arc::new(reader))
    }

    /// Returns the results with all their pairs.
    pub async fn whole(self) -> Result<TxnResult, Error> {
        match self {
            Fetched::Whole(result) => Ok(result),
            Fetched::Unread(results, reader) => {
                let pairs = Box::pin(reader.collect(&results)).await.map_err(|error| reader.failed(error))?;
                Ok(results.with_pairs(pairs))
            }
        }
    }
}

impl PairReader {
    /// Reads about `bytes` of a listing when it is the client's turn, and passes them to `convert` on the same
    /// blocking thread. Each page gets the longest timeout, because the whole answer can have any size.
    pub async fn page<T: Send + 'static>(
        &self,
        listing: &mut Listing,
        bytes: usize,
        convert: impl FnOnce(Vec<KeyValue>) -> T + Send + 'static,
    ) -> Result<T, Error> {
        let node = &self.node.inner;
        let call = self.call_with(node.base.config.timeout_max);
        let permit = node.admission.next_read(&call).await?;
        let mut rest = listing.clone();
        let page = node.reads.read_slowly(ReadQueue::Large, permit, &call, move |state, _| {
            let pairs = rest.next_page(state, bytes)?;
            Ok((convert(pairs), rest))
        });
        let (page, rest) = page.await?;
        self.node.check(Need::Answer(&self.plan))?;
        *listing = rest;
        Ok(page)
    }

    /// Reserves memory to keep a page until it is sent, if there is any to spare.
    pub fn keep(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.node.inner.admission.keep_page(bytes)
    }

    /// Converts an error that has kept the answer from being read. The caller of a write must not conclude that
    /// nothing has changed.
    pub fn failed(&self, error: Error) -> Error {
        let Some(revision) = self.written_at else { return error };
        Error::UnknownOutcome(format!(
            "the write was applied at revision {revision}, but its answer is lost: {error}"
        ))
    }

    pub(crate) fn call_with(&self, timeout: Duration) -> Call {
        Call { deadline: Instant::now() + timeout, ..self.call.clone() }
    }

    fn collect<'a>(&'a self, results: &'a Results) -> BoxFuture<'a, Result<Vec<Vec<KeyValue>>, Error>> {
        Box::pin(async move {
            let bytes_max =
                if self.call.origin == Origin::Program { usize::MAX } else { COLLECTED_BYTES_MAX };
            let (mut all, mut bytes) = (Vec::new(), 0);
            for mut listing in results.listings().cloned() {
                let mut pairs = Vec::new();
                while listing.left() > 0 {
                    let page = self.page(&mut listing, PAGE_BYTES, |page| page);
                    let page = self.call.within("the pairs to be read", page).await??;
                    bytes += size_of_val(&page[..])
                        + page.iter().map(|kv| kv.key.len() + kv.value.len()).sum::<usize>();
                    if bytes > bytes_max {
                        return Err(Error::too_large(Limit::PipelinedAnswerBytes, bytes_max, bytes));
                    }
                    pairs.extend(page);
                }
                all.push(pairs);
            }
            Ok(all)
        })
    }
}
