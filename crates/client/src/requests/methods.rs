//! The methods that begin each request.

use quorate_types::{CallOptions, Consistency, Scan};

use crate::{ScanAnswer, api::AsyncResult};

/// Implements the requests as methods of [`Store`] and of each handle. The types have their own, which call
/// the trait's, so that a program needs no import.
#[doc(hidden)]
#[macro_export]
macro_rules! request_methods {
    ($api:ty) => {
        impl $api {
            $crate::request_methods!(@with pub);
        }
    };
    // Chooses the body of a method. Only the trait can use the private constructors.
    (@either pub $own:block else $of_trait:block) => { $own };
    (@either $own:block else $of_trait:block) => { $of_trait };
    (@with $($public:ident)?) => {
        /// Reads one key.
        ///
        /// ```no_run
        /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
        /// # use quorate_client as quorate;
        /// use quorate::Level;
        ///
        /// let answer = store.get("greeting").at(Level::Lease).await?;
        /// println!("{:?}: {}", answer.text()?, answer.evidence);
        /// # Ok(()) }
        /// ```
        ///
        /// # Errors
        /// The read fails if its consistency level cannot be met, and [`Error`]($crate::Error)
        /// says why. It never returns a weaker answer.
        $($public)? fn get(&self, key: impl $crate::IntoBytes) -> $crate::requests::GetRequest<'_, Self> {
            $crate::request_methods!(@either $($public)? { $crate::Store::get(self, key) } else {
                $crate::requests::GetRequest::new(self, $crate::KeyRange::key(key))
            })
        }

        /// Reads all keys of a range at one revision. With `.limit()`, it returns one page instead, and `.stream()` reads
        /// a range of any size.
        ///
        /// ```no_run
        /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
        /// # use quorate_client as quorate;
        /// use quorate::KeyRange;
        ///
        /// let answer = store.range(KeyRange::prefix("users/")).limit(100).await?;
        /// println!("{} of {} users", answer.result.kvs.len(), answer.result.count);
        /// # Ok(()) }
        /// ```
        ///
        /// # Errors
        /// The same as for [`get`](Self::get). Without a limit, [`Error::TooLarge`]($crate::Error::TooLarge) if the pairs
        /// take more than 256 MiB, and [`Error::Compacted`]($crate::Error::Compacted) if their revision is compacted
        /// during the read.
        $($public)? fn range(
            &self,
            keys: impl Into<$crate::KeyRange>,
        ) -> $crate::requests::RangeRequest<'_, Self> {
            $crate::request_methods!(@either $($public)? { $crate::Store::range(self, keys) } else {
                $crate::requests::RangeRequest::new(self, keys.into())
            })
        }

        /// Sets a key. Returns once a quorum of members has synced the write to disk.
        ///
        /// ```no_run
        /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
        /// let answer = store.put("greeting", "hello").await?;
        /// println!("written at revision {}", answer.header.revision);
        /// # Ok(()) }
        /// ```
        ///
        /// # Errors
        /// If [`Error::maybe_committed`]($crate::Error::maybe_committed) returns true, the
        /// write may have been applied, or may still be. After any other error, it was not
        /// applied to this cluster.
        $($public)? fn put(
            &self,
            key: impl $crate::IntoBytes,
            value: impl $crate::IntoBytes,
        ) -> $crate::requests::PutRequest<'_, Self> {
            $crate::request_methods!(@either $($public)? { $crate::Store::put(self, key, value) } else {
                let (key, value) = (key.into_bytes(), value.into_bytes());
                $crate::requests::PutRequest::new(self, $crate::Put { key, value, ..Default::default() })
            })
        }

        /// Replaces a value with one that is computed from it. `change` receives the current value, or
        /// `None` if the key does not exist. If another writer gets there first, `change` runs again on
        /// the newer value, but only one of its results is written. The key keeps its lease.
        ///
        /// ```no_run
        /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
        /// let answer = store.update("log", |old| [&old.unwrap_or_default()[..], b"."].concat()).await?;
        /// println!("the log now has {} bytes", answer.result.len());
        /// # Ok(()) }
        /// ```
        ///
        /// # Errors
        /// The same as for [`put`](Self::put). [`Error::Deadline`]($crate::Error::Deadline) if other
        /// writers win every attempt until the deadline, or if this handle's earlier updates of the key take that long.
        $($public)? fn update<'a, V: $crate::IntoBytes>(
            &'a self,
            key: impl $crate::IntoBytes,
            change: impl FnMut(Option<$crate::Bytes>) -> V + Send + 'a,
        ) -> $crate::requests::UpdateRequest<'a, Self> {
            $crate::request_methods!(@either $($public)? { $crate::Store::update(self, key, change) } else {
                $crate::requests::UpdateRequest::new(self, key.into_bytes(), change)
            })
        }

        /// Like [`update`](Self::update), but `change` can decline with `Ok(None)` or fail with an error of
        /// its own. Either leaves the key as it is, and becomes the result of the request.
        ///
        /// ```no_run
        /// # async fn example(store: &quorate_client::Client) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        /// # type AnyError = Box<dyn std::error::Error + Send + Sync>;
        /// let sale = store.try_update("tickets", |old| -> Result<_, AnyError> {
        ///     let left: u32 = str::from_utf8(&old.ok_or("the sale has not begun")?)?.parse()?;
        ///     Ok(left.checked_sub(1).map(|left| left.to_string()))
        /// });
        /// if sale.await?.is_none() {
        ///     println!("sold out");
        /// }
        /// # Ok(()) }
        /// ```
        ///
        /// # Errors
        /// The error of `change`, or those of [`update`](Self::update).
        $($public)? fn try_update<'a, V: $crate::IntoBytes, E: From<$crate::Error>>(
            &'a self,
            key: impl $crate::IntoBytes,
            change: impl FnMut(Option<$crate::Bytes>) -> Result<Option<V>, E> + Send + 'a,
        ) -> $crate::requests::TryUpdateRequest<'a, Self, $crate::Bytes, E> {
            $crate::request_methods!(@either $($public)? { $crate::Store::try_update(self, key, change) } else {
                $crate::requests::TryUpdateRequest::new(self, key.into_bytes(), change)
            })
        }

        /// Like [`update`](Self::update), for several keys at once. `change` receives their values at one revision,
        /// and returns the new ones in the same order, or an error of its own. `None` stands for a missing key, so
        /// returning it deletes the key. All keys are written atomically.
        ///
        /// ```no_run
        /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
        /// # use quorate_client::Error;
        /// store.update_many(["blue", "green"], |[blue, green]| Ok::<_, Error>([green, blue])).await?;
        /// # Ok(()) }
        /// ```
        ///
        /// # Errors
        /// The error of `change`, or those of [`update`](Self::update). [`Error::Invalid`]($crate::Error::Invalid)
        /// if a key is named twice. [`Error::TooLarge`]($crate::Error::TooLarge) if the keys and their new values do not
        /// fit in one transaction, which by default has up to 128 operations and 2 MiB.
        $($public)? fn update_many<'a, V: $crate::IntoBytes, E: From<$crate::Error>, const N: usize>(
            &'a self,
            keys: [impl $crate::IntoBytes; N],
            change: impl FnMut([Option<$crate::Bytes>; N]) -> Result<[Option<V>; N], E> + Send + 'a,
        ) -> $crate::requests::UpdateManyRequest<'a, Self, $crate::Bytes, E, N> {
            $crate::request_methods!(@either $($public)? { $crate::Store::update_many(self, keys, change) } else {
                $crate::requests::UpdateManyRequest::new(self, keys.map($crate::IntoBytes::into_bytes), change)
            })
        }

        /// Deletes one key or a range of keys, all at one revision. Deleting a missing key is
        /// not an error.
        ///
        /// ```no_run
        /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
        /// # use quorate_client as quorate;
        /// use quorate::KeyRange;
        ///
        /// store.delete("greeting").await?;
        /// let answer = store.delete(KeyRange::prefix("users/")).await?;
        /// println!("{} users deleted", answer.result.deleted);
        /// # Ok(()) }
        /// ```
        ///
        /// # Errors
        /// The same as for [`put`](Self::put).
        $($public)? fn delete(
            &self,
            keys: impl Into<$crate::KeyRange>,
        ) -> $crate::requests::DeleteRequest<'_, Self> {
            $crate::request_methods!(@either $($public)? { $crate::Store::delete(self, keys) } else {
                let delete = $crate::Delete { keys: keys.into(), prev_kv: false };
                $crate::requests::DeleteRequest::new(self, delete)
            })
        }

        /// Compares keys, then runs one of two lists of operations, all at one revision. If a
        /// condition does not hold, the call succeeds and
        /// [`TxnResult::succeeded`]($crate::TxnResult::succeeded) is false.
        ///
        /// ```no_run
        /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
        /// # use quorate_client as quorate;
        /// use quorate::{Compare, Op};
        ///
        /// let answer = store.txn().when(Compare::missing("seat")).then(Op::put("seat", "ann")).await?;
        /// println!("the seat was free: {}", answer.result.succeeded);
        /// # Ok(()) }
        /// ```
        ///
        /// # Errors
        /// The same as for [`put`](Self::put).
        $($public)? fn txn(&self) -> $crate::requests::TxnRequest<'_, Self> {
            $crate::request_methods!(@either $($public)? { $crate::Store::txn(self) } else {
                $crate::requests::TxnRequest::new(self, $crate::Txn::default())
            })
        }

        /// Streams the changes to one key or a range of keys. Each change arrives exactly once, in
        /// revision order. The watch exists once the request has been awaited. A client resumes the stream
        /// on another member if it loses the current one.
        ///
        /// The first item is [`WatchUpdate::Created`]($crate::WatchUpdate::Created), and the changes follow it.
        ///
        /// ```no_run
        /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
        /// use futures::StreamExt;
        /// # use quorate_client as quorate;
        /// use quorate::{KeyRange, WatchUpdate};
        ///
        /// let mut updates = store.watch(KeyRange::prefix("users/")).await?;
        /// while let Some(update) = updates.next().await {
        ///     if let WatchUpdate::Events { events, .. } = update? {
        ///         println!("{events:?}");
        ///     }
        /// }
        /// # Ok(()) }
        /// ```
        ///
        /// # Errors
        /// The request fails if it is invalid, or if no member starts the watch. The stream ends with
        /// [`Error::Compacted`]($crate::Error::Compacted) if the next change was compacted before it
        /// was delivered.
        $($public)? fn watch(
            &self,
            keys: impl Into<$crate::KeyRange>,
        ) -> $crate::requests::WatchRequest<'_, Self> {
            $crate::request_methods!(@either $($public)? { $crate::Store::watch(self, keys) } else {
                $crate::requests::WatchRequest::new(self, keys.into())
            })
        }

        /// Copies all keys under a prefix into memory, and keeps the copy up to date. See [`Mirror`]($crate::Mirror).
        ///
        /// # Errors
        /// The same as for [`range`](Self::range), and [`Error::TooLarge`]($crate::Error::TooLarge) if the keys exceed the
        /// mirror's memory limit.
        $($public)? fn mirror(&self, prefix: impl $crate::IntoBytes) -> $crate::requests::MirrorRequest<'_, Self> {
            $crate::request_methods!(@either $($public)? { $crate::Store::mirror(self, prefix) } else {
                $crate::requests::MirrorRequest::new(self, prefix.into_bytes())
            })
        }

        /// Puts a key, and keeps it until the returned [`Registration`]($crate::recipes::Registration) is
        /// dropped or this process dies. If the key expires in an outage or is deleted, it is put again.
        ///
        /// # Errors
        /// The same as for [`put`](Self::put). The user must be allowed to read and write the key.
        $($public)? fn register(
            &self,
            key: impl $crate::IntoBytes,
            value: impl $crate::IntoBytes,
        ) -> $crate::requests::RegisterRequest<'_, Self> {
            $crate::request_methods!(@either $($public)? { $crate::Store::register(self, key, value) } else {
                $crate::requests::RegisterRequest::new(self, key.into_bytes(), value.into_bytes())
            })
        }

        /// Grants a lease, and keeps it alive until the returned value is dropped. Keys that are attached to the lease are
        /// deleted then, or about `ttl` after this process dies.
        ///
        /// ```no_run
        /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
        /// # use std::time::Duration;
        /// let lease = store.lease(Duration::from_secs(10)).await?;
        /// store.put("workers/1", "10.0.0.1:9000").lease(lease.id()).await?;
        /// # Ok(()) }
        /// ```
        ///
        /// # Errors
        /// The same as for [`put`](Self::put). [`Error::Invalid`]($crate::Error::Invalid) if `ttl` is not between
        /// `limits.lease_ttl_min` and `limits.lease_ttl_max`.
        $($public)? fn lease(&self, ttl: std::time::Duration) -> $crate::requests::LeaseRequest<'_, Self> {
            $crate::request_methods!(@either $($public)? { $crate::Store::lease(self, ttl) } else {
                $crate::requests::LeaseRequest::new(self, ttl)
            })
        }

        /// Waits for a lock, and keeps its lease alive in the background. Dropping the returned
        /// guard releases the lock.
        ///
        /// ```no_run
        /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
        /// let lock = store.lock("locks/backup").await?;
        /// store.put("backup/status", "running").guarded(&lock).await?;
        /// lock.release().await?;
        /// # Ok(()) }
        /// ```
        ///
        /// # Errors
        /// [`Error::Deadline`]($crate::Error::Deadline) if the lock was not acquired within the
        /// time that [`LockRequest::wait`]($crate::requests::LockRequest::wait) allows.
        /// [`Error::is_not_acquired`]($crate::Error::is_not_acquired) tells it from other timeouts.
        /// [`Error::Refused`]($crate::Error::Refused) unless the user may read and write the prefix `NAME/`.
        $($public)? fn lock(&self, name: impl $crate::IntoBytes) -> $crate::requests::LockRequest<'_, Self> {
            $crate::request_methods!(@either $($public)? { $crate::Store::lock(self, name) } else {
                $crate::requests::LockRequest::new(self, name.into_bytes())
            })
        }

        /// Campaigns in an election, and returns once this process is the leader. The leader resigns when
        /// the returned value is dropped.
        ///
        /// ```no_run
        /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
        /// let leadership = store.elect("scheduler").value("10.0.0.1:9000").await?;
        /// leadership.lost().cancelled().await;
        /// println!("another process may now be the leader");
        /// # Ok(()) }
        /// ```
        ///
        /// # Errors
        /// The same as for [`lock`](Self::lock).
        $($public)? fn elect(&self, name: impl $crate::IntoBytes) -> $crate::requests::ElectRequest<'_, Self> {
            $crate::request_methods!(@either $($public)? { $crate::Store::elect(self, name) } else {
                $crate::requests::ElectRequest::new(self, name.into_bytes())
            })
        }

        /// Reads the current leader of an election, with the value that it has published.
        ///
        /// ```no_run
        /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
        /// if let Some(leader) = store.leader("scheduler").await?.leader {
        ///     println!("the scheduler is at {}", leader.text()?);
        /// }
        /// # Ok(()) }
        /// ```
        ///
        /// # Errors
        /// The same as for [`get`](Self::get).
        $($public)? fn leader(&self, name: impl $crate::IntoBytes) -> $crate::requests::LeaderRequest<'_, Self> {
            $crate::request_methods!(@either $($public)? { $crate::Store::leader(self, name) } else {
                $crate::requests::LeaderRequest::new(self, name.into_bytes())
            })
        }

        /// Waits until the cluster has a leader and a quorum, and serves linearizable reads through this
        /// handle. There is no time limit unless [`timeout`]($crate::requests::ReadyRequest::timeout)
        /// sets one.
        ///
        /// ```no_run
        /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
        /// store.ready().await?;
        /// store.put("workers/1", "started").await?;
        /// # Ok(()) }
        /// ```
        ///
        /// # Errors
        /// Fails if waiting cannot help, for example because an embedded member has stopped.
        $($public)? fn ready(&self) -> $crate::requests::ReadyRequest<'_, Self> {
            $crate::request_methods!(@either $($public)? { $crate::Store::ready(self) } else {
                $crate::requests::ReadyRequest::new(self)
            })
        }

        /// Returns a handle that reads and writes values of the type `T`, which it stores as JSON. Needs
        /// the feature `serde`.
        ///
        /// ```no_run
        /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
        /// let counters = store.typed::<u64>();
        /// let visits = counters.update("visits", |old| old.unwrap_or(0) + 1).await?.result;
        /// # Ok(()) }
        /// ```
        #[cfg(feature = "serde")]
        $($public)? fn typed<T>(&self) -> $crate::requests::typed::Typed<Self, T> {
            $crate::request_methods!(@either $($public)? { $crate::Store::typed(self) } else {
                $crate::requests::typed::Typed::new(self.clone())
            })
        }
    };
}

request_methods!(crate::Client);

/// A [`Client`](crate::Client) or an embedded `Node`. Code that is generic over this trait works with both. To choose one at
/// run time, use [`AnyStore`](crate::AnyStore).
///
/// ```no_run
/// # use quorate_client as quorate;
/// use quorate::{Error, Store};
///
/// struct Jobs<S: Store> {
///     store: S,
/// }
///
/// impl<S: Store> Jobs<S> {
///     async fn finish(&self) -> Result<(), Error> {
///         let lock = self.store.lock("locks/jobs").await?;
///         self.store.put("jobs/42", "done").guarded(&lock).await?;
///         Ok(())
///     }
/// }
/// ```
pub trait Store: crate::api::Api {
    request_methods!(@with);

    /// Streams all pairs of a range at one revision, like [`Client::scan`](crate::Client::scan).
    ///
    /// # Errors
    /// The same as for [`range`](Self::range).
    fn scan(
        &self,
        scan: Scan,
        consistency: Consistency,
        options: CallOptions,
    ) -> impl AsyncResult<ScanAnswer> {
        self.backend().scan(scan, consistency, options)
    }
}

impl<A: crate::api::Api> Store for A {}
