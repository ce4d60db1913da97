//! Streaming backups of a member's state.

use std::pin::Pin;

use bytes::Bytes;
use futures::{Stream, TryStreamExt, future::BoxFuture};
use quorate_types::{CallOptions, Consistency, Error, Evidence, Header};

use super::scan::{read_first, without_deadline};
use crate::{
    Client,
    connection::pipeline::Transport,
    pb::v1::{self, maintenance_client::MaintenanceClient},
};

/// A backup in progress. Returned by [`Client::backup`].
///
/// ```
/// # use quorate_client as quorate;
/// use quorate::{BackupAnswer, Revision};
///
/// fn covers(backup: &BackupAnswer, write: Revision) -> bool {
///     backup.header.revision >= write
/// }
/// ```
pub struct BackupAnswer {
    /// Identifies the member that serves the backup. The backup is at least as recent as `header.revision`.
    pub header: Header,
    /// The consistency level that was served, with its proof.
    pub evidence: Evidence,
    /// The parts of the backup file. The file is complete if the stream ends without an error. The member
    /// sends empty parts while it prepares the file.
    pub parts: BackupStream,
}

/// The parts of a backup, up to 1 MiB each. The stream ends after the first error.
///
/// ```
/// # use quorate_client as quorate;
/// use futures::TryStreamExt;
/// use quorate::{BackupStream, Bytes, Error};
///
/// async fn read_all(parts: BackupStream) -> Result<Vec<Bytes>, Error> {
///     parts.try_collect().await
/// }
/// ```
pub type BackupStream = Pin<Box<dyn Stream<Item = Result<Bytes, Error>> + Send>>;

impl Client {
    /// Streams a backup file of one member's state. `quorate restore` creates a new cluster from such a file.
    /// The timeout limits the wait for each part, not the whole backup.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client, mut file: std::fs::File)
    /// # -> Result<(), Box<dyn std::error::Error>> {
    /// # use std::io::Write;
    /// use futures::TryStreamExt;
    /// # use quorate_client as quorate;
    /// use quorate::{CallOptions, Consistency};
    ///
    /// let mut backup = client.backup(Consistency::default(), CallOptions::default()).await?;
    /// while let Some(part) = backup.parts.try_next().await? {
    ///     file.write_all(&part)?;
    /// }
    /// file.sync_all()?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The same as for [`Client::scan`]; `NoSpace` if the member has no space to prepare the file.
    pub fn backup(
        &self,
        consistency: Consistency,
        options: CallOptions,
    ) -> BoxFuture<'_, Result<BackupAnswer, Error>> {
        self.in_task(move |client| async move {
            let chunk_timeout = options.timeout.unwrap_or(client.inner.settings.timeout);
            let plan = client.plan_stream(consistency, options)?;
            let send = |to: Transport, request| async move {
                read_first(MaintenanceClient::new(to.channel).backup(without_deadline(request)).await?).await
            };
            let request = || v1::BackupRequest { consistency: Some(consistency.into()) };
            let answered = client.call(&plan, request, send).await?;
            let (first, rest) = answered.split_first("backup", chunk_timeout)?;
            let (header, evidence) =
                client.begin_stream(&rest.endpoint, first.header, first.evidence, consistency.level)?;
            let parts = rest.into_chunks().map_ok(|part| part.data);
            Ok(BackupAnswer { header, evidence, parts: Box::pin(parts) })
        })
    }
}
