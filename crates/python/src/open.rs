//! Turns Python's settings into those of a client or a member.

use std::sync::mpsc::{SyncSender, sync_channel};

use pyo3::prelude::*;
use quorate::{Config, Credentials, Error};
use serde_json::{Map, Value, json};
use tokio::sync::mpsc;

use crate::{
    failure::{Failure, invalid},
    feed::Feed,
    fork::ProcessLocal,
    worker::Worker,
};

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

/// Reads a member's settings from a JSON object.
pub fn config(text: &str) -> Result<Config, Failure> {
    let settings: Map<String, Value> = serde_json::from_str(text).map_err(invalid)?;
    // serde does not name the field whose value it refuses.
    for (name, value) in &settings {
        let alone = serde_json::from_value::<Config>(json!({ name: value }));
        alone.map_err(|why| invalid(format!("setting {name}: {why}")))?;
    }
    serde_json::from_value(settings.into()).map_err(invalid)
}

/// Whether the settings ask for a port that only a `Server` opens.
pub fn serves(config: &Config) -> bool {
    [&config.advertised().client, &config.listen_client, &config.listen_probes]
        .iter()
        .any(|set| !set.is_empty())
}
