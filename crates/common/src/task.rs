//! Keeps a call running while its caller does not poll it (ARCHITECTURE.md, "Calls run in tasks").

use std::{
    future::poll_fn,
    panic::resume_unwind,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures::{FutureExt, future::BoxFuture, poll};
use parking_lot::Mutex;
use tokio::{
    runtime::Handle,
    task::{JoinHandle, coop::consume_budget, unconstrained},
};
use tracing::Instrument;

/// Runs `call` up to its first wait, and the rest in a task of its own. Calls therefore begin in the order in which they
/// are polled.
///
/// Dropping the future drops `call` at once. Aborting a task would do that only later, and a cancelled write could then
/// be applied after the caller's next one.
pub fn in_task<T: Send + 'static>(mut call: BoxFuture<'static, T>) -> BoxFuture<'static, T> {
    Box::pin(async move {
        // A loop of calls that end at once must still yield.
        consume_budget().await;
        if let Poll::Ready(output) = poll!(unconstrained(&mut call)) {
            return output;
        }

        let state = Arc::new(Mutex::new(State { call: Some(call), output: None, is_in_task: false }));
        let mut caller = Caller { task: spawn(state.clone()), state, has_waited: false };
        unconstrained(poll_fn(|cx| caller.poll_output(cx))).await
    })
}

/// What a caller and its task share.
struct State<T> {
    /// `None` once the call has ended or was dropped.
    call: Option<BoxFuture<'static, T>>,
    output: Option<T>,
    /// Whether the task has taken the call over.
    is_in_task: bool,
}

/// Hides the type of the output, so that the task is compiled only once.
trait AnyState: Send {
    fn poll_in_task(&mut self, cx: &mut Context<'_>) -> Poll<()>;
}

impl<T: Send> AnyState for State<T> {
    fn poll_in_task(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.is_in_task = true;
        self.poll_call(cx)
    }
}

impl<T> State<T> {
    fn poll_call(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let Some(call) = &mut self.call {
            self.output = Some(ready!(call.poll_unpin(cx)));
            self.call = None;
        }
        Poll::Ready(())
    }
}

fn spawn(state: Arc<Mutex<dyn AnyState>>) -> Option<JoinHandle<()>> {
    let runtime = Handle::try_current().ok()?;
    Some(runtime.spawn(poll_fn(move |cx| state.lock().poll_in_task(cx)).in_current_span()))
}

struct Caller<T> {
    state: Arc<Mutex<State<T>>>,
    task: Option<JoinHandle<()>>,
    has_waited: bool,
}

impl<T> Caller<T> {
    fn poll_output(&mut self, cx: &mut Context<'_>) -> Poll<T> {
        if let Some(Poll::Ready(ended)) = self.task.as_mut().map(|task| task.poll_unpin(cx)) {
            self.task = None;
            if let Err(Ok(panic)) = ended.map_err(|error| error.try_into_panic()) {
                resume_unwind(panic);
            }
        } else if !std::mem::replace(&mut self.has_waited, true) {
            // The call was polled a moment ago.
            return Poll::Pending;
        }

        // The task may never run: its runtime may have shut down, or the caller may block the runtime's thread.
        let mut state = self.state.lock();
        if !state.is_in_task || self.task.is_none() {
            ready!(state.poll_call(cx));
        }
        state.output.take().map_or(Poll::Pending, Poll::Ready)
    }
}

impl<T> Drop for Caller<T> {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        state.call = None;
        state.output = None;

        if let Some(task) = &self.task {
            task.abort();
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::{runtime::Builder, sync::oneshot, task::yield_now};

    use super::*;

    #[tokio::test]
    async fn a_call_is_dropped_with_its_future() {
        let (sender, receiver) = oneshot::channel::<()>();
        let mut call = in_task(receiver.boxed());
        assert!(poll!(&mut call).is_pending());
        yield_now().await;

        drop(call);
        assert!(sender.is_closed());
    }

    #[tokio::test]
    #[should_panic(expected = "in the call")]
    async fn a_panic_reaches_the_caller() {
        in_task(yield_now().map(|()| panic!("in the call")).boxed()).await
    }

    #[test]
    fn the_caller_finishes_a_call_whose_runtime_is_blocked_or_gone() {
        for is_gone in [false, true] {
            let runtime = Builder::new_current_thread().build().unwrap();
            let (sender, receiver) = oneshot::channel();
            let mut call = in_task(receiver.boxed());
            runtime.block_on(async { assert!(poll!(&mut call).is_pending()) });
            if is_gone {
                runtime.block_on(yield_now());
                drop(runtime);
            }

            sender.send(7).unwrap();
            assert_eq!(call.now_or_never(), Some(Ok(7)));
        }
    }
}
