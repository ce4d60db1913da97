use std::{fs, time::Duration};

use quorate_client::{
    env::{Net, Tcp},
    tls::TlsNet,
};
use rcgen::{BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair};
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

/// A CA with the certificates of a member and of a client.
struct Ca {
    dir: TempDir,
}

impl Ca {
    fn new(name: &str) -> Ca {
        let dir = tempfile::tempdir().expect("a directory");
        let write = |file: &str, text: String| fs::write(dir.path().join(file), text).expect("written");
        let ca_key = KeyPair::generate().expect("a key");
        let mut ca = CertificateParams::default();
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        ca.distinguished_name.push(rcgen::DnType::CommonName, name);
        write("ca.pem", ca.self_signed(&ca_key).expect("signed").pem());
        let issuer = Issuer::new(ca, ca_key);
        let member = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        for (name, usages) in [("member", member), ("client", vec![ExtendedKeyUsagePurpose::ClientAuth])] {
            let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).expect("an address");
            params.extended_key_usages = usages;
            let key = KeyPair::generate().expect("a key");
            write(&format!("{name}.pem"), params.signed_by(&key, &issuer).expect("signed").pem());
            write(&format!("{name}-key.pem"), key.serialize_pem());
        }
        Ca { dir }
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
    let mut listener = Tcp.listen("127.0.0.1:0".to_owned()).await.expect("a port");
    let net = TlsNet::new(Arc::new(Tcp), client).expect("usable files");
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
