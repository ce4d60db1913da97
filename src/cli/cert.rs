//! `cert`: generates a CA and certificates, for clusters without a CA of their own.
//!
//! Each certificate `NAME.pem` has its private key in `NAME-key.pem`. The key is kept when the
//! certificate is renewed, so a member that reads the files always finds a matching pair.

use std::{
    error::Error,
    io::Write,
    path::{Path, PathBuf},
    process::ExitCode,
};

use clap::{Args, Subcommand};
use quorate_backup::private;
use quorate_commands::Failure;
use quorate_common::tls::{files, provider};
use quorate_store::atomic_file;
use quorate_types::input::Address;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
};
use rustls::{
    RootCertStore,
    client::{verify_server_cert_signed_by_trust_anchor, verify_server_name},
    pki_types::{ServerName, UnixTime},
    server::ParsedCertificate,
};
use time::{Duration, OffsetDateTime};

/// File name of the CA, without extension.
const CA: &str = "ca";

/// Subcommands of `cert`.
#[derive(Debug, Subcommand)]
pub enum CertCommand {
    /// Create a CA, or renew its certificate.
    Ca {
        #[command(flatten)]
        files: FileArgs,
    },
    /// Create or renew a member certificate.
    Member {
        /// Host names and IP addresses of the member, as in `serve --member`. The first one names the
        /// file.
        #[arg(value_name = "NAME[,IP…]", required = true, value_delimiter = ',')]
        names: Vec<String>,
        #[command(flatten)]
        files: FileArgs,
    },
    /// Create or renew a client certificate.
    Client {
        /// Name of the client.
        #[arg(value_name = "NAME")]
        name: String,
        #[command(flatten)]
        files: FileArgs,
    },
}

/// The certificate directory and the validity period of new certificates.
#[derive(Debug, Args)]
pub struct FileArgs {
    /// Directory of the CA and its certificates.
    #[arg(long, default_value = "certs", value_name = "DIR")]
    dir: PathBuf,
    /// Days until the certificate expires.
    #[arg(long, default_value_t = 3650, value_name = "DAYS", value_parser = clap::value_parser!(u32).range(1..=36500))]
    days: u32,
}

/// Generates a certificate, and prints the paths of its files.
pub(super) fn run(command: CertCommand, out: &mut dyn Write) -> Result<ExitCode, Failure> {
    let made = match command {
        CertCommand::Ca { files } => files.make_ca(),
        CertCommand::Member { names, files } => files.make_member(names),
        CertCommand::Client { name, files } => files.make_client(&name),
    };
    let (certificate, key) = made.map_err(Failure::other)?;
    writeln!(out, "{}\n{}", certificate.display(), key.display())?;
    Ok(ExitCode::SUCCESS)
}

/// The paths of a certificate and its private key.
type CertResult = Result<(PathBuf, PathBuf), Box<dyn Error>>;

impl FileArgs {
    fn make_ca(&self) -> CertResult {
        private::create_directory(&self.dir)
            .map_err(|error| format!("cannot create {}: {error}", self.dir.display()))?;
        let (path, key_path) = (self.path(CA), self.key_path(CA));
        if path.exists() && !key_path.exists() {
            let (path, key) = (path.display(), key_path.display());
            return Err(format!(
                "{path} exists, but {key} does not: bring the key back, or choose another --dir"
            )
            .into());
        }
        let key = private_key(&key_path)?;
        if self.check_ca(&key)? > 1 {
            return Err(format!(
                "{} holds several CAs, and renewing would drop the others: move them to another file first",
                path.display()
            )
            .into());
        }
        let params = self.with_validity(ca(&key));
        self.save(CA, &params.self_signed(&key)?.pem())
    }

    fn make_member(&self, names: Vec<String>) -> CertResult {
        let mut hosts = Vec::new();
        for host in Address::split_list(&names.join(",")).map(host) {
            hosts.extend(Some(host?).filter(|host| !hosts.contains(host)));
        }
        let name = hosts.first().cloned().unwrap_or_default();
        let mut params = CertificateParams::new(hosts)?;
        // A member is a server for clients and peers, and a client of its peers.
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(&name, params)
    }

    fn make_client(&self, name: &str) -> CertResult {
        let path = self.path(name);
        if is_valid_for_host(&path, name) {
            return Err(format!("{} belongs to a member: choose another name", path.display()).into());
        }
        let mut params = CertificateParams::default();
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(name, params)
    }

    /// Signs a certificate with the CA.
    fn sign(&self, name: &str, mut params: CertificateParams) -> CertResult {
        if name.is_empty() || name == CA || name.contains('/') || name.ends_with("-key") {
            return Err(format!("{name:?} is not a valid file name: choose another name").into());
        }
        let ca_key = self.key_path(CA);
        if !ca_key.exists() {
            let dir = self.dir.display();
            return Err(
                format!("there is no CA in {dir}: create one with `quorate cert ca --dir {dir}`").into()
            );
        }
        let ca_key = private_key(&ca_key)?;
        self.check_ca(&ca_key)?;
        params.distinguished_name = common_name(name);
        params.use_authority_key_identifier_extension = true;
        let key = private_key(&self.key_path(name))?;
        let signed = self.with_validity(params).signed_by(&key, &Issuer::new(ca(&ca_key), ca_key))?;
        self.save(name, &signed.pem())
    }

