//! Decompresses the messages of a gRPC request that has `grpc-encoding: gzip`. Answers are not compressed, which
//! gRPC allows.
//!
//! tonic could decompress them too, but in one step and outside of the memory budget, although a few KiB can
//! inflate to the largest message.

#[cfg(test)]
mod tests;

use std::{io::Write, sync::Arc};

use bytes::{Buf, Bytes, BytesMut};
use flate2::write::MultiGzDecoder;
use futures::stream;
use http::{HeaderName, Request};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use quorate_common::pb::convert::to_status;
use quorate_types::{Error, Limit};
use tokio::task::yield_now;
use tonic::{Status, body::Body};

use super::{buffers::ReceiveBuffer, memory::CallMemory, request::HEADER_BYTES};

const ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");

/// The first byte of a compressed message.
const COMPRESSED: u8 = 1;

/// The input of one step of the decoder. A step also ends after 32 KiB of output.
const STEP_BYTES: usize = 16 << 10;

/// The number of steps after which the decoder yields to other tasks. A small message needs fewer.
const STEPS_PER_YIELD: usize = 8;

/// The memory for a decoder's window, tables and output buffer.
const DECODER_BYTES: usize = 96 << 10;

/// Makes the messages of a request arrive uncompressed. None may exceed `bytes_max`, before or after. A request
/// with another compression stays as it is, and tonic refuses it.
pub fn decompress(request: &mut Request<Body>, memory: &Arc<CallMemory>, bytes_max: usize) {
    if request.headers().get(ENCODING).is_none_or(|encoding| encoding != "gzip") {
        return;
    }
    request.headers_mut().remove(ENCODING);

    let body = std::mem::take(request.body_mut());
    let memory = memory.clone();
    let messages =
        Messages { body, received: BytesMut::new(), buffer: ReceiveBuffer::default(), memory, bytes_max };
    let frames = stream::try_unfold(messages, async |mut messages| {
        Ok::<_, Status>(messages.next().await?.map(|message| (Frame::data(message), messages)))
    });
    *request.body_mut() = Body::new(StreamBody::new(frames));
}

/// The messages of a request, each of which may be compressed.
struct Messages {
    body: Body,
    /// The beginning of the next message. The transport has charged it.
    received: BytesMut,
    /// The charge for the decompressed messages.
    buffer: ReceiveBuffer,
    memory: Arc<CallMemory>,
    bytes_max: usize,
}

impl Messages {
    /// Returns the next message with its header, uncompressed.
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        if !self.receive(HEADER_BYTES).await? {
            return Ok(None);
        }

        // The transport does not charge an oversized message, so refuse it before it is buffered.
        let length = (&self.received[1..]).get_u32() as usize;
        self.check_size(length).map_err(refused)?;

        self.receive(HEADER_BYTES + length).await?;
        let message = self.received.split_to(HEADER_BYTES + length).freeze();
        if message[0] != COMPRESSED {
            return Ok(Some(message));
        }

        let _decoder = self.memory.charge(DECODER_BYTES)?;
        self.inflate(&message[HEADER_BYTES..]).await.map(Some).map_err(refused)
    }

    /// Waits until `bytes` have been received. Returns false if the request ends between two messages.
    async fn receive(&mut self, bytes: usize) -> Result<bool, Status> {
        while self.received.len() < bytes {
            match self.body.frame().await.transpose()? {
                Some(frame) => self.received.extend_from_slice(&frame.into_data().unwrap_or_default()),
                None if self.received.is_empty() => return Ok(false),
                None => return Err(refused(Error::Invalid("the request ends within a message".to_owned()))),
            }
        }
        Ok(true)
    }

    async fn inflate(&mut self, mut compressed: &[u8]) -> Result<Bytes, Error> {
        // The output begins with room for the header, whose length is known only at the end.
        let mut decoder = MultiGzDecoder::new(vec![0; HEADER_BYTES]);
        let mut steps = 0;
        while !compressed.is_empty() {
            let read = decoder.write(&compressed[..compressed.len().min(STEP_BYTES)]).map_err(not_gzip)?;
            compressed = &compressed[read..];
            self.admit(decoder.get_ref().len() - HEADER_BYTES)?;

            steps += 1;
            if steps % STEPS_PER_YIELD == 0 {
                yield_now().await;
            }
        }

        let mut message = decoder.finish().map_err(not_gzip)?;
        let length = message.len() - HEADER_BYTES;
        self.admit(length)?;
        self.memory.buffers.record_transfer(length);

        message[1..HEADER_BYTES].copy_from_slice(&(length as u32).to_be_bytes());
        Ok(message.into())
    }

    /// Checks and charges a message that has inflated to `bytes` so far.
    fn admit(&mut self, bytes: usize) -> Result<(), Error> {
        self.check_size(bytes)?;
        self.buffer.fit(bytes, &self.memory)
    }

    fn check_size(&self, bytes: usize) -> Result<(), Error> {
        if bytes > self.bytes_max {
            return Err(Error::too_large(Limit::RequestBytes, self.bytes_max, bytes));
        }
        Ok(())
    }
}

fn not_gzip(error: std::io::Error) -> Error {
    Error::Invalid(format!("a message is marked as compressed, but is not valid gzip: {error}"))
}

fn refused(error: Error) -> Status {
    to_status(&error, "")
}
