//! A future that Python polls, from a blocked thread or from an event loop.

use std::{
    io::{self, Read, Write},
    mem,
    os::{fd::AsRawFd, unix::net::UnixStream},
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
    thread::{self, Thread},
    time::{Duration, Instant},
};

use futures::{FutureExt, TryFutureExt, future::BoxFuture};
use parking_lot::Mutex;
use pyo3::prelude::*;

use crate::{
    answers::Answer, arguments::Seconds, error::CallError, exit::with_thread_locals, fork::ProcessLocal,
};

/// How often a blocked thread lets Python run its signal handlers.
const SIGNAL_INTERVAL: Duration = Duration::from_millis(50);

/// Creates the Python object for an answer.
type Conversion = Box<dyn FnOnce(Python<'_>) -> PyResult<Py<PyAny>> + Send>;
type Pending = BoxFuture<'static, Result<Conversion, CallError>>;

/// The result of a poll, or `None` while there is no answer. The tuple tells an answer of Python's `None` from no
/// answer.
type Polled = Option<(Py<PyAny>,)>;

/// An answer that Python can wait for.
#[pyclass(frozen, generic)]
pub struct Call(ProcessLocal<Mutex<Option<Pending>>>);

impl Call {
    /// Wraps `future` for Python, which polls it outside of any runtime, with the GIL. It may therefore only wait for a
    /// task or a channel.
    pub fn new(future: impl Future<Output = Result<impl Answer, CallError>> + Send + 'static) -> Call {
        let pending = future.map_ok(|answer| -> Conversion { Box::new(|py| answer.into_python(py)) });
        Call(ProcessLocal::new(Mutex::new(Some(pending.boxed()))))
    }

    fn poll_with(&self, py: Python<'_>, waker: &Waker) -> PyResult<Polled> {
        let slot = self.0.get()?;
        let pending = slot.lock().take();
        let mut pending = pending.ok_or(CallError::Closed)?;
        match with_thread_locals(|| pending.poll_unpin(&mut Context::from_waker(waker))) {
            Poll::Ready(conversion) => Ok(Some((conversion?(py)?,))),
            Poll::Pending => {
                *slot.lock() = Some(pending);
                Ok(None)
            }
        }
    }
}

#[pymethods]
impl Call {
    /// Blocks without the GIL until the answer arrives, the time is up, or a signal handler raises.
    fn wait(&self, py: Python<'_>, timeout: Option<Seconds>) -> PyResult<Polled> {
        let (began, waker) = (Instant::now(), Arc::new(Unpark(thread::current())).into());
        let timeout = timeout.map_or(Duration::MAX, Duration::from);
        loop {
            let (polled, left) = (self.poll_with(py, &waker)?, timeout.saturating_sub(began.elapsed()));
            if polled.is_some() || left.is_zero() {
                return Ok(polled);
            }
            py.detach(|| thread::park_timeout(left.min(SIGNAL_INTERVAL)));
            py.check_signals()?;
        }
    }

    /// Returns the answer, or arranges for `wakeups` to report `id` when it is time to poll again.
    fn poll(&self, py: Python<'_>, wakeups: &Wakeups, id: u64) -> PyResult<Polled> {
        self.poll_with(py, &Arc::new(Wakeup { queue: wakeups.0.get()?.clone(), id }).into())
    }

    /// Drops the future now. A traceback may keep the call itself alive for long.
    fn cancel(&self) {
        if let Ok(slot) = self.0.get() {
            slot.lock().take();
        }
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Tells an event loop which calls to poll, through a descriptor that becomes readable.
#[pyclass(frozen)]
pub struct Wakeups(ProcessLocal<Arc<Queue>>);

/// The socket carries one byte each time that `ids` stops being empty. The calls in flight bound `ids`.
struct Queue {
    ids: Mutex<Vec<u64>>,
    reader: UnixStream,
    writer: UnixStream,
}

#[pymethods]
impl Wakeups {
    #[new]
    fn new() -> io::Result<Wakeups> {
        let (reader, writer) = UnixStream::pair()?;
        reader.set_nonblocking(true)?;
        writer.set_nonblocking(true)?;
        Ok(Wakeups(ProcessLocal::new(Arc::new(Queue { ids: Mutex::default(), reader, writer }))))
    }

    fn fileno(&self) -> PyResult<i32> {
        Ok(self.0.get()?.reader.as_raw_fd())
    }

    fn take(&self) -> PyResult<Vec<u64>> {
        let queue = self.0.get()?;
        // In the other order, this could consume the byte of an id that stays in the queue.
        let _ = (&queue.reader).read(&mut [0; 16]);
        Ok(mem::take(&mut queue.ids.lock()))
    }
}

struct Wakeup {
    queue: Arc<Queue>,
    id: u64,
}

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        let mut ids = self.queue.ids.lock();
        ids.push(self.id);
        if ids.len() == 1 {
            drop(ids);
            let _ = (&self.queue.writer).write_all(&[0]);
        }
    }
}