    /// Checks that the certificates signed with `key` are valid under the CA's file, if there is one. Returns the
    /// number of CAs in the file.
    fn check_ca(&self, key: &KeyPair) -> Result<usize, Box<dyn Error>> {
        let path = self.path(CA);
        if !path.exists() {
            return Ok(0);
        }
        let (certificates, mut trusted) = (files::certificates(&path)?, RootCertStore::empty());
        let count = certificates.len();
        trusted.add_parsable_certificates(certificates);
        let trial =
            CertificateParams::default().signed_by(&KeyPair::generate()?, &Issuer::new(ca(key), key))?;
        let (trial, algorithms) =
            (ParsedCertificate::try_from(trial.der())?, provider().signature_verification_algorithms);
        match verify_server_cert_signed_by_trust_anchor(&trial, &trusted, &[], UnixTime::now(), algorithms.all) {
            Ok(()) => Ok(count),
            Err(_) => Err(format!(
                "{} was not made by `quorate cert ca` with {}: issue certificates with the tool that made it, or \
                 choose another --dir",
                path.display(),
                self.key_path(CA).display()
            )
            .into()),
        }
    }

    /// Sets the validity period and a new serial number. The certificate is backdated by a day to
    /// allow for clock skew.
    fn with_validity(&self, mut params: CertificateParams) -> CertificateParams {
        let now = OffsetDateTime::now_utc();
        params.not_before = now - Duration::days(1);
        params.not_after = now + Duration::days(self.days.into());
        params.serial_number = Some(rand::random::<u64>().into());
        params
    }

    fn save(&self, name: &str, certificate: &str) -> CertResult {
        let path = self.path(name);
        atomic_file::write(&path, certificate.as_bytes())
            .map_err(|error| format!("cannot write {}: {error}", path.display()))?;
        Ok((path, self.key_path(name)))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.pem"))
    }

    fn key_path(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}-key.pem"))
    }
}

/// Returns the host in a name or an address, with or without OpenSSL's `DNS:` or `IP:` before it.
fn host(typed: &str) -> Result<String, String> {
    let bare = typed.trim_start_matches("DNS:").trim_start_matches("IP:");
    let is_valid = |host: &String| ServerName::try_from(host.strip_prefix("*.").unwrap_or(host)).is_ok();
    let with_port = format!("{}:0", bare.trim_end_matches('/'));
    let in_address = [bare, &with_port].into_iter().find_map(|text| Address::parse(text).ok());
    let candidates = [bare.to_owned()].into_iter().chain(in_address.map(|address| address.host().to_owned()));
    candidates.into_iter().find(is_valid).ok_or_else(|| {
        format!("{typed:?} is neither a host name nor an IP address: list names such as db1,10.0.0.1")
    })
}

/// Returns whether `path` holds a certificate that is valid for the host `name`, as a member's would be.
fn is_valid_for_host(path: &Path, name: &str) -> bool {
    let (Ok(chain), Ok(host)) = (files::certificates(path), ServerName::try_from(name)) else { return false };
    let parsed = ParsedCertificate::try_from(&chain[0]);
    parsed.is_ok_and(|certificate| verify_server_name(&certificate, &host).is_ok())
}

/// Returns the parameters of the CA's certificate. The name is derived from the key, so different CAs have
/// different names, and signing needs only the CA's key file.
fn ca(key: &KeyPair) -> CertificateParams {
    // Skip the first byte, which is the same in all public keys.
    let id: String = key.public_key_raw()[1..5].iter().map(|byte| format!("{byte:02x}")).collect();
    let mut params = CertificateParams::default();
    params.distinguished_name = common_name(&format!("Quorate CA {id}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn common_name(name: &str) -> DistinguishedName {
    let mut names = DistinguishedName::new();
    names.push(DnType::CommonName, name);
    names
}

/// Reads a private key. If there is none, generates one that only this user can read.
fn private_key(path: &Path) -> Result<KeyPair, Box<dyn Error>> {
    let unusable = |error: &dyn Error| format!("cannot use {}: {error}", path.display());
    if path.exists() {
        let foreign = |_| {
            format!(
                "{} was not made by `quorate cert`: use the tool that made it, or choose another --dir",
                path.display()
            )
        };
        return Ok(KeyPair::try_from(&files::private_key(path)?).map_err(foreign)?);
    }
    // With rcgen's default, P-384, a handshake takes more CPU time.
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let file = private::create_file(path);
    let written = file.and_then(|mut file| file.write_all(key.serialize_pem().as_bytes()));
    written.map_err(|error| unusable(&error))?;
    Ok(key)
}
