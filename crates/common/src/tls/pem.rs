//! A client's certificates in memory.

use std::{fmt, sync::Arc};

use super::{Certificates, TlsNet, client_config, files::Content};
use crate::env::Net;

/// A client's certificates as PEM text, for example from a secret manager. Unlike files, they are never reloaded.
///
/// Pass it to `ClientBuilder::tls_pem`.
#[derive(Clone)]
pub struct TlsPem {
    ca: Vec<u8>,
    identity: Option<(Vec<u8>, Vec<u8>)>,
}

impl TlsPem {
    /// Trusts the members whose certificates `ca` has signed.
    pub fn new(ca: impl AsRef<[u8]>) -> TlsPem {
        TlsPem { ca: ca.as_ref().to_vec(), identity: None }
    }

    /// Adds the client's own certificate and private key.
    #[must_use]
    pub fn identity(self, cert: impl AsRef<[u8]>, key: impl AsRef<[u8]>) -> TlsPem {
        TlsPem { identity: Some((cert.as_ref().to_vec(), key.as_ref().to_vec())), ..self }
    }

    /// Returns a network that encrypts the connections of `net` with these certificates.
    #[doc(hidden)]
    pub fn secure(self, net: Arc<dyn Net>) -> Result<TlsNet, String> {
        let identity = match self.identity {
            Some((cert, key)) => Some((
                parse("certificate", cert, Content::certificates)?,
                parse("private key", key, Content::private_key)?,
            )),
            None => None,
        };
        let certificates = Certificates { ca: parse("CA", self.ca, Content::certificates)?, identity };
        let config = Arc::new(client_config(&certificates).map_err(|error| error.to_string())?);
        Ok(TlsNet { net, config: Box::new(move || config.clone()), members_only: false, log: Arc::default() })
    }
}

fn parse<T>(what: &str, bytes: Vec<u8>, take: fn(Content) -> Result<T, String>) -> Result<T, String> {
    Content::new(bytes).and_then(take).map_err(|why| format!("cannot read the {what}: {why}"))
}

/// Leaves out the private key.
impl fmt::Debug for TlsPem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsPem").finish_non_exhaustive()
    }
}
