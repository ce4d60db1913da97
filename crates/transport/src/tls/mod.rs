//! Accepts TLS connections, and tells rejected clients what went wrong.

mod expiry;

use std::{
    error::Error,
    io,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use quorate_common::{
    env::{BoxIo, Net},
    tls::{
        Certificates, LogLimit, Reloaded, TlsFiles, TlsNet, Usage, check_member, client_config, explain,
        provider, user_name,
    },
};
use quorate_types::{caller::Caller, phrases::NEEDS_TLS};
use rustls::{
    ClientConfig, RootCertStore, ServerConfig, ServerConnection,
    client::verify_server_cert_signed_by_trust_anchor,
    pki_types::UnixTime,
    server::{NoServerSessionStorage, ParsedCertificate},
    sign::SingleCertAndKey,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt, copy, sink},
    time::sleep,
};
use tokio_rustls::TlsAcceptor;

use super::connection::{Counted, HTTP2_PREFIX};

/// The type of the first record of every TLS connection. No plaintext HTTP request begins with it.
const TLS_PREFIX: &[u8] = &[22];

/// The ALPN identifier for HTTP/2.
const HTTP2: &[u8] = b"h2";

/// How long to wait for a plaintext client to send its first call.
const CALL_TIME: Duration = Duration::from_millis(100);

/// The log's reason for refusing clients that speak plain HTTP.
const NO_TLS: &str = "the client does not speak TLS: give it the CA, and an https:// address";

/// Accepts TLS connections on a port.
pub struct Acceptor {
    current: Reloaded<Current>,
    /// Whether only members may connect.
    members_only: bool,
    /// Limits the log of TLS errors, such as refused certificates.
    log: LogLimit,
    /// Limits the log of other refusals, so that a prober that only connects does not hide TLS errors.
    other_log: LogLimit,
}

/// The configuration built from the current certificate files.
struct Current {
    server: Arc<ServerConfig>,
    /// The configuration for connections to other members. It presents the same certificate as `server`.
    client: Arc<ClientConfig>,
    trusted: Arc<RootCertStore>,
    ca_expiry: Option<SystemTime>,
    expiry: SystemTime,
    /// The result of [`check_usages`].
    usages: Result<(), String>,
}

impl Acceptor {
    /// Creates an acceptor for clients. If `files` includes a CA, each client must present a
    /// certificate signed by that CA.
    ///
    /// # Errors
    /// Fails if a file cannot be used. The error names the file.
    pub fn for_clients(files: TlsFiles) -> Result<Acceptor, String> {
        Ok(Acceptor {
            current: Reloaded::new(files, configure)?,
            members_only: false,
            log: LogLimit::default(),
            other_log: LogLimit::default(),
        })
    }

    /// Creates an acceptor that admits only members. The same CA can safely sign client certificates too:
    /// this acceptor requires a certificate that lists server authentication as a usage, and only members have
    /// one.
    ///
    /// # Errors
    /// Fails if a file cannot be used. The error names the file.
    pub fn for_members(files: TlsFiles) -> Result<Acceptor, String> {
        let current = Reloaded::new(files, configure)?.requiring(check_usages);
        Ok(Acceptor { current, members_only: true, log: LogLimit::default(), other_log: LogLimit::default() })
    }

    /// Encrypts the connections that `net` opens to other members, with this acceptor's certificates.
    pub fn dialling_members(self: Arc<Self>, net: Arc<dyn Net>) -> TlsNet {
        TlsNet::to_members(net, move || self.current.current().client.clone())
    }

    /// Checks that other members would take this acceptor's own certificate for a member's.
    ///
    /// # Errors
    /// Fails with the file, the reason and the remedy.
    pub fn check_own_usages(&self) -> Result<(), String> {
        let usages = self.current.current().usages.clone();
        usages.map_err(|why| format!("{}: {why}", self.current.files().cert.display()))
    }

    /// Performs the TLS handshake. Returns the stream and whether the client negotiated HTTP/2.
    ///
    /// # Errors
    /// Fails if the client is refused. The error is returned only after the client has disconnected, so the
    /// caller must apply a timeout.
    pub async fn accept<IO>(&self, mut io: Counted<IO>) -> io::Result<(BoxIo, bool)>
    where
        IO: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        if !io.begins_with(TLS_PREFIX).await? {
            let answer = plain_answer(io.begins_with(HTTP2_PREFIX).await?);
            // Wait for the client to send a call: it shows this error only if it has a call in flight.
            sleep(CALL_TIME).await;
            io.write_all(&answer).await?;
            return Err(self.refuse(io, io::Error::other(NO_TLS)).await);
        }

