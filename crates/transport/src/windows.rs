//! Sets HTTP/2's flow-control windows, so that a request that waits for memory stays in its client.
//!
//! A client may send a whole stream window of each request unasked, and all requests share the connection's window.
//! Unread requests would fill that window, and then neither admitted requests nor renewals could arrive. So while a
//! request waits, the stream window shrinks to what a call's fixed charge covers, and the connection's window grows by
//! what the waiting requests have received.

use std::{
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    task::Context,
};

use futures::task::AtomicWaker;
use tokio::io::{AsyncRead, AsyncWrite};

use super::{answer::Piece, connections::Connection, memory::CALL_BYTES, waiting::Stage};

/// The usual window of a stream. A single stream cannot exhaust the connection's window.
pub const STREAM_WINDOW_BYTES: u32 = 512 << 10;

/// The window of a connection, apart from its [`Backlog`].
pub const CONNECTION_WINDOW_BYTES: u32 = 1 << 20;

/// The window of each stream while a request of its connection waits for memory.
const NARROW_WINDOW_BYTES: u32 = CALL_BYTES as u32;

/// How much a client may send of its waiting requests before it obeys the narrow window. Requests that add more are
/// refused.
const OVERRUN_BYTES_MAX: usize = 4 * CONNECTION_WINDOW_BYTES as usize;

/// The largest window that HTTP/2 allows.
const WINDOW_BYTES_MAX: usize = i32::MAX as usize;

/// The bytes that a connection has received of requests that wait for memory.
#[derive(Debug, Default)]
pub struct Backlog {
    bytes: AtomicUsize,
    on_change: AtomicWaker,
}

impl Backlog {
    /// Records that a request's part of the backlog was `before` bytes, and now is `after`.
    pub fn record(&self, before: usize, after: usize) {
        if after > before {
            self.bytes.fetch_add(after - before, Relaxed);
            self.notify();
        } else if after < before {
            self.bytes.fetch_sub(before - after, Relaxed);
            self.notify();
        }
    }

    /// Wakes the connection's task, so that it adjusts the windows.
    pub fn notify(&self) {
        self.on_change.wake();
    }

    /// Returns whether the backlog is too large for this number of waiting requests.
    pub fn is_overrun(&self, requests: usize) -> bool {
        self.bytes.load(Relaxed) > requests * CALL_BYTES + OVERRUN_BYTES_MAX
    }
}

impl Drop for Backlog {
    fn drop(&mut self) {
        debug_assert_eq!(*self.bytes.get_mut(), 0, "a connection without requests has a backlog");
    }
}

/// The windows that a connection has been given.
pub struct Windows {
    stream_bytes: u32,
    connection_bytes: u32,
}

impl Windows {
    pub fn new() -> Windows {
        Windows { stream_bytes: STREAM_WINDOW_BYTES, connection_bytes: CONNECTION_WINDOW_BYTES }
    }

    /// Adapts the windows to the waiting requests, and arranges for the task to be woken when those change.
    pub fn adjust<IO: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        http: &mut h2::server::Connection<IO, Piece>,
        connection: &Connection,
        cx: &mut Context<'_>,
    ) {
        connection.backlog.on_change.register(cx.waker());

        // The library refuses a change until the client has acknowledged the last one, which wakes this task.
        let has_waiting = connection.queues.waiting(Stage::Request) > 0;
        let stream_bytes = if has_waiting { NARROW_WINDOW_BYTES } else { STREAM_WINDOW_BYTES };
        if stream_bytes != self.stream_bytes && http.set_initial_window_size(stream_bytes).is_ok() {
            self.stream_bytes = stream_bytes;
            // The library sends the new setting only when it is polled again.
            cx.waker().wake_by_ref();
        }

        let backlog = connection.backlog.bytes.load(Relaxed);
        let connection_bytes = (CONNECTION_WINDOW_BYTES as usize + backlog).min(WINDOW_BYTES_MAX) as u32;
        if connection_bytes != self.connection_bytes {
            http.set_target_window_size(connection_bytes);
            self.connection_bytes = connection_bytes;
        }
    }
}
