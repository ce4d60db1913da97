//! The arguments of `import`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use quorate_client::TlsFiles;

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
    /// Returns the TLS files for etcd, or `None` for a plaintext connection.
    pub(crate) fn etcd_tls(&self) -> Option<TlsFiles> {
        let [ca, cert, key] =
            [&self.etcd_ca, &self.etcd_cert, &self.etcd_key].map(|path| path.clone().unwrap_or_default());
        TlsFiles { ca, cert, key }.if_any()
    }
}
