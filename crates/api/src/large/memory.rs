//! Makes answers wait for the memory budget of the client port.

use quorate_node::Fetched;
use quorate_store::state::Listing;
use quorate_transport::CallMemory;
use quorate_types::{Error, KeyValue, OpResult, TxnResult};
use tokio::time::Instant;

use super::PAGE_BYTES;
use crate::context::RpcContext;

/// The largest answer that is sent even if the memory budget is exhausted, because an error in its place
/// would take about as much memory.
const SMALL_ANSWER_BYTES_MAX: usize = 512;

/// The memory for sending an answer page by page: a page can have twice its nominal size, and is encoded.
const PAGED_BYTES: usize = 4 * PAGE_BYTES;

/// The memory that an answer needs.
#[derive(Clone, Copy, Debug)]
pub enum MemoryNeed {
    /// The transport charges this much once the answer is encoded.
    Whole(usize),
    /// The answer is sent page by page, and holds this much until its call ends.
    Paged(usize),
}

impl MemoryNeed {
    pub fn of_pairs(pairs: &[KeyValue]) -> MemoryNeed {
        MemoryNeed::Whole(bytes(pairs))
    }

    pub fn of(fetched: &Fetched) -> MemoryNeed {
        match fetched {
            Fetched::Whole(result) => MemoryNeed::Whole(txn_bytes(result)),
            Fetched::Unread(results, _) => {
                MemoryNeed::Paged(PAGED_BYTES + results.listings().map(Listing::bytes).sum::<usize>())
            }
        }
    }

    fn bytes(self) -> usize {
        let (MemoryNeed::Whole(bytes) | MemoryNeed::Paged(bytes)) = self;
        bytes
    }

    /// Returns the bytes that must fit in the budget. They are never more than an idle member has.
    fn bytes_to_fit(self, memory: &CallMemory) -> usize {
        self.bytes().min(memory.answer_bytes_max())
    }

    /// Returns whether the answer can be sent without waiting.
    fn is_admitted(self, memory: &CallMemory) -> bool {
        self.bytes() <= SMALL_ANSWER_BYTES_MAX || memory.admit_answer(self.bytes_to_fit(memory))
    }

    async fn wait(self, memory: &CallMemory, until: Instant) -> Result<(), Error> {
        memory.wait_for_answer(self.bytes_to_fit(memory), until).await
    }

    fn take(self, memory: &CallMemory) {
        if let MemoryNeed::Paged(bytes) = self {
            memory.hold_for_pages(bytes);
        }
    }
}

/// Runs a read. If its answer does not fit into the budget, drops it, waits for the memory, and reads again.
///
/// # Errors
/// `Overloaded` if there is no room before `until`.
pub async fn read_within_budget<T, F: Future<Output = Result<T, Error>>>(
    call: &RpcContext,
    until: Instant,
    read: impl Fn() -> F,
    need: impl Fn(&T) -> MemoryNeed,
) -> Result<T, Error> {
    let (memory, mut reserved) = (call.memory(), None::<Reserved>);
    loop {
        let answer = read().await?;
        let needed = need(&answer);
        let is_reserved = reserved.take().is_some_and(|reserved| needed.bytes() <= reserved.bytes);
        if is_reserved || needed.is_admitted(memory) {
            needed.take(memory);
            return Ok(answer);
        }
        drop(answer);
        needed.wait(memory, until).await?;
        reserved = Some(Reserved::new(memory, needed.bytes()));
    }
}

/// Finds the memory for the answer to a write, which cannot be repeated.
///
/// # Errors
/// `UnknownOutcome` if there is none.
pub async fn admit_written(call: &RpcContext, until: Instant, need: MemoryNeed) -> Result<(), Error> {
    match need {
        // These pairs are in memory, so waiting would only hide them from the budget.
        MemoryNeed::Whole(bytes) => return check_written(call, bytes),
        MemoryNeed::Paged(bytes) => {
            need.wait(call.memory(), until).await.map_err(|error| dropped(bytes, &error))?
        }
    }
    need.take(call.memory());
    Ok(())
}

/// Checks that the response to a write is small or fits in the memory budget. If it does not, the client gets
/// an unknown-outcome error.
pub fn check_written(call: &RpcContext, bytes: usize) -> Result<(), Error> {
    if bytes <= SMALL_ANSWER_BYTES_MAX {
        return Ok(());
    }
    call.memory().check(bytes).map_err(|error| dropped(bytes, &error))
}

fn dropped(bytes: usize, error: &Error) -> Error {
    Error::UnknownOutcome(format!("the {bytes}-byte response was dropped: {error}"))
}

/// Memory that is set aside while a read is repeated.
struct Reserved<'a> {
    memory: &'a CallMemory,
    bytes: usize,
}

impl Reserved<'_> {
    fn new(memory: &CallMemory, bytes: usize) -> Reserved<'_> {
        memory.hold(bytes);
        Reserved { memory, bytes }
    }
}

impl Drop for Reserved<'_> {
    fn drop(&mut self) {
        self.memory.release(self.bytes);
    }
}

/// Returns the total size of the keys and values.
pub fn bytes(pairs: &[KeyValue]) -> usize {
    pairs.iter().map(|kv| kv.key.len() + kv.value.len()).sum()
}

pub fn txn_bytes(result: &TxnResult) -> usize {
    let of = |result: &OpResult| match result {
        OpResult::Put(previous) => bytes(previous.as_slice()),
        OpResult::Delete(delete) => bytes(&delete.prev_kvs),
        OpResult::Range(range) => bytes(&range.kvs),
        OpResult::Txn(nested) => txn_bytes(nested),
    };
    result.results.iter().map(of).sum()
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, time::Duration};

    use tokio::time::sleep;

    use super::*;
    use crate::context::tests::limited_call;

    #[test]
    fn a_small_answer_is_sent_even_when_memory_is_exhausted() {
        let call = limited_call(0);
        assert_eq!(check_written(&call, 0), Ok(()));
        assert!(matches!(check_written(&call, SMALL_ANSWER_BYTES_MAX + 1), Err(Error::UnknownOutcome(_))));
    }

    #[tokio::test(start_paused = true)]
    async fn a_read_waits_for_memory_until_its_deadline() {
        let (call, reads) = (limited_call(16 << 20), Cell::new(0));
        let read = || async { Ok(reads.replace(reads.get() + 1)) };
        let within_budget = || {
            read_within_budget(&call, Instant::now() + Duration::from_secs(9), read, |_| {
                MemoryNeed::Whole(3 << 20)
            })
        };
        call.memory().hold(7 << 20);
        assert!(matches!(within_budget().await, Err(Error::Overloaded { .. })));
        let free = async {
            sleep(Duration::from_secs(8)).await;
            call.memory().release(7 << 20);
        };
        assert_eq!(tokio::join!(within_budget(), free).0, Ok(2), "the answer that did not fit is read again");
    }
}
