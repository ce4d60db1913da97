//! Coalesces small request frames that are waiting to be read.
//!
//! HTTP/2's flow control counts the bytes of a request, but the library needs about 250 bytes more for each
//! frame. A client may send thousands of small frames while its stream waits, for example for a leader. The
//! connection's task therefore coalesces unread frames and charges them to the memory budget.
//!
//! A request that waits for memory keeps its frames here too.

use std::{
    collections::VecDeque,
    sync::{Arc, Weak},
    task::{Context, Poll},
};

use bytes::{Bytes, BytesMut};
use h2::RecvStream;
use parking_lot::Mutex;

use super::{
    memory::{CALL_BYTES, CallMemory},
    waiting::Stage,
};

/// Frames below this size are copied into one buffer.
const SMALL_FRAME_BYTES: usize = 1 << 10;

/// The frames of one request.
#[derive(Debug)]
pub struct Inbox {
    frames: Mutex<Frames>,
    memory: Arc<CallMemory>,
}

#[derive(Debug)]
struct Frames {
    stream: RecvStream,
    /// Frames that were taken from `stream`, in order. Their flow-control capacity has not been released yet,
    /// so the stream's window bounds their total size.
    joined: VecDeque<Bytes>,
    /// The concatenated small frames that arrived after those in `joined`.
    small: BytesMut,
    joined_bytes: usize,
    /// The part of `joined_bytes` that is charged to the call. The call's fixed charge covers the rest.
    charged_bytes: usize,
    /// The part of `joined_bytes` that counts as the connection's backlog.
    backlog_bytes: usize,
}

impl Inbox {
    pub fn new(stream: RecvStream, memory: Arc<CallMemory>) -> Inbox {
        let frames = Frames {
            stream,
            joined: VecDeque::new(),
            small: BytesMut::new(),
            joined_bytes: 0,
            charged_bytes: 0,
            backlog_bytes: 0,
        };
        Inbox { frames: Mutex::new(frames), memory }
    }

    /// Returns the next chunk of data. The caller must [release](Inbox::release) it or [put it back](Inbox::put_back).
    pub fn poll_data(&self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, h2::Error>>> {
        let mut frames = self.frames.lock();
        let Some(data) = frames.pop_joined() else { return frames.stream.poll_data(cx) };
        self.settle(&mut frames);
        Poll::Ready(Some(Ok(data)))
    }

    /// Lets the client send another `bytes`.
    pub fn release(&self, bytes: usize) {
        release(&mut self.frames.lock().stream, bytes);
    }

    /// Makes `data` the next chunk again.
    pub fn put_back(&self, data: Bytes) {
        let mut frames = self.frames.lock();
        frames.joined_bytes += data.len();
        frames.joined.push_front(data);
        self.settle(&mut frames);
    }

    /// Adds the frames of a waiting request to the connection's backlog as they arrive. Resolves if they do not fit.
    pub fn poll_overflow(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut frames = self.frames.lock();
        // The library reports the end of the stream, or its error, again when the request is read.
        while let Poll::Ready(Some(Ok(data))) = frames.stream.poll_data(cx) {
            frames.push(data);
        }
        self.settle(&mut frames);

        let connection = self.memory.connection();
        let has_grown = frames.joined_bytes > frames.backlog_bytes.max(CALL_BYTES);
        connection.backlog.record(frames.backlog_bytes, frames.joined_bytes);
        frames.backlog_bytes = frames.joined_bytes;

        let requests = connection.queues.waiting(Stage::Request);
        if has_grown && (connection.backlog.is_overrun(requests) || self.memory.check_new_call().is_err()) {
            return Poll::Ready(());
        }
        Poll::Pending
    }

    /// Coalesces the unread frames.
    fn join(&self, cx: &mut Context<'_>) {
        let mut frames = self.frames.lock();
        // Poll only while data is buffered. A pending poll would replace the waker of the request's reader.
        while frames.stream.flow_control().used_capacity() > frames.joined_bytes {
            let Poll::Ready(Some(Ok(data))) = frames.stream.poll_data(cx) else { break };
            frames.push(data);
        }
        self.settle(&mut frames);
    }

    /// Updates the call's charge after `joined_bytes` has changed, and takes what was read out of the backlog.
    fn settle(&self, frames: &mut Frames) {
        let is_empty = frames.joined.is_empty() && frames.small.is_empty();
        debug_assert!(!is_empty || frames.joined_bytes == 0, "an empty inbox counts bytes");

        let charged_bytes = frames.joined_bytes.saturating_sub(CALL_BYTES);
        if charged_bytes > frames.charged_bytes {
            self.memory.hold(charged_bytes - frames.charged_bytes);
        } else if charged_bytes < frames.charged_bytes {
            self.memory.release(frames.charged_bytes - charged_bytes);
        }
        frames.charged_bytes = charged_bytes;

        let backlog_bytes = frames.backlog_bytes.min(frames.joined_bytes);
        self.memory.connection().backlog.record(frames.backlog_bytes, backlog_bytes);
        frames.backlog_bytes = backlog_bytes;
    }
}

impl Drop for Inbox {
    fn drop(&mut self) {
        self.memory.connection().backlog.record(self.frames.get_mut().backlog_bytes, 0);
    }
}

impl Frames {
    fn push(&mut self, data: Bytes) {
        self.joined_bytes += data.len();
        if data.len() < SMALL_FRAME_BYTES {
            return self.small.extend_from_slice(&data);
        }
        if !self.small.is_empty() {
            self.joined.push_back(self.small.split().freeze());
        }
        self.joined.push_back(data);
    }

    fn pop_joined(&mut self) -> Option<Bytes> {
        let small = || (!self.small.is_empty()).then(|| self.small.split().freeze());
        let data = self.joined.pop_front().or_else(small)?;
        self.joined_bytes -= data.len();
        Some(data)
    }
}

/// Lets the client send another `bytes` on `stream`.
pub fn release(stream: &mut RecvStream, bytes: usize) {
    // This fails only if more is released than was received.
    let _ = stream.flow_control().release_capacity(bytes);
}

/// A connection's partially received requests.
#[derive(Debug, Default)]
pub struct Inboxes(Mutex<Vec<Weak<Inbox>>>);

impl Inboxes {
    pub fn add(&self, inbox: &Arc<Inbox>) {
        self.0.lock().push(Arc::downgrade(inbox));
    }

    /// Coalesces the unread frames of every request.
    pub fn join(&self, cx: &mut Context<'_>) {
        self.0.lock().retain(|inbox| inbox.upgrade().inspect(|inbox| inbox.join(cx)).is_some());
    }
}
