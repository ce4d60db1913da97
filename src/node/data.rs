//! Operations on much of a member's data at once: scans, hashes, backups and defragmentation.

use std::collections::BTreeMap;

use crate::{
    BackupAnswer, CallOptions, Consistency, Error, LeaseId, LeaseOwner, Node, Revision, Scan, ScanAnswer,
    StateHash,
};
use quorate_client::backend::Handle;

impl Node {
    /// Reads a range of any size at one revision: the requested one, or the newest. The header reports
    /// which revision was read.
    ///
    /// The timeout applies to each chunk, not to the whole scan.
    ///
    /// ```no_run
    /// # async fn example(node: quorate::Node) -> Result<(), quorate::Error> {
    /// use futures::TryStreamExt;
    /// use quorate::{CallOptions, Consistency, KeyRange, Scan};
    ///
    /// let users = Scan { keys: KeyRange::prefix("users/"), revision: 0, keys_only: false };
    /// let mut scan = node.scan(users, Consistency::default(), CallOptions::default()).await?;
    /// while let Some(chunk) = scan.chunks.try_next().await? {
    ///     println!("{} more users at revision {}", chunk.len(), scan.header.revision);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// A running scan can continue for up to a minute after its revision was compacted. After that, or if a
    /// snapshot has replaced this member's state, the stream ends with [`Error::Compacted`].
    pub async fn scan(
        &self,
        scan: Scan,
        consistency: Consistency,
        options: CallOptions,
    ) -> Result<ScanAnswer, Error> {
        self.backend().scan(scan, consistency, options).await
    }

    /// Says which user has granted each lease or opened each session. Leases that no user has granted are left out.
    ///
    /// ```no_run
    /// # async fn example(node: quorate::Node) -> Result<(), quorate::Error> {
    /// for (lease, owner) in node.lease_owners(Default::default()).await? {
    ///     println!("{lease}: {owner:?}");
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The same as for a linearizable read.
    pub async fn lease_owners(&self, options: CallOptions) -> Result<BTreeMap<LeaseId, LeaseOwner>, Error> {
        self.embedded.read(Consistency::default(), options, |node, options| node.lease_owners(options)).await
    }

    /// Hashes all data that is visible at a revision. 0 means the newest revision that this member
    /// has applied. Members with equal data return equal hashes.
    ///
    /// ```no_run
    /// # async fn example(node: quorate::Node, other: quorate::Node) -> Result<(), quorate::Error> {
    /// let ours = node.state_hash(0).await?;
    /// let theirs = other.state_hash(ours.revision).await?;
    /// assert_eq!(ours.hash, theirs.hash, "the members have diverged");
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Error::Compacted`] or [`Error::FutureRevision`] if the revision cannot be read.
    /// [`Error::Deadline`] if the request is queued behind other hashes or large reads for longer than
    /// [`Config::default_timeout`](quorate_config::Config::default_timeout).
    pub async fn state_hash(&self, revision: Revision) -> Result<StateHash, Error> {
        self.embedded.call(CallOptions::default(), move |node, _| node.state_hash(revision)).await
    }

    /// Streams this member's state as a backup file. The backup is taken at a single revision, no older than
    /// the one in the header. Parts are empty while the member prepares the file.
    ///
    /// The timeout applies to each part, not to the whole backup. The backup fails if the caller reads too
    /// slowly: it must sustain 128 KiB per second, and may fall at most a minute behind that pace. It also
    /// fails if the member shuts down. Dropping the stream cancels the backup.
    ///
    /// ```no_run
    /// # async fn example(node: quorate::Node, mut file: std::fs::File)
    /// # -> Result<(), Box<dyn std::error::Error>> {
    /// # use std::io::Write;
    /// use futures::TryStreamExt;
    /// use quorate::{CallOptions, Consistency};
    ///
    /// let mut backup = node.backup(Consistency::default(), CallOptions::default()).await?;
    /// while let Some(part) = backup.parts.try_next().await? {
    ///     file.write_all(&part)?;
    /// }
    /// file.sync_all()?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Error::NoSpace`] if a snapshot might not fit on this member's disk. [`Error::Overloaded`] while
    /// another caller's backup is running, because each backup can pin a whole snapshot on disk.
    pub async fn backup(
        &self,
        consistency: Consistency,
        options: CallOptions,
    ) -> Result<BackupAnswer, Error> {
        self.embedded
            .stream(consistency, options, move |node, options| node.backup(consistency, options))
            .await
    }

    /// Returns the space of deleted and compacted data to the file system, on this member only. The member keeps
    /// serving meanwhile. It also does this by itself once its files are mostly waste.
    ///
    /// # Errors
    /// [`Error::NoSpace`] if a copy of the remaining data does not fit on the disk. [`Error::Deadline`] if the work
    /// takes longer than the timeout; it then continues.
    pub async fn defragment(&self, options: CallOptions) -> Result<(), Error> {
        self.embedded.once(|node| node.defragment(options)).await
    }
}
