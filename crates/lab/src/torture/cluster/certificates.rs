//! Certificates for a run's members and clients, generated with `quorate cert` just as a user
//! would.

use std::{
    io,
    path::{Path, PathBuf},
    process::Command,
};

use quorate_client::TlsFiles;

use crate::torture::TortureError;

/// The address that all members and proxies listen on.
const HOST: &str = "127.0.0.1";
const CLIENT: &str = "client";

/// A CA, a certificate for all members, and one for all clients.
#[derive(Clone, Debug)]
pub struct Certificates(PathBuf);

impl Certificates {
    /// Generates the certificates in `dir`.
    ///
    /// # Errors
    /// Fails if `quorate cert` cannot generate a certificate.
    pub fn create(program: &Path, dir: PathBuf) -> Result<Certificates, TortureError> {
        for arguments in [&["ca"][..], &["member", HOST], &["client", CLIENT]] {
            let made = Command::new(program).arg("cert").args(arguments).arg("--dir").arg(&dir).output();
            let made = made.and_then(|done| match done.status.success() {
                true => Ok(()),
                false => Err(io::Error::other(String::from_utf8_lossy(&done.stderr).into_owned())),
            });
            made.map_err(TortureError::io("cannot generate certificates"))?;
        }
        Ok(Certificates(dir))
    }

    /// Returns the paths for the certificate `name`.
    fn files(&self, name: &str) -> TlsFiles {
        let path = |name: &str| self.0.join(format!("{name}.pem"));
        TlsFiles { ca: path("ca"), cert: path(name), key: path(&format!("{name}-key")) }
    }

    /// Returns the TLS files for a client.
    pub fn for_clients(&self) -> TlsFiles {
        self.files(CLIENT)
    }

    /// Adds the `serve` flags that require clients and peers to present certificates.
    pub fn add_to(&self, serve: &mut Command) {
        let TlsFiles { ca, cert, key } = self.files(HOST);
        for (ca_option, cert_option, key_option) in [
            ("--tls-client-ca", "--tls-cert", "--tls-key"),
            ("--peer-tls-ca", "--peer-tls-cert", "--peer-tls-key"),
        ] {
            serve.arg(ca_option).arg(&ca).arg(cert_option).arg(&cert).arg(key_option).arg(&key);
        }
    }
}
