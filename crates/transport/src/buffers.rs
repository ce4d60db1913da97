//! Accounts for the buffers that a call keeps between messages.
//!
//! tonic never shrinks a stream's send and receive buffers. A call is therefore charged for its largest message
//! in each direction until it ends. When memory is short, calls that barely use their buffers are aborted.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};

use futures::task::AtomicWaker;
use quorate_types::Error;
use tonic::Status;

use super::{
    memory::{CALL_BYTES, CallMemory, Charge},
    stall::StallTimer,
};

/// A call is idle if it transfers less than `1 / IDLE_FRACTION` of its buffers' size between two checks.
const IDLE_FRACTION: usize = 16;

/// The size of a call's buffers, and how much the call uses them.
#[derive(Debug, Default)]
pub struct Buffers {
    bytes: AtomicUsize,
    /// The bytes sent or received since the last check.
    transferred: AtomicUsize,
    /// Wakes the [`IdleTimer`] when the buffers grow, since a different task may be reading the request.
    on_growth: AtomicWaker,
}

impl Buffers {
    pub fn grow(&self, bytes: usize) {
        if self.bytes.fetch_add(bytes, Relaxed) + bytes > CALL_BYTES {
            self.on_growth.wake();
        }
    }

    pub fn record_transfer(&self, bytes: usize) {
        self.transferred.fetch_add(bytes, Relaxed);
    }
}

/// What a call is waiting for while it transfers nothing.
#[derive(Clone, Copy)]
pub enum Awaited {
    /// The service's response.
    Response,
    /// The next message of a streamed response.
    Message,
    /// Room in the client's flow-control window.
    Window,
}

/// Decides when to abort an idle call. Calls with small buffers are never aborted, and start no timer.
#[derive(Default)]
pub struct IdleTimer(StallTimer);

impl IdleTimer {
    /// Resolves when the call is idle and other calls need its memory.
    pub fn poll_abort(&mut self, memory: &CallMemory, awaited: Awaited, cx: &mut Context<'_>) -> Poll<()> {
        let Buffers { bytes, transferred, on_growth } = &memory.buffers;
        on_growth.register(cx.waker());

        while bytes.load(Relaxed) > CALL_BYTES {
            let check = ready!(self.0.poll_check(memory.connection(), cx));
            let is_idle = transferred.swap(0, Relaxed) < bytes.load(Relaxed) / IDLE_FRACTION;
            let is_excused = match awaited {
                // A short call frees its memory soon, unless its client withholds the request.
                Awaited::Response => {
                    memory.is_short_lived() && (memory.is_received() || check.is_connection_flowing)
                }
                Awaited::Message => false,
                Awaited::Window => check.is_connection_flowing,
            };
            if is_idle && !is_excused && memory.must_yield() {
                return Poll::Ready(());
            }
        }
        Poll::Pending
    }
}

/// Tracks the size of the buffer from which a call's requests are decoded: that of the largest so far.
#[derive(Default)]
pub struct ReceiveBuffer {
    bytes: usize,
}

impl ReceiveBuffer {
    /// Makes room for a message of `bytes`. The room stays charged until the call ends.
    ///
    /// # Errors
    /// `Overloaded` if it does not fit in the budget.
    pub fn fit(&mut self, bytes: usize, memory: &CallMemory) -> Result<(), Error> {
        if bytes > CALL_BYTES.max(self.bytes) {
            memory.try_hold_buffer(bytes - self.bytes)?;
            self.bytes = bytes;
        }
        Ok(())
    }
}

/// Tracks the size of the buffer into which a call's responses are encoded.
#[derive(Default)]
pub struct SendBuffer {
    bytes: usize,
    /// The charge for the buffer. It is shared with a frame while that frame is being sent.
    charge: Option<Arc<Charge>>,
}

impl SendBuffer {
    /// Returns the charge to keep until a frame of `bytes` has been sent.
    ///
    /// # Errors
    /// Fails if the frame needs more memory and the budget is exhausted.
    pub fn charge(&mut self, bytes: usize, memory: &Arc<CallMemory>) -> Result<Arc<Charge>, Status> {
        // A frame that is still being sent keeps the buffer, so the next one needs a charge of its own.
        let is_reused = |charge: &&Arc<Charge>| bytes <= self.bytes && Arc::strong_count(charge) == 1;
        if let Some(charge) = self.charge.as_ref().filter(is_reused) {
            return Ok(charge.clone());
        }

        let charge = Arc::new(memory.charge(bytes)?);
        if bytes > self.bytes.max(CALL_BYTES) {
            memory.buffers.grow(bytes - self.bytes);
            *self = SendBuffer { bytes, charge: Some(charge.clone()) };
        }
        Ok(charge)
    }
}
