//! Charges the request of a JSON API to the memory budget.

use std::time::Duration;

use http::{Version, header::CONTENT_LENGTH, request::Parts};
use quorate_transport::CallMemory;
use quorate_types::Error;
use tokio::time::Instant;

use crate::charges::JSON_BYTES;

/// The limits of a JSON API on a request.
pub struct BodyLimits {
    /// The size of the largest body.
    pub bytes_max: usize,
    /// How many times a body is in memory at once.
    pub copies: usize,
    /// How long a request over HTTP/1.1 may wait for its memory.
    pub wait_max: Duration,
}

/// The memory for a request's body. It stays charged until the call ends.
pub struct BodyCharge<'a> {
    memory: &'a CallMemory,
    copies: usize,
    /// The bytes of the body that are charged, but have not arrived.
    prepaid: usize,
}

impl<'a> BodyCharge<'a> {
    /// Reserves the memory for a request, including the body if the client has announced its length. All of it is
    /// reserved in one step, because requests that each held a part could wait for each other forever.
    ///
    /// # Errors
    /// `Overloaded` if there is no room in time.
    pub async fn reserve(memory: &'a CallMemory, head: &Parts, limits: &BodyLimits) -> Result<Self, Error> {
        let headers: usize = head.headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
        let target = head.uri.path().len() + head.uri.query().map_or(0, str::len);
        let prepaid = announced_bytes(head).filter(|bytes| *bytes <= limits.bytes_max).unwrap_or(0);
        let bytes = headers + limits.copies * (target + prepaid);

        // Over HTTP/2, an unread body would block the other calls of its connection.
        memory.note_deadline();
        if head.version == Version::HTTP_2 {
            memory.try_hold_buffer(bytes)?;
            memory.take_room(JSON_BYTES);
        } else {
            memory.wait_for_request(bytes, Instant::now() + limits.wait_max).await?;
        }
        Ok(BodyCharge { memory, copies: limits.copies, prepaid })
    }

    /// Charges `bytes` of the body that have arrived.
    ///
    /// # Errors
    /// `Overloaded` if they were not announced, and do not fit.
    pub fn add(&mut self, bytes: usize) -> Result<(), Error> {
        let unpaid = bytes.saturating_sub(self.prepaid);
        self.prepaid = self.prepaid.saturating_sub(bytes);
        if unpaid == 0 { Ok(()) } else { self.memory.try_hold_buffer(self.copies * unpaid) }
    }
}

fn announced_bytes(head: &Parts) -> Option<usize> {
    head.headers.get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}
