//! Why a holder has lost its lock or lease.

use std::fmt;

use quorate_types::{Error, Guard};

/// Why a lock, a leadership or a lease has ended against its holder's will.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// let lock = store.lock("locks/backup").await?;
/// lock.lost().cancelled().await;
/// if let Some(loss) = lock.loss() {
///     println!("the lock is lost: {loss}");
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Loss {
    /// No renewal succeeded in time. Has the error of the last one, unless none had failed yet.
    NotRenewed(Option<Error>),
    /// The cluster no longer has the lease.
    LeaseEnded,
    /// The holder's key was deleted, or was moved to another lease.
    KeyDeleted,
    /// The embedded member is shutting down. It hands the lock over as soon as the holder drops it.
    ShuttingDown,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Loss::NotRenewed(Some(error)) => write!(f, "it could not be renewed in time: {error}"),
            Loss::NotRenewed(None) => {
                f.write_str("it could not be renewed in time: this process was paused or blocked")
            }
            Loss::LeaseEnded => f.write_str("the lease was revoked, or has expired"),
            Loss::KeyDeleted => f.write_str("its key was deleted, or moved to another lease"),
            Loss::ShuttingDown => f.write_str("its member is shutting down"),
        }
    }
}

/// The error of a holder that has lost its lock, and does not know who has it now.
pub(super) fn lock_lost(guard: Guard) -> Error {
    Error::LockLost { owner_key: guard.owner_key, token: guard.fencing_token, current_token: 0 }
}
