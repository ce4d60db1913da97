//! Reads certificates and private keys as tools and editors save them: in PEM or DER.

use std::path::Path;

use encoding_rs::UTF_8;
use quorate_types::input::text;
use rustls::pki_types::{
    CertificateDer, PrivateKeyDer,
    pem::{self, PemObject},
};

const SWAPPED: &str = "check whether the certificate and the key are swapped";
const ENCRYPTED: &str =
    "the private key is encrypted: remove its passphrase with `openssl pkey -in FILE -out NEW`";
const PKCS12: &str =
    "it is a PKCS#12 archive: convert it to PEM with `openssl pkcs12 -nodes -in FILE -out NEW`";

/// Marks of files that are given by mistake, each with the cause and the remedy.
const MISTAKES: [(&str, &str); 8] = [
    ("BEGIN ENCRYPTED PRIVATE KEY", ENCRYPTED),
    ("Proc-Type: 4,ENCRYPTED", ENCRYPTED),
    ("CERTIFICATE REQUEST", "it is a certificate request: use the certificate that the CA issued for it"),
    ("BEGIN TRUSTED", "it has OpenSSL's trust settings: remove them with `openssl x509 -in FILE -out NEW`"),
    ("BEGIN PKCS7", "it is a PKCS#7 bundle: convert it with `openssl pkcs7 -print_certs -in FILE -out NEW`"),
    ("BEGIN OPENSSH", "it is an SSH key: use the private key of the certificate"),
    ("PUBLIC KEY-----", "it is a public key: use the certificate, and its private key"),
    ("LS0tLS1CRUdJT", "it is PEM in base64, as in a Kubernetes secret: decode it with `base64 -d`"),
];

/// The object identifier of PBES2, with which private keys are encrypted.
const PBES2: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x05\x0d";

/// Reads the certificates in a file.
///
/// # Errors
/// Fails if there are none. The error names the file, the cause and the remedy.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    Content::read(path).and_then(Content::certificates).map_err(|why| unreadable(path, &why))
}

/// Reads the first private key in a file.
///
/// # Errors
/// Fails if there is none. The error names the file, the cause and the remedy.
pub fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, String> {
    Content::read(path).and_then(Content::private_key).map_err(|why| unreadable(path, &why))
}

fn unreadable(path: &Path, why: &str) -> String {
    let name = path.to_string_lossy();
    // The error must not put a private key into a log.
    if name.contains("-----BEGIN") {
        return "a TLS setting contains PEM text: save that in a file, and give the file's name".to_owned();
    }
    format!("cannot read {name}: {why}")
}

pub(super) enum Content {
    Pem(String),
    Der(Vec<u8>),
}

impl Content {
    fn read(path: &Path) -> Result<Content, String> {
        Content::new(text::read_bytes(path)?)
    }

    pub fn new(bytes: Vec<u8>) -> Result<Content, String> {
        if let Some(archive) = text::archive(&bytes) {
            return Err(format!("it is {archive}"));
        }

        // The comments between the sections may be in any encoding, so only the sections must be well-formed.
        let decoded = UTF_8.decode(&bytes).0.replace("\r\n", "\n").replace('\r', "\n");
        match bytes[..] {
            _ if decoded.trim().is_empty() => Err("the file is empty".to_owned()),
            [0x30, 0x82, _, _, 2, 1, 3, ..] | [0x30, 0x80, 2, 1, 3, ..] => Err(PKCS12.to_owned()),
            [0x30, ..] if !decoded.contains("-----BEGIN") => Ok(Content::Der(bytes)),
            _ => Ok(Content::Pem(tidy(&decoded))),
        }
    }

    pub fn certificates(self) -> Result<Vec<CertificateDer<'static>>, String> {
        let has_key = format!("it holds a private key, but no certificate: {SWAPPED}");
        match self {
            Content::Der(der) if PrivateKeyDer::try_from(&der[..]).is_ok() => Err(has_key),
            Content::Der(der) => Ok(vec![der.into()]),
            Content::Pem(pem) => match CertificateDer::pem_slice_iter(pem.as_bytes()).collect() {
                Ok::<Vec<_>, _>(found) if !found.is_empty() => Ok(found),
                _ if pem.contains("PRIVATE KEY-----") && !pem.contains("BEGIN CERTIFICATE") => Err(has_key),
                Ok(_) => Err(explain(&pem, &pem::Error::NoItemsFound, "certificate")),
                Err(error) => Err(explain(&pem, &error, "certificate")),
            },
        }
    }

    pub fn private_key(self) -> Result<PrivateKeyDer<'static>, String> {
        match self {
            Content::Der(der) if contains(&der, PBES2) => Err(ENCRYPTED.to_owned()),
            Content::Der(der) => {
                der.try_into().map_err(|_| format!("it is DER, but no private key: {SWAPPED}"))
            }
            Content::Pem(pem) => PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|error| {
                match pem.contains("BEGIN CERTIFICATE-----") && !pem.contains("PRIVATE KEY") {
                    true => format!("it holds a certificate, but no private key: {SWAPPED}"),
                    false => explain(&pem, &error, "private key"),
                }
            }),
        }
    }
}

/// Undoes indentation, and what `cat` makes of files that begin with a byte order mark or lack their last line
/// end. The parser would skip such sections in silence.
fn tidy(pem: &str) -> String {
    let pem = pem.replace('\u{feff}', "");
    let line = |line: &str| match line.trim() {
        end if end.starts_with("-----END") => end.replace("----------BEGIN", "-----\n-----BEGIN") + "\n",
        other => format!("{other}\n"),
    };
    pem.lines().map(line).collect()
}

fn explain(pem: &str, error: &pem::Error, wanted: &str) -> String {
    if let Some((_, why)) = MISTAKES.iter().find(|(mark, _)| pem.contains(mark)) {
        return (*why).to_owned();
    }
    let is_joined = |line: &str| line.contains("-----BEGIN") && line.contains("-----END");
    match error {
        _ if pem.lines().any(is_joined) => "its PEM text has lost its line breaks: copy it again".to_owned(),
        pem::Error::NoItemsFound => format!("it holds no {wanted} in PEM or DER form: check the path"),
        pem::Error::MissingSectionEnd { .. } => {
            "its PEM text is cut off before -----END: copy it again".into()
        }
        _ => "its PEM text is damaged: copy it again".to_owned(),
    }
}

pub(super) fn contains(der: &[u8], part: &[u8]) -> bool {
    der.windows(part.len()).any(|window| window == part)
}
