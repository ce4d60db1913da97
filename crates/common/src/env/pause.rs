//! Lets a simulation pause a process, as SIGSTOP does.
//!
//! Each simulated process has a tokio runtime of its own, which the simulator cannot stop. So a member wraps its tasks
//! in [`pausable`]. While their runtime is paused, they are not polled, but their timers expire and their messages
//! queue up.

use std::{
    cell::RefCell,
    collections::HashMap,
    future::poll_fn,
    task::{Context, Poll, Waker},
};

use futures::future::{BoxFuture, Either};
use tokio::runtime::{Handle, Id};

use super::is_simulated;

thread_local! {
    /// The paused runtimes, each with the tasks that were woken during its pause.
    static PAUSED: RefCell<HashMap<Id, Vec<Waker>>> = RefCell::default();
}

/// Wraps a task so that a simulation can [`pause`] it. Outside of a simulation, the task runs unchanged.
pub fn pausable<Task>(task: Task) -> Either<Task, BoxFuture<'static, Task::Output>>
where
    Task: Future + Send + 'static,
{
    if is_simulated() { Either::Right(gated(Box::pin(task))) } else { Either::Left(task) }
}

/// Stops polling the [`pausable`] tasks of a simulated process.
pub fn pause(runtime: Id) {
    PAUSED.with_borrow_mut(|paused| {
        paused.entry(runtime).or_default();
    });
}

/// Ends a [`pause`]. All tasks that were woken in the meantime run at once.
pub fn resume(runtime: Id) {
    let woken = PAUSED.with_borrow_mut(|paused| paused.remove(&runtime));
    for task in woken.unwrap_or_default() {
        task.wake();
    }
}

fn gated<T: 'static>(mut task: BoxFuture<'static, T>) -> BoxFuture<'static, T> {
    Box::pin(poll_fn(
        move |context| if defer_if_paused(context) { Poll::Pending } else { task.as_mut().poll(context) },
    ))
}

/// Returns whether the current task is paused. If it is, the end of the pause wakes it.
fn defer_if_paused(context: &Context<'_>) -> bool {
    PAUSED.with_borrow_mut(|paused| {
        if paused.is_empty() {
            return false;
        }

        let Some(woken) = paused.get_mut(&Handle::current().id()) else { return false };
        woken.push(context.waker().clone());
        true
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{Instant, sleep};

    use super::*;
    use crate::env::simulate;

    #[tokio::test(start_paused = true)]
    async fn a_timer_that_expires_during_a_pause_fires_when_the_pause_ends() {
        simulate(Some(1));
        let began = Instant::now();
        let timer = sleep(Duration::from_secs(1));
        let task = tokio::spawn(pausable(async move {
            timer.await;
            began.elapsed()
        }));
        simulate(None);
        tokio::task::yield_now().await;

        pause(Handle::current().id());
        sleep(Duration::from_secs(5)).await;
        resume(Handle::current().id());

        assert_eq!(task.await.expect("no panic"), Duration::from_secs(5));
    }
}
