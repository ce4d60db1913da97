//! The request body that tonic reads. It charges each message to the memory budget, and times out
//! partially received messages.

use std::{
    mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use h2::RecvStream;
use http_body::{Body, Frame};
use quorate_common::pb::convert::to_status;
use quorate_types::Error;
use tonic::codegen::StdError;

use super::{
    buffers::ReceiveBuffer,
    inbox::{Inbox, poll_data},
    memory::CallMemory,
    stall::StallTimer,
};

/// The time allowed between the first and the last byte of a message. This matters mainly for streams, which
/// may have no deadline; a unary call usually reaches its deadline first.
const MESSAGE_TIME_MAX: Duration = Duration::from_secs(60);

pub struct RequestBody {
    frames: Frames,
    messages: Messages,
    memory: Arc<CallMemory>,
    stall: StallTimer,
    /// Set once a message has not fitted in memory.
    is_refused: bool,
}

/// The source of a request's frames. Most requests arrive in one piece and are read directly. The
/// rest are registered with their connection, which coalesces their small frames.
enum Frames {
    Direct(RecvStream),
    Joined(Arc<Inbox>),
    /// A placeholder during the transition from `Direct` to `Joined`.
    Moving,
}

impl Frames {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, h2::Error>>> {
        match self {
            Frames::Direct(stream) => poll_data(stream, cx),
            Frames::Joined(inbox) => inbox.poll_data(cx),
            Frames::Moving => Poll::Ready(None),
        }
    }

    fn register(&mut self, memory: &Arc<CallMemory>) {
        *self = match mem::replace(self, Frames::Moving) {
            Frames::Direct(stream) => {
                let inbox = Arc::new(Inbox::new(stream, memory.clone()));
                memory.connection().inboxes.add(&inbox);
                Frames::Joined(inbox)
            }
            registered => registered,
        }
    }
}

impl RequestBody {
    /// Wraps a stream. Messages above `message_bytes_max` are not charged, because tonic refuses
    /// them as soon as it reads their header.
    pub fn new(stream: RecvStream, memory: Arc<CallMemory>, message_bytes_max: usize) -> RequestBody {
        let messages = Messages { bytes_max: message_bytes_max, ..Messages::default() };
        RequestBody {
            frames: Frames::Direct(stream),
            messages,
            memory,
            stall: StallTimer::default(),
            is_refused: false,
        }
    }

    /// Records that `bytes` are passed to the service.
    fn record_read(&mut self, bytes: usize) {
        self.memory.buffers.record_transfer(bytes);

        // The service may stop reading a stream of messages at any time.
        if self.messages.count > 1 {
            self.frames.register(&self.memory);
        }

        if self.messages.is_partial() {
            self.stall.record(bytes);
        } else {
            self.stall.reset();
        }
    }

    /// Returns the next chunk of the request, and charges the messages that begin in it.
    fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, StdError>> {
        let refused = |error: Error| StdError::from(to_status(&error, ""));
        if self.is_refused {
            return self.poll_discard(cx).map(|()| Err(refused(self.memory.exhausted())));
        }

        let Poll::Ready(next) = self.frames.poll(cx) else {
            self.frames.register(&self.memory);
            if !self.messages.is_partial() {
                return Poll::Pending;
            }
            return self.poll_rest(cx).map(|error| Err(refused(error)));
        };
        let Some(data) = next.transpose()? else {
            self.memory.note_received();
            return Poll::Ready(Ok(None));
        };

        if self.messages.follow(&data, &self.memory).is_err() {
            self.is_refused = true;
            return self.poll_data(cx);
        }
        self.record_read(data.len());
        Poll::Ready(Ok(Some(data)))
    }

    /// Discards the rest of a refused message, unless the client stops sending it. An earlier answer would reset the stream
    /// in the middle of an upload, and behind HAProxy that can stall the client's whole connection.
    fn poll_discard(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while self.messages.missing > 0 {
            match self.frames.poll(cx) {
                Poll::Ready(Some(Ok(data))) => {
                    self.messages.skip(data.len());
                    self.record_read(data.len());
                }
                Poll::Ready(_) => break,
                Poll::Pending => {
                    let check = ready!(self.stall.poll_check(self.memory.connection(), cx));
                    if check.is_stalled || check.waited >= MESSAGE_TIME_MAX {
                        break;
                    }
                }
            }
        }
        Poll::Ready(())
    }

    /// Waits for the rest of a message. Fails on timeout, or if the client stalls while memory is short.
    fn poll_rest(&mut self, cx: &mut Context<'_>) -> Poll<Error> {
        loop {
            let check = ready!(self.stall.poll_check(self.memory.connection(), cx));
            if check.is_stalled && self.memory.must_yield() {
                return Poll::Ready(self.memory.exhausted());
            }
            if check.waited >= MESSAGE_TIME_MAX {
                return Poll::Ready(Error::deadline("the rest of a message"));
            }
        }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = StdError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, StdError>>> {
        self.poll_data(cx).map(Result::transpose).map_ok(Frame::data)
    }

    fn is_end_stream(&self) -> bool {
        matches!(&self.frames, Frames::Direct(stream) if stream.is_end_stream())
    }
}

/// Tracks message boundaries in a request. Each message starts with a flag byte and a four-byte length.
#[derive(Default)]
struct Messages {
    header: [u8; HEADER_BYTES],
    /// Bytes of the header that have arrived.
    header_bytes: usize,
    /// Bytes of the message that have not arrived.
    missing: usize,
    buffer: ReceiveBuffer,
    count: u64,
    bytes_max: usize,
}

pub const HEADER_BYTES: usize = 5;

impl Messages {
    /// Charges each message to the memory budget once its header is complete.
    ///
    /// # Errors
    /// `Overloaded` if a message does not fit in the budget.
    fn follow(&mut self, mut data: &[u8], memory: &CallMemory) -> Result<(), Error> {
        while !data.is_empty() {
            if self.missing > 0 {
                let here = self.missing.min(data.len());
                self.missing -= here;
                data = &data[here..];
                continue;
            }

            let here = (HEADER_BYTES - self.header_bytes).min(data.len());
            self.header[self.header_bytes..][..here].copy_from_slice(&data[..here]);
            self.header_bytes += here;
            data = &data[here..];
            if self.header_bytes == HEADER_BYTES {
                self.begin(memory).inspect_err(|_| self.skip(data.len()))?;
            }
        }
        Ok(())
    }

    fn skip(&mut self, bytes: usize) {
        self.missing = self.missing.saturating_sub(bytes);
    }

    fn begin(&mut self, memory: &CallMemory) -> Result<(), Error> {
        let [_, length @ ..] = self.header;
        let length = u32::from_be_bytes(length) as usize;
        self.header_bytes = 0;
        self.missing = length;
        self.count += 1;

        if length > self.bytes_max {
            return Ok(());
        }
        self.buffer.fit(length, memory)
    }

    /// Returns whether a message has been partially received.
    fn is_partial(&self) -> bool {
        self.missing > 0 || self.header_bytes > 0
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::{
            connections::Connection,
            memory::{CALL_BYTES, Memory},
        },
        *,
    };

    const MIB: usize = 1 << 20;

    fn message(length: usize) -> Vec<u8> {
        let mut message = vec![0; HEADER_BYTES + length];
        message[1..HEADER_BYTES].copy_from_slice(&(length as u32).to_be_bytes());
        message
    }

    #[test]
    fn messages_are_charged_when_their_header_arrives_regardless_of_framing() {
        let memory = Arc::new(Memory::new("limits.test", 16 * MIB));
        let connection = Arc::new(Connection::new(memory, None));
        for cut in [1, 7, 16 << 10] {
            let call = CallMemory::new(connection.clone());
            let mut messages = Messages { bytes_max: 4 * MIB, ..Messages::default() };
            let held = || connection.share.held() - CALL_BYTES;
            let stream = [message(MIB), message(10), message(2 * MIB)].concat();
            let (mut most, mut partial) = (0, 0);
            for part in stream.chunks(cut) {
                messages.follow(part, &call).expect("the message fits in the budget");
                most = most.max(held());
                partial += usize::from(messages.is_partial());
            }
            assert_eq!((messages.count, messages.is_partial(), most, held()), (3, false, 2 * MIB, 2 * MIB));
            assert!(partial > stream.len() / cut - 4, "{partial}");
            messages.follow(&message(5 * MIB)[..HEADER_BYTES], &call).expect("not charged if oversized");
            assert_eq!(held(), 2 * MIB);
        }
        assert_eq!(connection.share.held(), 0);
    }

    #[test]
    fn a_stream_is_charged_for_its_largest_message() {
        let call = CallMemory::limited(4 * MIB);
        let mut messages = Messages { bytes_max: MIB, ..Messages::default() };
        for length in [MIB, 10, MIB / 2, MIB, MIB] {
            messages.follow(&message(length), &call).expect("charges are not cumulative");
            assert_eq!(call.connection().share.held(), CALL_BYTES + MIB);
        }
    }
}