        let current = self.current.current();
        let accepting = TlsAcceptor::from(current.server.clone()).accept(io);
        let stream = match accepting.into_fallible().await {
            Ok(stream) => stream,
            Err((error, io)) => return Err(self.refuse(io, explain(error)).await),
        };

        // The handshake accepts a client's certificate too, so a member's is told apart afterwards.
        let (counted, session) = stream.get_ref();
        if self.members_only
            && let Err(error) = check_peer(session, &current.trusted)
        {
            return Err(self.refuse(stream.into_inner().0, error).await);
        }

        if let Some(user) = session.peer_certificates().and_then(|chain| user_name(chain.first()?)) {
            counted.connection.certified.get_or_init(|| Caller::user(user, None));
        }

        let is_http2 = session.alpn_protocol() == Some(HTTP2);
        Ok((BoxIo::new(stream), is_http2))
    }

    /// Logs why a client is refused, and waits for the client to disconnect. If the member closed the
    /// connection first, the client could miss the refusal.
    async fn refuse<IO>(&self, mut io: Counted<IO>, error: io::Error) -> io::Error
    where
        IO: AsyncRead + AsyncWrite + Unpin,
    {
        let log = if error.kind() == io::ErrorKind::InvalidData { &self.log } else { &self.other_log };
        if log.allows() {
            let client = io.connection.address.map(quorate_telemetry::events::display);
            quorate_telemetry::warn!(client, %error, "refused a connection; similar failures are temporarily suppressed");
        }

        // The client may have already closed the connection.
        let _ = io.shutdown().await;
        let _ = copy(&mut io, &mut sink()).await;
        error
    }
}

fn configure(certificates: &Certificates) -> Result<Current, Box<dyn Error + Send + Sync>> {
    let verifier = certificates.client_verifier()?;
    let identity = Arc::new(SingleCertAndKey::from(certificates.server_identity()?));

    let server = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
    let mut server = server.with_client_cert_verifier(verifier).with_cert_resolver(identity);
    // Disable session resumption, because it does not check whether the client's certificate has expired.
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server.alpn_protocols = vec![HTTP2.to_vec(), b"http/1.1".to_vec()];

    Ok(Current {
        server: Arc::new(server),
        client: Arc::new(client_config(certificates)?),
        trusted: Arc::new(certificates.trusted()?),
        ca_expiry: certificates.ca_expiry(),
        expiry: certificates.validity().map_or(UNIX_EPOCH, |validity| validity.not_after),
        usages: check_usages(certificates),
    })
}

/// Fails unless this side's certificate lists the usages that other members require.
fn check_usages(certificates: &Certificates) -> Result<(), String> {
    if certificates.lists(Usage::Server) && certificates.lists(Usage::Client) {
        return Ok(());
    }
    Err("other members refuse this certificate, because its extended key usage does not list both serverAuth \
         and clientAuth, or it is a CA certificate: issue one that does, for example with `quorate cert member`"
        .to_owned())
}

/// Fails unless the other side of a connection has a member's certificate.
fn check_peer(session: &ServerConnection, trusted: &RootCertStore) -> io::Result<()> {
    check_member(session)?;
    check_issuers(session, trusted).map_err(|why| explain(io::Error::other(why)))
}

/// Fails if an intermediate CA of the peer's certificate may not issue certificates for servers.
fn check_issuers(session: &ServerConnection, trusted: &RootCertStore) -> Result<(), rustls::Error> {
    let Some([certificate, intermediates @ ..]) = session.peer_certificates() else {
        return Err(rustls::Error::NoCertificatesPresented);
    };
    verify_server_cert_signed_by_trust_anchor(
        &ParsedCertificate::try_from(certificate)?,
        trusted,
        intermediates,
        UnixTime::now(),
        provider().signature_verification_algorithms.all,
    )
}

/// Returns a plaintext response saying that the port requires TLS.
fn plain_answer(is_http2: bool) -> Vec<u8> {
    if !is_http2 {
        let headers = "HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\nconnection: close";
        return format!("{headers}\r\n\r\n{NEEDS_TLS}\n").into_bytes();
    }
    // RFC 9113 frames: length, type, flags and stream id. GOAWAY adds the last stream id and an error code.
    let settings = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    let go_away = [0, 0, 8 + NEEDS_TLS.len() as u8, 7, 0, 0, 0, 0, 0];
    let inadequate_security = [0, 0, 0, 0, 0, 0, 0, 12];
    [&settings[..], &go_away, &inadequate_security, NEEDS_TLS.as_bytes()].concat()
}

#[cfg(test)]
mod tests;
