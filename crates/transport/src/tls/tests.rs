use std::{fs, time::Duration};

use quorate_common::{
    env::{Net, Tcp},
    tls::TlsNet,
};
use rcgen::{
    BasicConstraints, CertificateParams,
    ExtendedKeyUsagePurpose::{self, Any, ClientAuth, ServerAuth},
    IsCa, Issuer, KeyPair,
};
use tempfile::TempDir;
use tokio::{
    io::AsyncReadExt,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    super::{
        Connections, Limits, Settings,
        connection::serve,
        connections::Connection,
        memory::Memory,
        tests::{SETTINGS, done},
    },
    *,
};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// A CA with the certificates of a member and of a client.
struct Ca {
    dir: TempDir,
    issuer: Issuer<'static, KeyPair>,
    /// The certificate of this CA, if it is an intermediate one.
    chain: String,
}

/// Returns the parameters of a certificate for 127.0.0.1.
fn with_usages(usages: &[ExtendedKeyUsagePurpose]) -> CertificateParams {
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).expect("an address");
    params.extended_key_usages = usages.to_vec();
    params
}

fn member() -> CertificateParams {
    with_usages(&[ServerAuth, ClientAuth])
}

fn authority(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(rcgen::DnType::CommonName, name);
    params
}

fn valid(mut params: CertificateParams, from: SystemTime, until: SystemTime) -> CertificateParams {
    (params.not_before, params.not_after) = (from.into(), until.into());
    params
}

/// The current time in whole seconds, as in a certificate.
fn now() -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(UnixTime::now().as_secs())
}

impl Ca {
    fn new(name: &str) -> Ca {
        let dir = tempfile::tempdir().expect("a directory");
        let (params, key) = (authority(name), KeyPair::generate().expect("a key"));
        fs::write(dir.path().join("ca.pem"), params.self_signed(&key).expect("signed").pem())
            .expect("written");
        let ca = Ca { dir, issuer: Issuer::new(params, key), chain: String::new() };
        ca.issue("member", member());
        ca.issue("client", with_usages(&[ClientAuth]));
        ca
    }

    /// Makes a new intermediate CA sign the next certificates.
    fn delegate(&mut self, params: CertificateParams) {
        let key = KeyPair::generate().expect("a key");
        self.chain.insert_str(0, &params.signed_by(&key, &self.issuer).expect("signed").pem());
        self.issuer = Issuer::new(params, key);
    }

    /// Writes or replaces the files of a certificate.
    fn issue(&self, name: &str, params: CertificateParams) -> TlsFiles {
        let (files, key) = (self.files(name, self), KeyPair::generate().expect("a key"));
        let certificate = params.signed_by(&key, &self.issuer).expect("signed").pem();
        fs::write(&files.cert, certificate + &self.chain).expect("written");
        fs::write(&files.key, key.serialize_pem()).expect("written");
        files
    }

    /// Returns the TLS files for `member` or `client`, with `ca` as the trust root.
    fn files(&self, name: &str, ca: &Ca) -> TlsFiles {
        let path = |file: String| self.dir.path().join(file);
        TlsFiles {
            ca: ca.dir.path().join("ca.pem"),
            cert: path(format!("{name}.pem")),
            key: path(format!("{name}-key.pem")),
        }
    }
}

fn counted(io: BoxIo) -> Counted<BoxIo> {
    Counted::new(io, Arc::new(Connection::new(Arc::new(Memory::new("limits.test", 1 << 20)), None)))
}

/// Connects to an acceptor. Returns what each side reports.
async fn connect(acceptor: Acceptor, client: TlsFiles) -> (String, String) {
    connect_over(TlsNet::new(Arc::new(Tcp), client).expect("usable files"), acceptor).await
}

async fn connect_over(net: TlsNet, acceptor: Acceptor) -> (String, String) {
    let mut listener = Tcp.listen("127.0.0.1:0".to_owned()).await.expect("a port");
    let dialling = async {
        // TLS 1.3 reports that a certificate is refused only when the client reads.
        let mut io = net.dial(listener.addr.to_string()).await?;
        io.read_u8().await
    };
    let accepting = async {
        let io = futures::StreamExt::next(&mut listener.incoming).await.expect("a connection")?;
        let (mut io, is_http2) = acceptor.accept(counted(io)).await?;
        assert!(is_http2);
        io.write_u8(1).await?;
        io.flush().await
    };
    let (dialled, accepted) = tokio::join!(dialling, accepting);
    let text = |error: Option<io::Error>| error.map_or("ok".to_owned(), |error| error.to_string());
    (text(dialled.err()), text(accepted.err()))
}

