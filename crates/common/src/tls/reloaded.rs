//! Rebuilds a TLS configuration when its files change.

use std::{
    error::Error,
    sync::Arc,
    time::{Duration, SystemTime},
};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Certificates, TlsFiles, is_none};

/// The minimum interval between reads of the files.
const READ_INTERVAL: Duration = Duration::from_secs(1);

/// Creates a configuration from certificates.
pub type Configure<C> = fn(&Certificates) -> Result<C, Box<dyn Error + Send + Sync>>;

/// Fails with the reason and the remedy if the other side of a connection would refuse the certificate.
pub type Requirement = fn(&Certificates) -> Result<(), String>;

/// A TLS configuration that is rebuilt when its files change.
///
/// A certificate that the other side would refuse, such as an expired one, never replaces one that it would
/// accept.
pub struct Reloaded<C> {
    files: TlsFiles,
    configure: Configure<C>,
    requirement: Requirement,
    latest: Mutex<Latest<C>>,
}

struct Latest<C> {
    read_at: Instant,
    in_use: Certificates,
    /// Built from `in_use`.
    config: Arc<C>,
    /// Why the files are not in use, if they are not. Each reason is logged once.
    refusal: Option<String>,
}

impl<C> Reloaded<C> {
    /// Reads the files. They are used even if the other side would refuse the certificate: see
    /// [`Reloaded::check`].
    ///
    /// # Errors
    /// Fails if a file cannot be read or used. The error names the file.
    pub fn new(files: TlsFiles, configure: Configure<C>) -> Result<Reloaded<C>, String> {
        let files = files.with_absolute_paths();
        let in_use = files.read()?;
        let config = create(&files, configure, &in_use)?;
        let latest = Mutex::new(Latest { read_at: Instant::now(), in_use, config, refusal: None });
        Ok(Reloaded { files, configure, requirement: |_| Ok(()), latest })
    }

    /// Sets what the other side requires of the certificate, besides valid dates.
    pub fn requiring(self, requirement: Requirement) -> Reloaded<C> {
        Reloaded { requirement, ..self }
    }

    /// The files that are read.
    pub fn files(&self) -> &TlsFiles {
        &self.files
    }

    /// Returns the configuration for a new connection. Rereads the files at most once per second. If they are
    /// invalid, the previous configuration stays in use.
    pub fn current(&self) -> Arc<C> {
        let mut latest = self.latest.lock();
        if latest.read_at.elapsed() >= READ_INTERVAL {
            latest.read_at = Instant::now();
            let refusal = self.reload(&mut latest).err();
            if let Some(error) = refusal.as_ref().filter(|_| refusal != latest.refusal) {
                tracing::error!(target: super::LOG_TARGET, error, "cannot reload the TLS files; keeping the old ones");
            }
            latest.refusal = refusal;
        }
        latest.config.clone()
    }

    /// Checks the certificate that is in use.
    ///
    /// # Errors
    /// Fails with the reason and the remedy if the other side would refuse it now.
    pub fn check(&self) -> Result<(), String> {
        self.check_certificate(&self.latest.lock().in_use)
    }

    /// Puts changed files to use. Refused files are judged again each time, because a certificate can become
    /// valid without a change.
    fn reload(&self, latest: &mut Latest<C>) -> Result<(), String> {
        let read = self.files.read()?;
        if read == latest.in_use {
            return Ok(());
        }
        let config = create(&self.files, self.configure, &read)?;
        if self.check_certificate(&latest.in_use).is_ok() {
            self.check_certificate(&read).map_err(|why| format!("{}: {why}", self.files.cert.display()))?;
        }
        tracing::info!(target: super::LOG_TARGET, certificate = %self.files.cert.display(), "reloaded the TLS files");
        (latest.in_use, latest.config) = (read, config);
        Ok(())
    }

    fn check_certificate(&self, certificates: &Certificates) -> Result<(), String> {
        certificates.check_dates(SystemTime::now()).and_then(|()| (self.requirement)(certificates))
    }
}

fn create<C>(files: &TlsFiles, configure: Configure<C>, read: &Certificates) -> Result<Arc<C>, String> {
    let unusable = |error| {
        let paths = [&files.cert, &files.key, &files.ca].into_iter().filter(|path| !is_none(path));
        let paths: Vec<_> = paths.map(|path| path.display().to_string()).collect();
        format!("cannot use {}: {error}", paths.join(", "))
    };
    configure(read).map(Arc::new).map_err(unusable)
}
