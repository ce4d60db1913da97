//! Certificates for the members and their clients, generated with `quorate cert` just as a user would.

use std::{
    io,
    path::{Path, PathBuf},
    process::Command,
};

use quorate_client::TlsFiles;

use super::HOST;

/// The name of the clients' certificate.
const CLIENT: &str = "admin";

/// A directory with a CA, a certificate for all members, and one for all clients.
#[derive(Clone, Debug)]
pub struct Certificates(PathBuf);

impl Certificates {
    /// Names the certificates in `dir`, which need not exist yet.
    pub fn at(dir: PathBuf) -> Certificates {
        Certificates(dir)
    }

    /// Generates the certificates in `dir`, unless it already has them.
    ///
    /// # Errors
    /// Fails if `quorate cert` cannot generate a certificate.
    pub fn create(program: &Path, dir: PathBuf) -> io::Result<Certificates> {
        let certificates = Certificates(dir);
        // The clients' certificate is generated last.
        if !certificates.for_clients().cert.exists() {
            // Generated stubs check all members against one name (docs/api.md).
            let names = format!("{HOST},localhost,quorate");
            for arguments in [&["ca"][..], &["member", &names], &["client", CLIENT]] {
                certificates.generate(program, arguments)?;
            }
        }
        Ok(certificates)
    }

    fn generate(&self, program: &Path, arguments: &[&str]) -> io::Result<()> {
        let done = Command::new(program).arg("cert").args(arguments).arg("--dir").arg(&self.0).output()?;
        match done.status.success() {
            true => Ok(()),
            false => Err(io::Error::other(String::from_utf8_lossy(&done.stderr).trim_end())),
        }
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
