//! TLS for clients and members: certificates that are reloaded when their files change, and a network that
//! encrypts the connections it opens.

mod certificate;
mod explanation;
pub mod files;
mod identity;
mod pem;
mod reloaded;
mod self_signed;
mod subject;

use std::{
    error::Error,
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use futures::future::BoxFuture;
use rustls::{
    ClientConfig, CommonState, NamedGroup, RootCertStore,
    client::WebPkiServerVerifier,
    crypto::{CryptoProvider, ring},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName},
    server::{WebPkiClientVerifier, danger::ClientCertVerifier},
    sign::{CertifiedKey, SingleCertAndKey},
};
use tokio::{io::AsyncBufReadExt, time::timeout};
use tokio_rustls::{TlsConnector, client::TlsStream};

use self::self_signed::OrTrusted;
pub use self::{
    certificate::{Usage, Validity},
    explanation::explain,
    pem::TlsPem,
    reloaded::{Configure, Reloaded, Requirement},
    subject::user_name,
};
use crate::env::{BoxIo, Listener, Net};
pub use crate::log_limit::LogLimit;

/// The public path of this module, by which users filter the log.
const LOG_TARGET: &str = "quorate_client::tls";

/// Maximum time to wait for a server's first bytes after the handshake. The wait must be bounded, because a
/// member behind a proxy may stay silent until the client has sent something.
const FIRST_BYTES_TIME_MAX: Duration = Duration::from_millis(200);

/// The files of one side of a TLS connection, in PEM or DER. An empty path means that the file is not used.
///
/// New connections pick up changes to the files within a second. A certificate that has expired, or is not
/// valid yet, does not replace a valid one.
///
/// A client passes it to `ClientBuilder::tls`.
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
    /// # use quorate_common::tls::TlsFiles;
    /// assert!(TlsFiles { ca: "ca.pem".into(), ..TlsFiles::default() }.if_any().is_some());
    /// assert!(TlsFiles::default().if_any().is_none());
    /// ```
    pub fn if_any(self) -> Option<TlsFiles> {
        (self != TlsFiles::default()).then_some(self)
    }

    /// Returns the same files, with paths that do not depend on the working directory.
    #[doc(hidden)]
    pub fn with_absolute_paths(self) -> TlsFiles {
        let [ca, cert, key] = [self.ca, self.cert, self.key].map(|path| crate::paths::absolute(&path));
        TlsFiles { ca, cert, key }
    }

    /// Returns the user whom the certificate names, if there is a certificate that can be read.
    pub fn user(&self) -> Option<String> {
        user_name(files::certificates(&self.cert).ok()?.first()?)
    }

    fn read(&self) -> Result<Certificates, String> {
        let ca = if is_none(&self.ca) { Vec::new() } else { files::certificates(&self.ca)? };
        let identity = match (is_none(&self.cert), is_none(&self.key)) {
            (true, true) => None,
            (false, false) => Some(self.read_identity()?),
            _ => return Err("a certificate and its private key must be specified together".to_owned()),
        };
        Ok(Certificates { ca, identity })
    }

    fn read_identity(&self) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), String> {
        let (chain, key) = (files::certificates(&self.cert)?, files::private_key(&self.key)?);
        let paired = identity::pair(chain, key.clone_key()).map_err(|why| {
            format!("cannot use {} with {}: {why}", self.cert.display(), self.key.display())
        })?;
        Ok((paired.cert, key))
    }
}

fn is_none(path: &Path) -> bool {
    path.as_os_str().is_empty()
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

    fn roots(&self) -> Result<Arc<RootCertStore>, &'static str> {
        self.trusted().map(Arc::new).map_err(|_| "a certificate in the CA file is damaged: copy it again")
    }

    /// Returns the verifier for the certificates of clients. Without a CA file, it asks for none.
    ///
    /// # Errors
    /// Fails if a CA's certificate is malformed.
    pub fn client_verifier(&self) -> Result<Arc<dyn ClientCertVerifier>, Box<dyn Error + Send + Sync>> {
        if self.ca.is_empty() {
            return Ok(WebPkiClientVerifier::no_client_auth());
        }
        let verifier = WebPkiClientVerifier::builder_with_provider(self.roots()?, provider()).build()?;
        Ok(Arc::new(OrTrusted { verifier, trusted: self.ca.clone() }))
    }

    /// Returns this side's certificate chain and private key, for a server.
    ///
    /// # Errors
    /// Fails with the cause and the remedy if there is no certificate, or if no client could read it.
    pub fn server_identity(&self) -> Result<CertifiedKey, String> {
        let (chain, key) = self.identity().ok_or("no certificate is configured")?;
        chain.first().map_or(Ok(()), identity::check_readable)?;
        identity::pair(chain, key)
    }

    /// When the first of the trusted CAs expires. `None` if there is no CA file, or its dates cannot be read.
    pub fn ca_expiry(&self) -> Option<SystemTime> {
        self.ca.chunks(1).filter_map(Validity::of_chain).map(|validity| validity.not_after).min()
    }

    /// This side's certificate chain and private key.
    pub fn identity(&self) -> Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)> {
        self.identity.as_ref().map(|(chain, key)| (chain.clone(), key.clone_key()))
    }

    /// The period in which this side's certificate chain is valid. `None` if there is no certificate, or if it
    /// is never valid.
    pub fn validity(&self) -> Option<Validity> {
        Validity::of_chain(&self.identity.as_ref()?.0)
    }

    /// Whether this side's certificate lists `usage`.
    pub fn lists(&self, usage: Usage) -> bool {
        let own = self.identity.as_ref().and_then(|(chain, _)| chain.first());
        own.is_some_and(|own| usage.is_listed_in(own))
    }

    fn check_dates(&self, now: SystemTime) -> Result<(), String> {
        self.identity
            .as_ref()
            .and_then(|(chain, _)| chain.first())
            .map_or(Ok(()), identity::check_readable)?;
        match (&self.identity, self.validity()) {
            (None, _) => Ok(()),
            (_, Some(validity)) => validity.check(now),
            (_, None) => Err("the certificate expired before it began, or is malformed: renew it".to_owned()),
        }
    }
}

