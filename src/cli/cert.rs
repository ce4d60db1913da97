//! `cert`: generates a CA and certificates, for clusters without a CA of their own.
//!
//! Each certificate `NAME.pem` has its private key in `NAME-key.pem`. The key is kept when the
//! certificate is renewed, so a member that reads the files always finds a matching pair.

use std::{
    error::Error,
    fs,
    io::Write,
    path::{Path, PathBuf},
    process::ExitCode,
};

use clap::{Args, Subcommand};
use quorate_commands::Failure;
use quorate_store::atomic_file;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose,
};
use rustls::{
    client::verify_server_name,
    pki_types::{CertificateDer, ServerName, pem::PemObject},
    server::ParsedCertificate,
};
use time::{Duration, OffsetDateTime};

use crate::backup::private;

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
    let (certificate, key) = made.map_err(|error| Failure::new(3, error))?;
    writeln!(out, "{}\n{}", certificate.display(), key.display())?;
    Ok(ExitCode::SUCCESS)
}

/// The paths of a certificate and its private key.
type CertResult = Result<(PathBuf, PathBuf), Box<dyn Error>>;

impl FileArgs {
    fn make_ca(&self) -> CertResult {
        private::create_directory(&self.dir)
            .map_err(|error| format!("cannot create {}: {error}", self.dir.display()))?;
        let key = private_key(&self.key_path(CA))?;
        let params = self.with_validity(ca(&key));
        self.save(CA, &params.self_signed(&key)?.pem())
    }

    fn make_member(&self, names: Vec<String>) -> CertResult {
        let name = names.first().cloned().unwrap_or_default();
        let mut params = CertificateParams::new(names)?;
        // A member is a server for clients and peers, and a client of its peers.
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(&name, params)
    }

    fn make_client(&self, name: &str) -> CertResult {
        let path = self.dir.join(format!("{name}.pem"));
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
        params.distinguished_name = common_name(name);
        params.use_authority_key_identifier_extension = true;
        let key = private_key(&self.key_path(name))?;
        let signed = self.with_validity(params).signed_by(&key, &Issuer::new(ca(&ca_key), ca_key))?;
        self.save(name, &signed.pem())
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
        let path = self.dir.join(format!("{name}.pem"));
        atomic_file::write(&path, certificate.as_bytes())
            .map_err(|error| format!("cannot write {}: {error}", path.display()))?;
        Ok((path, self.key_path(name)))
    }

    fn key_path(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}-key.pem"))
    }
}

/// Returns whether `path` holds a certificate that is valid for the host `name`, as a member's would be.
fn is_valid_for_host(path: &Path, name: &str) -> bool {
    let (Ok(certificate), Ok(host)) = (CertificateDer::from_pem_file(path), ServerName::try_from(name))
    else {
        return false;
    };
    let parsed = ParsedCertificate::try_from(&certificate);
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
        let text = fs::read_to_string(path).map_err(|error| unusable(&error))?;
        return Ok(KeyPair::from_pem(&text).map_err(|error| unusable(&error))?);
    }
    let key = KeyPair::generate()?;
    let file = private::create_file(path);
    let written = file.and_then(|mut file| file.write_all(key.serialize_pem().as_bytes()));
    written.map_err(|error| unusable(&error))?;
    Ok(key)
}
