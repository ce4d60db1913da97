//! TLS for clients and members: certificates that are reloaded when their files change, and a network that
//! encrypts the connections it opens.

use std::{
    error::Error,
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use rustls::{
    AlertDescription, CertificateError, ClientConfig, RootCertStore,
    crypto::{CryptoProvider, ring},
    pki_types::{
        CertificateDer, PrivateKeyDer, ServerName,
        pem::{self, PemObject},
    },
};
use tokio::{
    io::AsyncBufReadExt,
    time::{Instant, timeout},
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::env::{BoxIo, Listener, Net};

/// The minimum interval between reads of the files.
const READ_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum time to wait for a server's first bytes after the handshake. The wait must be bounded, because a
/// member behind a proxy may stay silent until the client has sent something.
const FIRST_BYTES_TIME_MAX: Duration = Duration::from_millis(200);

/// Minimum time between two log lines about failed handshakes.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The PEM files of one side of a TLS connection. An empty path means that the file is not used.
///
/// New connections pick up changes to the files within a second.
///
/// ```no_run
/// # async fn example() -> Result<(), quorate_client::Error> {
/// use quorate_client::{ClientBuilder, TlsFiles};
///
/// // With mutual TLS, the client presents a certificate too.
/// let files = TlsFiles { ca: "ca.pem".into(), cert: "client.pem".into(), key: "client.key".into() };
/// let client = ClientBuilder::new(["db1.example.com:7401"]).tls(files).build()?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// The trusted CA certificates. One of them must have signed the peer's certificate.
    pub ca: PathBuf,
    /// This side's certificate, followed by any intermediate CA certificates.
    pub cert: PathBuf,
    /// The private key for `cert`.
    pub key: PathBuf,
}

/// The contents of [`TlsFiles`].
#[derive(PartialEq, Eq)]
pub struct Certificates {
    ca: Vec<CertificateDer<'static>>,
    identity: Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)>,
}

impl TlsFiles {
    /// Returns the files, or `None` if all paths are empty, which means that TLS is off.
    ///
    /// ```
    /// # use quorate_client::TlsFiles;
    /// assert!(TlsFiles { ca: "ca.pem".into(), ..TlsFiles::default() }.if_any().is_some());
    /// assert!(TlsFiles::default().if_any().is_none());
    /// ```
    pub fn if_any(self) -> Option<TlsFiles> {
        (self != TlsFiles::default()).then_some(self)
    }

    fn read(&self) -> Result<Certificates, String> {
        let ca = if is_none(&self.ca) { Vec::new() } else { certificates(&self.ca)? };
        let identity = match (is_none(&self.cert), is_none(&self.key)) {
            (true, true) => None,
            (false, false) => {
                let key = PrivateKeyDer::from_pem_file(&self.key);
                Some((certificates(&self.cert)?, key.map_err(|error| unreadable(&self.key, &error))?))
            }
            _ => return Err("a certificate and its private key must be specified together".to_owned()),
        };
        Ok(Certificates { ca, identity })
    }
}

fn is_none(path: &Path) -> bool {
    path.as_os_str().is_empty()
}

/// Reads the certificates in a file. Fails if there are none.
fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let found = CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let found =
        found.and_then(|found| if found.is_empty() { Err(pem::Error::NoItemsFound) } else { Ok(found) });
    found.map_err(|error| unreadable(path, &error))
}

fn unreadable(path: &Path, error: &pem::Error) -> String {
    format!("cannot read {}: {error}", path.display())
}

impl Certificates {
    /// The CAs that this side trusts. Empty if there is no CA file.
    ///
    /// # Errors
    /// Fails if a certificate is malformed.
    pub fn trusted(&self) -> Result<RootCertStore, rustls::Error> {
        let mut trusted = RootCertStore::empty();
        self.ca.iter().try_for_each(|ca| trusted.add(ca.clone()))?;
        Ok(trusted)
    }

    /// This side's certificate chain and private key.
    pub fn identity(&self) -> Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)> {
        self.identity.as_ref().map(|(chain, key)| (chain.clone(), key.clone_key()))
    }
}

/// Returns the crypto provider. It is chosen explicitly because a program that embeds this library may link
/// other providers too.
#[allow(deprecated, reason = "`aws-lc-rs` has post-quantum algorithms but builds a large C library")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Creates a configuration from certificates.
pub type Configure<C> = fn(&Certificates) -> Result<C, Box<dyn Error + Send + Sync>>;

/// A TLS configuration that is rebuilt when its files change.
pub struct Reloaded<C> {
    files: TlsFiles,
    configure: Configure<C>,
    latest: Mutex<Latest<C>>,
}

struct Latest<C> {
    read_at: Instant,
    read: Result<Certificates, String>,
    /// Built from the most recent valid file contents.
    config: Arc<C>,
}

impl<C> Reloaded<C> {
    /// Reads the files.
    ///
    /// # Errors
    /// Fails if a file cannot be read or used. The error names the file.
    pub fn new(files: TlsFiles, configure: Configure<C>) -> Result<Reloaded<C>, String> {
        let read = files.read();
        let config = create(&files, configure, &read)?;
        Ok(Reloaded {
            files,
            configure,
            latest: Mutex::new(Latest { read_at: Instant::now(), read, config }),
        })
    }