/// Returns the crypto provider. It is chosen explicitly because a program that embeds this library may link
/// other providers too.
#[allow(deprecated, reason = "`aws-lc-rs` has post-quantum algorithms but builds a large C library")]
pub fn provider() -> Arc<CryptoProvider> {
    let mut provider = ring::default_provider();
    // Put X25519 first. The default, P-384, is slow in ring, so handshakes with a busy member can time out.
    provider.kx_groups.sort_by_key(|group| group.name() != NamedGroup::X25519);
    Arc::new(provider)
}

/// A network that encrypts the connections it opens. The peer's certificate must be valid for the host in the
/// address.
///
/// Accepted connections are returned before their TLS handshake, so that a slow handshake cannot delay the
/// next accept.
pub struct TlsNet {
    net: Arc<dyn Net>,
    /// Returns the configuration for a new connection.
    config: Box<dyn Fn() -> Arc<ClientConfig> + Send + Sync>,
    /// Whether the other side must pass [`check_member`].
    members_only: bool,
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
        let config = Reloaded::new(files, client_config)?;
        Ok(TlsNet {
            net,
            config: Box::new(move || config.current()),
            members_only: false,
            log: Arc::default(),
        })
    }

    /// Encrypts the connections of `net` to peer ports, where the other side must pass [`check_member`].
    /// `config` is called for each connection.
    pub fn to_members(
        net: Arc<dyn Net>,
        config: impl Fn() -> Arc<ClientConfig> + Send + Sync + 'static,
    ) -> TlsNet {
        TlsNet { net, config: Box::new(config), members_only: true, log: Arc::default() }
    }
}

/// Checks that the other side of a completed handshake is a member. The same CA may sign the certificates of
/// clients, so a member's must list [`Usage::Server`].
///
/// # Errors
/// Fails if the other side presented any other certificate, or none.
pub fn check_member(session: &CommonState) -> io::Result<()> {
    match session.peer_certificates() {
        Some([own, ..]) if Usage::Server.is_listed_in(own) => Ok(()),
        _ => Err(io::Error::other(
            "the other side's certificate is not a member's: its extended key usage does not list server \
             authentication (serverAuth)",
        )),
    }
}

/// Creates the configuration for the side that opens a connection.
///
/// # Errors
/// Fails if a certificate is malformed, or does not match its key.
pub fn client_config(certificates: &Certificates) -> Result<ClientConfig, Box<dyn Error + Send + Sync>> {
    let config = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
    let config = match certificates.ca.is_empty() {
        // A port for clients may have no CA, and then opens no connections.
        true => config.with_root_certificates(RootCertStore::empty()),
        false => {
            let verifier = WebPkiServerVerifier::builder_with_provider(certificates.roots()?, provider());
            let verifier = OrTrusted { verifier: verifier.build()?, trusted: certificates.ca.clone() };
            config.dangerous().with_custom_certificate_verifier(Arc::new(verifier))
        }
    };
    let mut config = match certificates.identity() {
        Some((chain, key)) => {
            config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity::pair(chain, key)?)))
        }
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
        // An absolute name ends with a dot, which names in certificates do not have.
        let name = ServerName::try_from(host.trim_end_matches('.').to_owned());
        let (dialling, named) = (self.net.dial(addr.to_owned()), named.to_owned());
        let (tls, log) = (TlsConnector::from((self.config)()), self.log.clone());
        let check = if self.members_only { check_member } else { |_: &_| Ok(()) };
        Box::pin(async move {
            let invalid = |_| io::Error::other("no certificate can be valid for this host name: use another");
            let name = name.map_err(invalid)?;
            let opened = open(&tls, name, dialling.await?).await.map_err(explain);
            let opened = opened.and_then(|stream| check(stream.get_ref().1).map(|()| stream));
            if let Err(error) = &opened
                && log.allows()
            {
                tracing::warn!(target: LOG_TARGET, to = named, %error, "cannot open a TLS connection; similar failures are temporarily suppressed");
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
