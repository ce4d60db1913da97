//! Lets a client ask Python for a new password or token.

use std::sync::mpsc::{SyncSender, sync_channel};

use pyo3::prelude::*;
use quorate::{Credentials, Error};
use tokio::sync::mpsc;

use crate::{feed::Feed, fork::ProcessLocal, worker::Worker};

/// Asks a Python thread for a new password or token.
#[pyclass(frozen)]
pub struct SecretRequest(ProcessLocal<SyncSender<Option<String>>>);

#[pymethods]
impl SecretRequest {
    fn answer(&self, secret: Option<String>) -> PyResult<()> {
        let _ = self.0.get()?.try_send(secret);
        Ok(())
    }
}

/// Makes the credentials send a [`SecretRequest`] to the returned feed when they are refused.
pub fn reloading(credentials: Credentials, worker: &Worker) -> (Credentials, Feed) {
    // While Python's function hangs, one more request waits, and the others fail.
    let (requests, received) = mpsc::channel(1);
    let credentials = credentials.reload_with(move |refused| {
        let (reply, answer) = sync_channel(1);
        drop(requests.try_send(Ok::<_, Error>(SecretRequest(ProcessLocal::new(reply)))));
        Ok(answer.recv().ok().flatten().map_or_else(|| refused.clone(), Into::into))
    });
    (credentials, Feed::new(received, worker.closing().child_token(), None))
}
