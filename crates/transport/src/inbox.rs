//! Coalesces small request frames that are waiting to be read.
//!
//! HTTP/2's flow control counts the bytes of a request, but the library needs about 250 bytes more for each
//! frame. A client may send thousands of small frames while its stream waits, for example for a leader. The
//! connection's task therefore coalesces unread frames and charges them to the memory budget.

use std::{
    collections::VecDeque,
    sync::{Arc, Weak},
    task::{Context, Poll},
};

use bytes::{Bytes, BytesMut};
use h2::RecvStream;
use parking_lot::Mutex;

use super::memory::CallMemory;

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
}

impl Inbox {
    pub fn new(stream: RecvStream, memory: Arc<CallMemory>) -> Inbox {
        let frames = Frames { stream, joined: VecDeque::new(), small: BytesMut::new(), joined_bytes: 0 };
        Inbox { frames: Mutex::new(frames), memory }
    }

    /// Returns the next chunk of data and releases its flow-control capacity.
    pub fn poll_data(&self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, h2::Error>>> {
        let mut frames = self.frames.lock();
        if let Some(data) = frames.pop_joined() {
            self.memory.release(data.len());
            release(&mut frames.stream, data.len());
            return Poll::Ready(Some(Ok(data)));
        }
        poll_data(&mut frames.stream, cx)
    }

    /// Coalesces the unread frames.
    fn join(&self, cx: &mut Context<'_>) {
        let mut frames = self.frames.lock();
        // Poll only while data is buffered. A pending poll would replace the waker of the request's reader.
        while frames.stream.flow_control().used_capacity() > frames.joined_bytes {
            let Poll::Ready(Some(Ok(data))) = frames.stream.poll_data(cx) else { return };
            self.memory.hold(data.len());
            frames.push(data);
        }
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

/// Returns the next frame and releases its flow-control capacity.
pub fn poll_data(stream: &mut RecvStream, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, h2::Error>>> {
    stream.poll_data(cx).map_ok(|data| {
        release(stream, data.len());
        data
    })
}

fn release(stream: &mut RecvStream, bytes: usize) {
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
