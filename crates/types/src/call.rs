use std::time::Duration;

use super::{Guard, SessionSeq};

/// Per-call options, accepted by both the embedded node and the client.
///
/// ```
/// # use quorate_types as quorate;
/// # use std::time::Duration;
/// use quorate::CallOptions;
///
/// let options = CallOptions {
///     timeout: Some(Duration::from_millis(500)),
///     request_id: Some("checkout-42".into()),
///     ..CallOptions::default()
/// };
/// ```
#[derive(Clone, Debug, Default)]
pub struct CallOptions {
    /// How long to wait for the answer, retries included. After that the call fails with
    /// [`Error::Deadline`](crate::Error::Deadline). `None` uses the default of the client or
    /// member, which is 5 s unless configured otherwise.
    pub timeout: Option<Duration>,
    /// An id under which every member that handles the request logs it: 1 to 64 printable ASCII characters
    /// without spaces. `None` generates one.
    pub request_id: Option<String>,
    /// Makes it safe to retry a write. A client that has a session sets this itself.
    pub session: Option<SessionSeq>,
    /// Conditions for a write: it fails with [`Error::LockLost`](crate::Error::LockLost) unless every guard
    /// holds when the write is applied.
    pub guards: Vec<Guard>,
}