#[tokio::test]
async fn each_side_says_why_it_refuses_the_other() {
    let (ca, other) = (Ca::new("ours"), Ca::new("theirs"));
    let clients = || Acceptor::for_clients(ca.files("member", &ca)).expect("usable files");
    let members = || Acceptor::for_members(ca.files("member", &ca)).expect("usable files");
    let anonymous = TlsFiles { ca: ca.files("client", &ca).ca, ..TlsFiles::default() };
    for (what, acceptor, client, dialled, accepted) in [
        ("a client", clients(), ca.files("client", &ca), "ok", "ok"),
        ("a member", members(), ca.files("member", &ca), "ok", "ok"),
        ("no certificate", clients(), anonymous, "requires a certificate", "no certificate"),
        ("another CA's client", clients(), other.files("client", &ca), "does not trust", "another CA"),
        ("another CA's member", clients(), ca.files("client", &other), "another CA", "does not trust"),
        ("a client as a member", members(), ca.files("client", &ca), "", "server authentication"),
    ] {
        let found = connect(acceptor, client).await;
        assert!(found.0.contains(dialled) && found.1.contains(accepted), "{what}: {found:?}");
    }
}

#[tokio::test]
async fn only_a_certificate_that_lists_server_authentication_passes_as_a_members() {
    let mut ca = Ca::new("ours");
    // An intermediate CA need not list any usages.
    ca.delegate(authority("intermediate"));
    let members = |files: &TlsFiles| Acceptor::for_members(files.clone()).expect("usable files");
    let dialling = |files: &TlsFiles| Arc::new(members(files)).dialling_members(Arc::new(Tcp));
    let own = ca.issue("member", member());
    assert_eq!(connect_over(dialling(&own), members(&own)).await, ("ok".to_owned(), "ok".to_owned()));
    assert_eq!(members(&own).check_own_usages(), Ok(()));
    for usages in [&[][..], &[ClientAuth], &[Any], &[Any, ClientAuth]] {
        let other = ca.issue("other", with_usages(usages));
        assert_ne!(connect_over(dialling(&other), members(&own)).await.1, "ok", "accepted {usages:?}");
        assert_ne!(connect_over(dialling(&own), members(&other)).await.0, "ok", "dialled {usages:?}");
        assert!(members(&other).check_own_usages().is_err_and(|why| why.contains("quorate cert member")));
    }
    let plain = ca.issue("plain", with_usages(&[]));
    let clients = Acceptor::for_clients(plain.clone()).expect("usable files");
    assert_eq!(connect(clients, plain).await.0, "ok", "the client port needs no usages");
}

/// Returns the expiry of the certificate that is in use after the files have been read again.
async fn expiry_after_reload(acceptor: &Acceptor) -> SystemTime {
    tokio::time::advance(Duration::from_secs(1)).await;
    acceptor.expiry()
}

#[tokio::test(start_paused = true)]
async fn a_certificate_that_would_be_refused_does_not_replace_a_valid_one() {
    let (mut ca, now) = (Ca::new("ours"), now());
    let acceptor = Acceptor::for_members(ca.issue("member", valid(member(), now, now + DAY))).expect("files");
    for (what, params) in [
        ("expired", valid(member(), now - 2 * DAY, now - DAY)),
        ("never valid", valid(member(), now, now - DAY)),
        ("not valid yet", valid(member(), now + DAY, now + 2 * DAY)),
        ("without usages", with_usages(&[])),
    ] {
        ca.issue("member", params);
        assert_eq!(expiry_after_reload(&acceptor).await, now + DAY, "{what}");
    }
    ca.delegate(valid(authority("short-lived"), now, now + 3 * DAY));
    ca.issue("member", member());
    assert_eq!(expiry_after_reload(&acceptor).await, now + 3 * DAY, "the intermediate CA expires first");
    ca.delegate(valid(authority("expired"), now - 2 * DAY, now - DAY));
    ca.issue("member", member());
    assert_eq!(expiry_after_reload(&acceptor).await, now + 3 * DAY, "an expired intermediate CA");
}

#[tokio::test(start_paused = true)]
async fn an_expired_certificate_is_replaced_by_any_other() {
    let (ca, now) = (Ca::new("ours"), now());
    let expired = ca.issue("member", valid(member(), now - 9 * DAY, now - 2 * DAY));
    let acceptor = Acceptor::for_clients(expired).expect("usable files");
    assert!(acceptor.current.check().is_err_and(|why| why.contains("the certificate expired at")));
    assert_eq!(acceptor.ca_expiry(), Some(authority("ours").not_after.into()));
    for expiry in [now - DAY, now + DAY] {
        ca.issue("member", valid(member(), now - 9 * DAY, expiry));
        assert_eq!(expiry_after_reload(&acceptor).await, expiry);
    }
}

