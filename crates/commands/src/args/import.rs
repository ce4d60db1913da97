//! The arguments of `import`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use quorate_client::{Credentials, TlsFiles};
use quorate_types::{Error, Secret};

use crate::credentials::ETCD_PASSWORD;

/// Arguments of `import`.
#[derive(Debug, Args)]
pub struct ImportArgs {
    /// Members of the etcd cluster.
    #[arg(long, required = true, value_delimiter = ',', value_name = "HOST:PORT")]
    pub from_etcd: Vec<String>,
    /// Use TLS for etcd, and trust this CA.
    #[arg(long, value_name = "FILE")]
    etcd_ca: Option<PathBuf>,
    /// Client certificate for etcd.
    #[arg(long, requires_all = ["etcd_ca", "etcd_key"], value_name = "FILE")]
    etcd_cert: Option<PathBuf>,
    /// Private key of --etcd-cert.
    #[arg(long, requires = "etcd_cert", value_name = "FILE")]
    etcd_key: Option<PathBuf>,
    /// Log in to etcd as this user, who needs the role root.
    #[arg(long, value_name = "NAME")]
    etcd_user: Option<Secret>,
    /// File with the password of --etcd-user, or - for standard input [default: QUORATE_ETCD_PASSWORD, or ask]
    #[arg(long, requires = "etcd_user", value_name = "FILE")]
    etcd_password_file: Option<PathBuf>,
    /// Do not copy etcd's users and roles.
    #[arg(long)]
    pub(crate) no_users: bool,
    /// What to do with keys that etcd lacks, and that this import did not write [default: keep]
    #[arg(long, value_enum, value_name = "ACTION")]
    pub(crate) extra_keys: Option<ExtraKeys>,
}

/// What an import does with keys that are only in Quorate, and that it did not write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ExtraKeys {
    /// Leave them.
    Keep,
    /// Compare all keys, and delete every key that etcd does not have.
    Delete,
}

impl ImportArgs {
    /// Returns the user and the password for etcd. May ask on the terminal.
    pub(crate) fn etcd_credentials(&self) -> Result<Option<Credentials>, Error> {
        let read =
            |user: &Secret| ETCD_PASSWORD.credentials(user.expose(), self.etcd_password_file.as_deref());
        self.etcd_user.as_ref().map(read).transpose()
    }

    /// Returns the TLS files for etcd, or `None` for a plaintext connection.
    pub(crate) fn etcd_tls(&self) -> Option<TlsFiles> {
        let [ca, cert, key] =
            [&self.etcd_ca, &self.etcd_cert, &self.etcd_key].map(|path| path.clone().unwrap_or_default());
        TlsFiles { ca, cert, key }.if_any()
    }
}
