//! A local copy of a prefix. `snapshot` is the copy, and `follower` keeps it up to date.

mod follower;
mod snapshot;

use std::{fmt, sync::Arc, time::Duration};

use quorate_types::{Error, KeyRange};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use self::follower::{Follower, Published};
pub use self::snapshot::Snapshot;
use crate::{
    api::Api,
    env::{Env, Moment},
};

/// A mirror is out of contact when the cluster has not confirmed it for this long.
const CONTACT_AGE_MAX: Duration = Duration::from_secs(5);

/// A copy of all keys under a prefix, in this process's memory. It is always the whole prefix at one revision, and
/// follows the changes in the background until its last clone is dropped.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// let mut flags = store.mirror("flags/").await?;
/// println!("dark mode: {:?}", flags.snapshot().value("flags/dark"));
/// loop {
///     println!("{} flags", flags.changed().await?.len());
/// }
/// # }
/// ```
#[derive(Clone)]
pub struct Mirror {
    published: watch::Receiver<Published>,
    env: Env,
    _following: Arc<AbortOnDropHandle<()>>,
}

impl Mirror {
    pub(crate) async fn start<A: Api>(api: &A, keys: KeyRange, bytes_max: usize) -> Result<Mirror, Error> {
        let follower = Follower::load(api.clone(), keys, bytes_max).await?;
        let (published, env) = (follower.subscribe(), api.env().clone());
        Ok(Mirror {
            published,
            env,
            _following: Arc::new(AbortOnDropHandle::new(tokio::spawn(follower.run()))),
        })
    }

    /// Returns the current copy. This makes no request, and copies no keys.
    pub fn snapshot(&self) -> Snapshot {
        self.published.borrow().snapshot.clone()
    }

    /// Waits for a change since this handle's last call, and returns the newest copy. Several changes can arrive as one.
    ///
    /// # Errors
    /// The reason why the mirror has ended, such as [`Error::TooLarge`] at its memory limit, a revoked permission, or the
    /// shutdown of its member. An outage does not end it. [`Mirror::snapshot`] keeps returning the last whole copy.
    pub async fn changed(&mut self) -> Result<Snapshot, Error> {
        let has_changed = self.published.changed().await.is_ok();
        let published = self.published.borrow_and_update();
        if has_changed {
            Ok(published.snapshot.clone())
        } else {
            Err(published.end.clone().unwrap_or(Error::ShuttingDown))
        }
    }

    /// The copy includes every write that was acknowledged at least this long ago. In a healthy cluster, this stays below
    /// three seconds, and changes arrive much sooner.
    pub fn age(&self) -> Duration {
        let confirmed: Moment = self.published.borrow().confirmed;
        self.env.now().since(confirmed)
    }

    /// Whether the mirror runs, and its [age](Mirror::age) is below five seconds.
    pub fn is_in_contact(&self) -> bool {
        self.age() < CONTACT_AGE_MAX && self.published.borrow().end.is_none()
    }
}

impl fmt::Debug for Mirror {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mirror")
            .field("snapshot", &self.snapshot())
            .field("age", &self.age())
            .finish_non_exhaustive()
    }
}
