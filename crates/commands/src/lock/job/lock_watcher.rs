//! Lets the watchdog notice a broken lock while the holder is dead or stopped.

use std::{convert::identity, ffi::OsString, future::pending, path::Path, time::Duration};

use quorate_client::{Client, ClientBuilder, Credentials, TlsFiles, recipes::lock::entry_gone};
use quorate_types::{ClusterId, Error, Guard, Revision};
use serde::{Deserialize, Serialize};

use crate::{
    args::GlobalArgs,
    credentials::{PASSWORD, TOKEN, trim},
};

/// The holder's entry, and its access to the cluster. The watchdog reads this from standard input, because other
/// processes could find the credentials in its arguments or its environment.
#[derive(Deserialize, Serialize)]
pub(super) struct LockWatcher {
    owner_key: Vec<u8>,
    fencing_token: Revision,
    endpoints: Vec<String>,
    cluster_id: Option<ClusterId>,
    timeout: Duration,
    tls_files: Option<[OsString; 3]>,
    login: Option<(String, String)>,
    token: Option<String>,
    /// Where to find the new password or token if it has changed since the start.
    secret_file: Option<OsString>,
}

impl LockWatcher {
    pub fn new(global: &GlobalArgs, guard: Guard) -> Result<LockWatcher, Error> {
        let credentials = global.credentials()?;
        let login = credentials.as_ref().and_then(Credentials::as_password);
        let token = credentials.as_ref().and_then(Credentials::as_token);
        let secret_file = if login.is_some() { &global.password_file } else { &global.token_file };
        Ok(LockWatcher {
            owner_key: guard.owner_key.into(),
            fencing_token: guard.fencing_token,
            endpoints: global.endpoints.clone(),
            cluster_id: global.cluster_id(),
            timeout: global.timeout,
            tls_files: global.tls().map(|TlsFiles { ca, cert, key }| [ca, cert, key].map(Into::into)),
            login: login.map(|(user, password)| (user.to_owned(), password.expose().to_owned())),
            token: token.map(|token| token.expose().to_owned()),
            secret_file: secret_file.clone().map(Into::into),
        })
    }

    /// Connects to the cluster, and resolves when the entry is gone. Without a connection it never resolves.
    pub async fn lock_broken(&self, ttl: Duration) {
        let Ok(client) = self.client() else { return pending().await };
        let guard = Guard { owner_key: self.owner_key.clone().into(), fencing_token: self.fencing_token };
        entry_gone(&client, &guard, ttl).await;
    }

    fn credentials(&self) -> Option<Credentials> {
        let file = self.secret_file.as_ref().map(Path::new);
        Some(match self.login.clone() {
            Some((user, password)) => {
                PASSWORD.following(file, Credentials::password(user, password), identity)
            }
            None => TOKEN.following(file, Credentials::token(self.token.clone()?), trim),
        })
    }

    fn client(&self) -> Result<Client, Error> {
        let files = self.tls_files.clone().map(|files| files.map(Into::into));
        ClientBuilder::new(self.endpoints.clone())
            .cluster_id(self.cluster_id)
            .timeout(self.timeout)
            .tls(files.map(|[ca, cert, key]| TlsFiles { ca, cert, key }))
            .credentials(self.credentials())
            .build()
    }
}
