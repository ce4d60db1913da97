//! A local copy of a prefix. `snapshot` is the copy, `follower` keeps it up to date, and `contact` knows its age.

mod contact;
mod follower;
mod snapshot;

use std::{fmt, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use quorate_types::{Error, KeyRange, Level, Revision};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};
use tokio_util::task::AbortOnDropHandle;

pub use self::snapshot::Snapshot;
use self::{
    contact::Contact,
    follower::{Follower, Published},
};
use crate::backend::SharedBackend;

/// The bounds of the pause after which `sync` asks the watch for its progress again. The pause doubles each time.
const PROMPT_PAUSE_MIN: Duration = Duration::from_millis(1);
const PROMPT_PAUSE_MAX: Duration = Duration::from_millis(100);

/// A mirror is out of contact when the cluster has not confirmed it for this long.
const CONTACT_AGE_MAX: Duration = Duration::from_secs(5);

/// A copy of all keys under a prefix, in this process's memory. It is always the whole prefix at one revision, and
/// follows the changes in the background until its last clone is dropped.
///
/// It reads all keys again if a compaction has discarded changes that it needs, or if a client's cluster is restored
/// or rebuilt. It misses a rollback to a disk snapshot if new writes pass its revision before it looks.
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
    contact: Arc<Contact>,
    /// The default timeout of the handle that has opened the mirror.
    timeout: Duration,
    _following: Arc<AbortOnDropHandle<()>>,
}

impl Mirror {
    pub(crate) fn start(
        api: SharedBackend,
        keys: KeyRange,
        bytes_max: usize,
        level: Level,
    ) -> BoxFuture<'static, Result<Mirror, Error>> {
        Box::pin(async move {
            let follower = Follower::load(api.clone(), keys, bytes_max, level).await?;
            Ok(Mirror {
                published: follower.subscribe(),
                contact: follower.contact(),
                timeout: api.timeout(None),
                _following: Arc::new(AbortOnDropHandle::new(tokio::spawn(follower.run()))),
            })
        })
    }

    /// Returns the current copy. This makes no request, and copies no keys. The copy may lack a write that has just
    /// returned, even one of this process. [`Mirror::sync`] waits for such writes.
    pub fn snapshot(&self) -> Snapshot {
        self.published.borrow().snapshot.clone()
    }

    /// Returns a copy that has every write that was acknowledged before this call, to any client. Later snapshots have
    /// them too. This costs a linearizable read, however many keys there are.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// let flags = store.mirror("flags/").await?;
    /// store.delete("flags/dark").await?;
    /// assert_eq!(flags.sync().await?.value("flags/dark"), None);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Those of a linearizable read, [`Error::Deadline`] after the default timeout, or the reason why the mirror has ended.
    pub async fn sync(&self) -> Result<Snapshot, Error> {
        self.catch_up().await
    }

    fn catch_up(&self) -> BoxFuture<'_, Result<Snapshot, Error>> {
        Box::pin(async move {
            if let Some(end) = self.published.borrow().end.clone() {
                return Err(end);
            }
            let began = Instant::now();
            let (revision, asked) = self.contact.ask().await?;
            let reached = timeout(self.timeout.saturating_sub(began.elapsed()), self.reach(revision)).await;
            reached.map_err(|_| Error::deadline(format!("the mirror to reach revision {revision}")))??;
            self.contact.confirm(asked, Duration::ZERO);
            Ok(self.snapshot())
        })
    }

    /// Waits until the copy is at `revision`. If no key of the prefix has changed, only a progress report shows that.
    async fn reach(&self, revision: Revision) -> Result<(), Error> {
        let mut reached = self.contact.reached.subscribe();
        let mut pause = PROMPT_PAUSE_MIN;
        while !self.contact.has_reached(revision) {
            self.published.has_changed().map_err(|_| self.end())?;

            self.contact.prompt().notify_one();
            let _ = timeout(pause, reached.wait_for(|reached| *reached >= Some(revision))).await;
            pause = (pause * 2).min(PROMPT_PAUSE_MAX);
        }
        Ok(())
    }

    /// Returns why the follower is gone.
    fn end(&self) -> Error {
        self.published.borrow().end.clone().unwrap_or(Error::ShuttingDown)
    }

    /// Waits for a change since this handle's last call, and returns the newest copy. Several changes can arrive as one.
    ///
    /// # Errors
    /// The reason why the mirror has ended, such as [`Error::TooLarge`] at its memory limit, a revoked permission, or the
    /// shutdown of its member. An outage does not end it. [`Mirror::snapshot`] keeps returning the last whole copy.
    pub async fn changed(&mut self) -> Result<Snapshot, Error> {
        self.published.changed().await.map_err(|_| self.end())?;
        Ok(self.published.borrow_and_update().snapshot.clone())
    }

    /// The copy includes every write that was acknowledged at least this long ago. In a healthy cluster, this stays below
    /// three seconds, and changes arrive much sooner. It is [`Duration::MAX`] while the age is unknown, as in a mirror that
    /// was [opened without a quorum](crate::requests::MirrorRequest::at).
    pub fn age(&self) -> Duration {
        self.contact.age()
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
