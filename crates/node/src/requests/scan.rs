//! Scans: reads of a range of any size, page by page, at one revision.

use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, future::BoxFuture, stream};
use quorate_client::ScanAnswer;
use quorate_store::state::{self, Hold, Need, Page, PageQuery};
use quorate_types::{CallOptions, Consistency, Error, Header, KeyValue, Range, Scan};
use tokio::time::Instant;

use crate::{
    Node,
    admission::{Permit, ReadQueue},
    call::Call,
};

/// The approximate size of a page, in bytes of keys and values. Small requests wait while the runtime encodes
/// a page.
const PAGE_BYTES: usize = 256 << 10;

impl Node {
    /// Reads a range of any size at one revision: the requested one, or the newest.
    pub fn scan(
        &self,
        scan: Scan,
        consistency: Consistency,
        options: CallOptions,
    ) -> BoxFuture<'_, Result<ScanAnswer, Error>> {
        Box::pin(async move {
            let node = &self.inner;
            let mut call = self.enter(options).await?;
            let page_timeout = call.left();
            state::validate_range(&Range::new(scan.keys.clone()), &node.base.config.limits)?;
            self.authorize(Need::Read(&scan.keys), call.deadline).await?;
            let (permit, proof) = self.admit_and_prove(consistency, &mut call).await?;
            let (hold, view) = node.state.hold(scan.revision).map_err(|error| node.base.unreadable(error))?;
            let revision = if scan.revision == 0 { view.revision } else { scan.revision };
            let evidence = node.reads.evidence(proof, &view, scan.revision != 0, &call);
            let header = Header { revision, ..node.header(call.request_id.clone(), &view) };
            let scan = Scan { revision, ..scan };
            let call = Call { deadline: Instant::now() + page_timeout, ..call };
            let cursor = Cursor { node: self.clone(), call, page_timeout, scan, hold, after: None };
            // The first page is read here, so that this call fails if the revision cannot be read.
            let (first, cursor) = cursor.page(permit).await?;
            let rest = stream::try_unfold(cursor, |cursor| async move {
                match cursor {
                    Some(cursor) => cursor.next_page().await.map(Some),
                    None => Ok(None),
                }
            });
            Ok(ScanAnswer {
                header,
                evidence,
                chunks: Box::pin(stream::once(async { Ok(first) }).chain(rest)),
            })
        })
    }
}

/// The position of a running scan. It holds no permit between pages, because the client may read them slowly.
struct Cursor {
    node: Node,
    call: Call,
    page_timeout: Duration,
    scan: Scan,
    hold: Hold,
    /// The last key of the previous page.
    after: Option<Bytes>,
}

/// A page, and the cursor for the page after it, if there is one.
type PageRead = (Vec<KeyValue>, Option<Cursor>);

impl Cursor {
    async fn next_page(mut self) -> Result<PageRead, Error> {
        self.call.deadline = Instant::now() + self.page_timeout;
        let permit = self.node.inner.admission.next_read(&self.call).await?;
        self.page(permit).await
    }

    /// Reads the next page. `permit` is held until the read finishes, even if the client has disconnected.
    async fn page(self, permit: Permit) -> Result<PageRead, Error> {
        let Cursor { node, call, page_timeout, scan, hold, after } = self;
        let state = node.inner.state.clone();
        let read = move || {
            let query = PageQuery {
                keys: &scan.keys,
                revision: scan.revision,
                after,
                bytes_max: PAGE_BYTES,
                keys_only: scan.keys_only,
            };
            (state.scan_page(&query), scan)
        };
        let reading = node.inner.admission.start_read(ReadQueue::Large, permit, call.deadline, read).await?;
        let (page, scan) = call.within("the next page of the scan", reading).await??;
        node.check(Need::Read(&scan.keys))?;
        let Page { kvs, next, .. } = page.map_err(|error| node.inner.base.unreadable(error))?;
        let rest = next.map(|after| Cursor { node, call, page_timeout, scan, hold, after: Some(after) });
        Ok((kvs, rest))
    }
}