#[tokio::test(start_paused = true)]
async fn a_certificate_is_taken_once_it_is_valid() {
    let (ca, begins) = (Ca::new("ours"), now() + Duration::from_secs(2));
    let acceptor = Acceptor::for_clients(ca.files("member", &ca)).expect("usable files");
    ca.issue("member", valid(member(), begins, begins + DAY));
    while expiry_after_reload(&acceptor).await != begins + DAY {
        assert!(SystemTime::now() < begins + Duration::from_secs(30), "it is never taken");
        std::thread::sleep(Duration::from_millis(50));
    }
    assert!(SystemTime::now() >= begins, "it was taken too early");
}

#[tokio::test]
async fn a_client_without_tls_learns_that_the_port_needs_it() {
    let ca = Ca::new("ours");
    let acceptor = Acceptor::for_clients(ca.files("member", &ca)).expect("usable files");
    for (request, begin) in [("GET / HTTP/1.1\r\n\r\n", "HTTP/1.1 400"), ("PRI * HTTP/2.0\r\n\r\n", "\0\0\0")]
    {
        let (mut client, server) = tokio::io::duplex(1024);
        client.write_all(request.as_bytes()).await.expect("written");
        let talking = async {
            let mut answer = String::new();
            client.read_to_string(&mut answer).await.expect("an answer");
            drop(client);
            answer
        };
        let (answer, accepted) = tokio::join!(talking, acceptor.accept(counted(BoxIo::new(server))));
        assert!(answer.starts_with(begin) && answer.trim_end().ends_with(NEEDS_TLS), "{answer:?}");
        assert!(accepted.is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn changed_certificates_are_reloaded_unless_corrupt() {
    let (ca, new) = (Ca::new("ours"), Ca::new("new"));
    let files = ca.files("member", &ca);
    let acceptor = Acceptor::for_clients(files.clone()).expect("usable files");
    let mut last = acceptor.current.current();
    for (certificate, is_used) in [("damaged", false), ("new", true), ("new", false)] {
        match certificate {
            "new" => {
                let new = new.files("member", &new);
                fs::copy(&new.key, &files.key).expect("copied");
                fs::copy(&new.cert, &files.cert).expect("copied");
            }
            damaged => fs::write(&files.cert, damaged).expect("written"),
        }
        assert!(Arc::ptr_eq(&last, &acceptor.current.current()), "the files have not been reloaded yet");
        tokio::time::advance(Duration::from_secs(1)).await;
        let current = acceptor.current.current();
        assert_eq!(!Arc::ptr_eq(&last, &current), is_used, "{certificate}");
        last = current;
    }
}

#[tokio::test(start_paused = true)]
async fn a_stalled_handshake_times_out() {
    let ca = Ca::new("ours");
    let acceptor = Acceptor::for_clients(ca.files("member", &ca)).expect("usable files");
    let settings = Settings { tls: Some(Arc::new(acceptor)), ..SETTINGS };
    let connections =
        Connections::new(&Limits { connections_max: 4, bytes_name: "limits.test", bytes_max: 1 << 20 });
    let admitted = connections.admit(None).expect("a free slot");
    let (mut client, server) = tokio::io::duplex(1024);
    client.write_all(TLS_PREFIX).await.expect("written");
    let service = tower::service_fn(|_: http::Request<tonic::body::Body>| done());
    let began = Instant::now();
    let serving = serve(BoxIo::new(server), service, admitted, settings, CancellationToken::new());
    timeout(Duration::from_secs(60), serving).await.expect("closed");
    assert_eq!((began.elapsed(), connections.count()), (Duration::from_secs(5), 0));
}

/// Returns a copy of `files` in which the certificate and the key have these contents.
fn saved_as(files: &TlsFiles, cert: impl AsRef<[u8]>, key: impl AsRef<[u8]>) -> TlsFiles {
    let [cert_path, key_path] = ["saved.crt", "saved.key"].map(|name| files.ca.with_file_name(name));
    fs::write(&cert_path, cert).and_then(|()| fs::write(&key_path, key)).expect("written");
    TlsFiles { ca: files.ca.clone(), cert: cert_path, key: key_path }
}

#[tokio::test]
async fn files_work_however_they_were_saved() {
    let (ca, other) = (Ca::new("ours"), Ca::new("theirs"));
    let files = ca.files("member", &ca);
    let [cert, key, root, foreign] = [&files.cert, &files.key, &files.ca, &other.files("member", &other).ca]
        .map(|path| fs::read_to_string(path).expect("a file"));
    let utf16 =
        |text: &str| Vec::from_iter(format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes));
    let der = quorate_common::tls::files::certificates(&files.cert).expect("a certificate")[0].to_vec();
    // `cat` joins a file without its last line end, and one with a byte order mark.
    fs::write(&files.ca, format!("{}\u{feff}{root}", foreign.trim_end())).expect("written");
    for (what, cert, key) in [
        ("UTF-16", utf16(&cert), utf16(&key)),
        ("indented, CR", cert.replace('\n', " \r  ").into(), key.replace('\n', "\r").into()),
        ("DER", der, KeyPair::from_pem(&key).expect("a key").serialize_der()),
        ("one file, CA first", format!("{root}{key}{cert}").into(), format!("{root}{key}{cert}").into()),
    ] {
        let acceptor = Acceptor::for_clients(saved_as(&files, cert, key)).expect(what);
        assert_eq!(connect(acceptor, ca.files("client", &ca)).await, ("ok".into(), "ok".into()), "{what}");
    }
}

#[test]
fn a_file_that_cannot_be_used_is_refused_with_the_cause() {
    let ca = Ca::new("ours");
    let files = ca.files("member", &ca);
    let [cert, key, other_key] = [&files.cert, &files.key, &ca.files("client", &ca).key]
        .map(|path| fs::read_to_string(path).expect("a file"));
    let p521 = b"\x30\x0c\x02\x01\x01\x06\x05\x2b\x81\x04\x00\x23\x00\x00";
    for (cert, key, cause) in [
        (&*key, cert.as_bytes(), "swapped"),
        (&cert, cert.as_bytes(), "swapped"),
        (&cert, other_key.as_bytes(), "does not match"),
        (&cert, key.replace("PRIVATE", "ENCRYPTED PRIVATE").as_bytes(), "passphrase"),
        (&cert, &p521[..], "P-521"),
        (&cert[..100], key.as_bytes(), "cut off"),
        (&cert.replace("CERTIFICATE", "CERTIFICATE REQUEST"), key.as_bytes(), "certificate request"),
        ("", key.as_bytes(), "empty"),
    ] {
        let why = Acceptor::for_clients(saved_as(&files, cert, key)).err().expect(cause);
        assert!(why.contains(cause) && why.contains("saved."), "{why}");
    }
}

#[tokio::test]
async fn both_sides_name_a_certificate_of_version_1_or_for_another_host() {
    let (ca, key) = (Ca::new("ours"), KeyPair::generate().expect("a key"));
    let files = ca.files("member", &ca);
    // Version 1 has no extensions, and lacks the five bytes of the version.
    let mut der = CertificateParams::default().signed_by(&key, &ca.issuer).expect("signed").der().to_vec();
    assert_eq!(Vec::from_iter(der.drain(7..12)), [0xa0, 3, 2, 1, 2]);
    let length = (der.len() as u16 - 4).to_be_bytes();
    (der[2], der[3], der[6]) = (length[0], length[1], der[6] - 5);
    let old = saved_as(&files, der, key.serialize_pem());
    assert!(Acceptor::for_clients(old.clone()).is_err_and(|why| why.contains("version 1")));
    let found = connect(Acceptor::for_clients(files).expect("usable files"), old).await;
    assert!(found.0.contains("version 1") && found.1.contains("version 1"), "{found:?}");
    let named = ca.issue("named", CertificateParams::new(["db1".to_owned()]).expect("a name"));
    let found = connect(Acceptor::for_clients(named).expect("usable files"), ca.files("client", &ca)).await;
    assert!(
        found.0.contains("not valid for 127.0.0.1, only for db1:") && found.1.contains("name"),
        "{found:?}"
    );
}

#[tokio::test]
async fn a_self_signed_certificate_passes_only_if_it_is_trusted_valid_and_for_the_host() {
    let (ca, now) = (Ca::new("ours"), now());
    let self_signed = |name: &str, mut params: CertificateParams| {
        let (files, key) = (ca.files(name, &ca), KeyPair::generate().expect("a key"));
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        fs::write(&files.cert, params.self_signed(&key).expect("signed").pem()).expect("written");
        fs::write(&files.key, key.serialize_pem()).expect("written");
        TlsFiles { ca: files.cert.clone(), ..files }
    };
    let (own, twin) = (self_signed("own", member()), self_signed("twin", member()));
    let (expired, nameless) = (valid(member(), now - 2 * DAY, now - DAY), CertificateParams::default());
    let (expired, nameless) = (self_signed("expired", expired), self_signed("nameless", nameless));
    let stranger = TlsFiles { ca: own.ca.clone(), ..twin.clone() };
    for (server, client, dialled, accepted) in [
        (&own, &own, "ok", "ok"),
        (&own, &twin, "is self-signed", "refuses"),
        (&own, &stranger, "refuses", "is self-signed"),
        (&expired, &expired, "has expired", "has expired"),
        (&nameless, &nameless, "no subjectAltName", "refuses"),
    ] {
        let found =
            connect(Acceptor::for_clients(server.clone()).expect("usable files"), client.clone()).await;
        assert!(found.0.contains(dialled) && found.1.contains(accepted), "{dialled}: {found:?}");
    }
}
