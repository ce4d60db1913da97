//! Writes pairs from another store.

use futures::future::BoxFuture;
use quorate_common::pb::convert::answer;
use quorate_types::{CallOptions, Error, WriteAnswer};

use crate::{
    Client,
    connection::pipeline::Transport,
    pb::v1::{ImportRequest, maintenance_client::MaintenanceClient},
};

impl Client {
    /// Sends `Maintenance.Import`, which keeps the revisions and versions of the pairs.
    ///
    /// # Errors
    /// The same as for a transaction; `ChangeRefused` until `quorate upgrade` has raised an older log format.
    #[doc(hidden)]
    pub fn import(&self, import: ImportRequest) -> BoxFuture<'_, Result<WriteAnswer<()>, Error>> {
        self.in_task(move |client| async move {
            let send = |to: Transport, request| async move {
                MaintenanceClient::new(to.channel).import(request).await
            };
            client.write(CallOptions::default(), &import, send, answer::import).await
        })
    }
}
