//! The certificates of a run.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use quorate_client::TlsFiles;
use quorate_commands::launcher;

use crate::torture::TortureError;

/// A CA, a certificate for all members, and one for all clients: the launcher's, with the errors of a run.
#[derive(Clone, Debug)]
pub struct Certificates(launcher::Certificates);

impl Certificates {
    /// Generates the certificates in `dir`.
    ///
    /// # Errors
    /// Fails if `quorate cert` cannot generate a certificate.
    pub fn create(program: &Path, dir: PathBuf) -> Result<Certificates, TortureError> {
        let created = launcher::Certificates::create(program, dir);
        created.map(Certificates).map_err(TortureError::io("cannot generate certificates"))
    }

    /// Returns the TLS files for a client.
    pub fn for_clients(&self) -> TlsFiles {
        self.0.for_clients()
    }

    /// Adds the `serve` flags that require clients and peers to present certificates.
    pub fn add_to(&self, serve: &mut Command) {
        self.0.add_to(serve);
    }
}