    /// Returns the configuration for a new connection. Rereads the files at most once per second. If they are
    /// invalid, the previous configuration stays in use.
    pub fn current(&self) -> Arc<C> {
        let mut latest = self.latest.lock();
        if latest.read_at.elapsed() < READ_INTERVAL {
            return latest.config.clone();
        }
        latest.read_at = Instant::now();
        let read = self.files.read();
        if read != latest.read {
            match create(&self.files, self.configure, &read) {
                Ok(config) => {
                    tracing::info!(certificate = %self.files.cert.display(), "reloaded the TLS files");
                    latest.config = config;
                }
                Err(error) => tracing::error!(error, "cannot reload the TLS files; keeping the old ones"),
            }
            latest.read = read;
        }
        latest.config.clone()
    }
}

fn create<C>(
    files: &TlsFiles,
    configure: Configure<C>,
    read: &Result<Certificates, String>,
) -> Result<Arc<C>, String> {
    let unusable = |error| {
        let paths = [&files.cert, &files.key, &files.ca].into_iter().filter(|path| !is_none(path));
        let paths: Vec<_> = paths.map(|path| path.display().to_string()).collect();
        format!("cannot use {}: {error}", paths.join(", "))
    };
    configure(read.as_ref()?).map(Arc::new).map_err(unusable)
}

/// Rate-limits logging to one line every ten seconds.
#[derive(Default)]
pub struct LogLimit(Mutex<Option<Instant>>);

impl LogLimit {
    /// Whether a line may be logged now.
    pub fn allows(&self) -> bool {
        let mut last = self.0.lock();
        let allows = last.is_none_or(|last| last.elapsed() >= LOG_INTERVAL);
        if allows {
            *last = Some(Instant::now());
        }
        allows
    }
}

/// A network that encrypts the connections it opens. The peer's certificate must be valid for the host in the
/// address.
///
/// Accepted connections are returned before their TLS handshake, so that a slow handshake cannot delay the
/// next accept.
pub struct TlsNet {
    net: Arc<dyn Net>,
    config: Reloaded<ClientConfig>,
    log: Arc<LogLimit>,
}

impl TlsNet {
    /// Encrypts the connections of `net`.
    ///
    /// # Errors
    /// Fails if there is no CA, or a file cannot be used.
    pub fn new(net: Arc<dyn Net>, files: TlsFiles) -> Result<TlsNet, String> {
        if is_none(&files.ca) {
            return Err("a CA (--tls-ca) is required to verify certificates".to_owned());
        }
        Ok(TlsNet { net, config: Reloaded::new(files, configure)?, log: Arc::default() })
    }
}

fn configure(certificates: &Certificates) -> Result<ClientConfig, Box<dyn Error + Send + Sync>> {
    let config = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
    let config = config.with_root_certificates(certificates.trusted()?);
    let mut config = match certificates.identity() {
        Some((chain, key)) => config.with_client_auth_cert(chain, key)?,
        None => config.with_no_client_auth(),
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}

impl Net for TlsNet {
    /// Appends `addr` to each resolved address, because `dial` needs the host name.
    fn resolve(&self, addr: String) -> BoxFuture<'static, io::Result<Vec<String>>> {
        let resolving = self.net.resolve(addr.clone());
        Box::pin(
            async move { Ok(resolving.await?.into_iter().map(|found| format!("{found} {addr}")).collect()) },
        )
    }

    fn dial(&self, addr: String) -> BoxFuture<'static, io::Result<BoxIo>> {
        let (addr, named) = addr.split_once(' ').unwrap_or((&addr, &addr));
        let host = named.rsplit_once(':').map_or(named, |(host, _)| host).trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned());
        let (dialling, named) = (self.net.dial(addr.to_owned()), named.to_owned());
        let (tls, log) = (TlsConnector::from(self.config.current()), self.log.clone());
        Box::pin(async move {
            let name = name.map_err(io::Error::other)?;
            let opened = open(&tls, name, dialling.await?).await.map_err(explain);
            if let Err(error) = &opened
                && log.allows()
            {
                tracing::warn!(to = named, %error, "cannot open a TLS connection; similar failures are temporarily suppressed");
            }
            opened.map(BoxIo::new)
        })
    }

    fn listen(&self, addr: String) -> BoxFuture<'static, io::Result<Listener>> {
        self.net.listen(addr)
    }

    fn keepalive(&self) -> Duration {
        self.net.keepalive()
    }
}

/// Performs the TLS handshake. In TLS 1.3, the client finishes before the server has verified the client
/// certificate. HTTP/2 servers send first, so this function waits for the server's first bytes in order to
/// detect a rejected certificate.
async fn open(tls: &TlsConnector, name: ServerName<'static>, io: BoxIo) -> io::Result<TlsStream<BoxIo>> {
    let mut stream = tls.connect(name, io).await?;
    match timeout(FIRST_BYTES_TIME_MAX, stream.fill_buf()).await {
        Ok(Err(error)) => Err(error),
        Ok(Ok(_)) | Err(_) => Ok(stream),
    }
}

/// Rewrites common TLS errors as actionable messages. Returns other errors unchanged.
pub fn explain(error: io::Error) -> io::Error {
    let tls = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
    let why = match tls {
        Some(rustls::Error::InvalidMessage(_)) => "the other side does not speak TLS",
        Some(rustls::Error::NoCertificatesPresented) => "the other side presented no certificate",
        Some(rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        )) => "the other side's certificate was signed by another CA",
        Some(rustls::Error::AlertReceived(AlertDescription::CertificateRequired)) => {
            "the other side requires a certificate (--tls-cert, --tls-key)"
        }
        Some(rustls::Error::AlertReceived(AlertDescription::UnknownCA | AlertDescription::DecryptError)) => {
            "the other side does not trust the CA that signed this side's certificate"
        }
        _ => return error,
    };
    io::Error::new(error.kind(), why)
}
