//! Keeps a task that wakes itself from waking another thread (docs/adr/0010-cost-per-operation.md).
//!
//! If a task is woken while it runs, tokio's thread pool queues it, and wakes an idle worker to steal it. That worker wakes
//! the next one. `h2` wakes its caller for every message that it sends, and `FuturesUnordered` whenever it has polled all
//! its futures. Usually the task then has nothing to do, so polling it again costs far less.

use std::{
    future::poll_fn,
    mem,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
};

use futures::FutureExt;
use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeFlavor};

/// The maximum number of polls in a row. A task that still wakes itself then goes to the end of the runtime's queue.
const POLLS_MAX: usize = 3;

/// Runs a task. In a thread pool, it polls the task again at once if that was woken during its poll.
pub fn absorb_self_wakes<F: Future + Unpin>(mut task: F) -> impl Future<Output = F::Output> {
    let (mut relay, mut has_waited) = (None::<Arc<Relay>>, false);

    poll_fn(move |cx| {
        if let Some(relay) = &relay {
            return relay.poll(&mut task, cx);
        }

        // Most calls end in their first poll, and need no allocation.
        let polled = task.poll_unpin(cx);
        if polled.is_pending() && !mem::replace(&mut has_waited, true) && is_in_pool() {
            relay = Some(Arc::new(Relay(Mutex::new(State::Running))));
        }
        polled
    })
}

fn is_in_pool() -> bool {
    Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread)
}

/// The waker that the task sees. It passes a wake-up on to the runtime only between two polls.
struct Relay(Mutex<State>);

enum State {
    Running,
    Waiting(Waker),
    Woken,
}

impl Relay {
    fn poll<F: Future + Unpin>(self: &Arc<Self>, task: &mut F, cx: &Context<'_>) -> Poll<F::Output> {
        let waker = Waker::from(self.clone());
        for _ in 0..POLLS_MAX {
            *self.0.lock() = State::Running;
            if let Poll::Ready(output) = task.poll_unpin(&mut Context::from_waker(&waker)) {
                return Poll::Ready(output);
            }

            let mut state = self.0.lock();
            if matches!(*state, State::Running) {
                *state = State::Waiting(cx.waker().clone());
                return Poll::Pending;
            }
        }

        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let before = mem::replace(&mut *self.0.lock(), State::Woken);
        if let State::Waiting(waker) = before {
            waker.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        cell::Cell,
        sync::atomic::{AtomicUsize, Ordering::Relaxed},
    };

    use tokio::runtime::Builder;

    use super::*;

    #[derive(Default)]
    struct Wakes(AtomicUsize);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Relaxed);
        }
    }

    /// Polls a waiting task that wakes itself this many times. Returns how often that has woken the runtime, and how often
    /// a later wake-up from outside has.
    fn wakes(mut runtime: Builder, self_wakes: usize) -> (usize, usize) {
        let runtime = runtime.worker_threads(1).build().unwrap();
        let _entered = runtime.enter();

        let (left, last_waker) = (Cell::new(0), Cell::new(None));
        let mut task = absorb_self_wakes(poll_fn(|cx| {
            last_waker.set(Some(cx.waker().clone()));
            if left.replace(usize::saturating_sub(left.get(), 1)) > 0 {
                cx.waker().wake_by_ref();
            }
            Poll::<()>::Pending
        }))
        .boxed_local();

        let wakes = Arc::new(Wakes::default());
        let waker = Waker::from(wakes.clone());
        for self_wakes in [0, self_wakes] {
            left.set(self_wakes);
            assert!(task.poll_unpin(&mut Context::from_waker(&waker)).is_pending());
        }

        let during = wakes.0.swap(0, Relaxed);
        last_waker.take().unwrap().wake();
        (during, wakes.0.load(Relaxed))
    }

    #[test]
    fn only_a_wake_from_outside_reaches_the_pool() {
        assert_eq!(wakes(Builder::new_multi_thread(), POLLS_MAX - 1), (0, 1));
    }

    #[test]
    fn a_task_that_keeps_waking_itself_yields() {
        assert_eq!(wakes(Builder::new_multi_thread(), usize::MAX), (1, 0));
    }

    #[test]
    fn a_single_thread_gets_every_wake() {
        assert_eq!(wakes(Builder::new_current_thread(), 1), (1, 1));
    }
}
