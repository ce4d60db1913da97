//! The settings that name files and directories.

use std::path::Path;

use quorate_common::paths::absolute;

use crate::Config;

impl Config {
    /// Makes every path absolute, so that a later change of the working directory does not affect the member.
    #[doc(hidden)]
    pub fn with_absolute_paths(mut self) -> Config {
        for path in [
            &mut self.data_dir,
            &mut self.tls_cert,
            &mut self.tls_key,
            &mut self.tls_client_ca,
            &mut self.peer_tls_cert,
            &mut self.peer_tls_key,
            &mut self.peer_tls_ca,
            &mut self.audit_log,
        ] {
            *path = absolute(path);
        }
        let is_url = self.backup_to.contains("://");
        if !is_url && let Some(directory) = absolute(Path::new(&self.backup_to)).to_str() {
            self.backup_to = directory.to_owned();
        }
        self
    }
}
