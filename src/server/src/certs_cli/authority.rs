//! The directory of an authority: its certificate and key, its revocation list, and which
//! certificates it has issued to clients.

use std::collections::HashSet;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::Args;
use isthmus_cli::units::days_in;
use isthmus_model::unix_ms;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName,
    DnType, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, SerialNumber,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use x509_parser::prelude::{CertificateRevocationList, FromDer, ParsedExtension, X509Certificate};

use super::{CertsError, Directory, say};
use crate::tls::pem_file::first_in_pem;

/// The files of an authority.
const CERTIFICATE: &str = "ca.pem";
const KEY: &str = "ca.key";
const REVOKED: &str = "crl.pem";
const ISSUED: &str = "issued.tsv";

/// What the directory is for.
const README: &str = "# Certificates

`isthmus certs` keeps a CA for TLS here.

| file | for |
|---|---|
| `ca.pem` | all clients and servers that are to trust certificates from here |
| `ca.key` | nobody: anyone who has it can issue certificates. Keep it out of version control and backups that others read |
| `crl.pem` | brokers (`tls.crls`): the revoked certificates |
| `clients/` | a certificate and a key for each client; give each client its own two files |
| `nodes/` | a certificate and a key for each node of a cluster |
| `issued.tsv` | `isthmus certs` itself: serial number, expiry date and name of each client certificate |

`.gitignore` keeps all keys out of git.
";

/// Adds private keys to the directory's `.gitignore`, and keeps the lines that it has.
fn ignore_keys(dir: &Path) -> Result<(), CertsError> {
    let path = dir.join(".gitignore");
    let ignored = match isthmus_text::read_text(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        read => read.map_err(|error| CertsError::read(&path, &error))?,
    };
    if ignored.lines().any(|line| line == "*.key") {
        return Ok(());
    }
    let separator = if ignored.is_empty() || ignored.ends_with('\n') { "" } else { "\n" };
    write(&path, &format!("{ignored}{separator}*.key\n"), 0o644)
}

#[derive(Debug, Args)]
pub(crate) struct AuthorityArgs {
    #[command(flatten)]
    directory: Directory,
    /// The name of the CA
    #[arg(long, value_name = "NAME", default_value = "Isthmus clients")]
    name: String,
    /// Validity period
    #[arg(long = "validity", value_name = "DURATION", default_value = "3650d", value_parser = days_in(1..=36500))]
    days: i64,
}

/// Creates an authority.
pub(super) fn run(args: &AuthorityArgs) -> Result<(), CertsError> {
    let dir = &args.directory.dir;
    for name in [CERTIFICATE, KEY] {
        let path = dir.join(name);
        if path.exists() {
            let remedy = "choose another directory";
            return Err(CertsError::Exists(path.display().to_string(), remedy));
        }
    }
    Authority::create(dir, &args.name, args.days)?;
    say(&format!(
        "{} and its key are valid for {} days.\n\n\
         # For a cluster's CA, continue with `isthmus certs node`, and skip the settings below.\n\
         # For a client CA, which must be a different one, add these settings:\n\
         [listeners]\n\
         client_auth = {{ amqps = \"required\", mqtts = \"required\", stomps = \"required\" }}\n\
         [tls]\n\
         client_ca = {:?}\n\
         crls = {:?}",
        dir.join(CERTIFICATE).display(),
        args.days,
        dir.join(CERTIFICATE).display().to_string(),
        dir.join(REVOKED).display().to_string(),
    ));
    Ok(())
}

/// An authority, with its directory.
pub(super) struct Authority {
    dir: PathBuf,
    certificate: CertificateDer<'static>,
    issuer: Issuer<'static, KeyPair>,
    pub(super) until: SystemTime,
}

/// A certificate that was issued to a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Issued {
    pub(super) serial: Vec<u8>,
    pub(super) until: SystemTime,
    pub(super) name: String,
}

impl Authority {
    /// Creates a new authority in `dir`, in place of one that may be there.
    pub(super) fn create(dir: &Path, name: &str, days: i64) -> Result<Authority, CertsError> {
        let mut params = CertificateParams::default();
        subject(&mut params, name, days);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = new_key()?;
        let made = params.self_signed(&key)?;
        let made_in = DirBuilder::new().recursive(true).mode(0o700).create(dir);
        made_in.map_err(|source| CertsError::Write { path: dir.display().to_string(), source })?;
        ignore_keys(dir)?;
        // The directory may be the user's own, such as `certs` in this repository.
        if !dir.join("README.md").exists() {
            write(&dir.join("README.md"), README, 0o644)?;
        }
        write(&dir.join(KEY), &key.serialize_pem(), 0o600)?;
        write(&dir.join(CERTIFICATE), &made.pem(), 0o644)?;
        write(&dir.join(ISSUED), "", 0o644)?;
        let authority = Authority {
            dir: dir.to_owned(),
            certificate: made.der().clone(),
            until: params.not_after.into(),
            issuer: Issuer::new(params, key),
        };
        authority.write_list(Vec::new(), 1, days)?;
        Ok(authority)
    }

    /// Reads the authority in `dir`; openssl may have made it.
    pub(super) fn open(dir: &Path) -> Result<Authority, CertsError> {
        let (certificate, key) = (dir.join(CERTIFICATE), dir.join(KEY));
        let failed = |path: &Path, what: &dyn std::fmt::Display| match certificate.exists() {
            true => CertsError::read(path, what),
            false => {
                CertsError::Authority { path: path.display().to_string(), what: what.to_string() }
            }
        };
        let pem =
            isthmus_text::read_pem(&certificate).map_err(|error| failed(&certificate, &error))?;
        let der = CertificateDer::from_pem_slice(&pem)
            .map_err(|error| failed(&certificate, &reason(&error)))?;
        let pem = isthmus_text::read_text(&key).map_err(|error| failed(&key, &error))?;
        let pair = KeyPair::from_pem(&pem).map_err(|error| failed(&key, &error))?;
        let (_, parsed) =
            X509Certificate::from_der(&der).map_err(|error| failed(&certificate, &error))?;
        if parsed.public_key().subject_public_key.data != pair.public_key_raw() {
            return Err(failed(&key, &"it is not the key of ca.pem"));
        }
        let until = parsed.validity().not_after.to_datetime().into();
        let issuer = Issuer::from_ca_cert_der(&der, pair)?;
        Ok(Authority { dir: dir.to_owned(), certificate: der, issuer, until })
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Signs a certificate, which ends with the authority at the latest; returns it in PEM.
    pub(super) fn sign(
        &self,
        mut params: CertificateParams,
        key: &KeyPair,
    ) -> Result<String, CertsError> {
        params.not_after = params.not_after.min(self.until.into());
        params.use_authority_key_identifier_extension = true;
        Ok(params.signed_by(key, &self.issuer)?.pem())
    }

    /// Whether it has signed `certificate`.
    pub(super) fn has_signed(&self, certificate: &X509Certificate<'_>) -> bool {
        X509Certificate::from_der(&self.certificate).is_ok_and(|(_, own)| {
            own.subject().as_raw() == certificate.issuer().as_raw()
                && certificate.verify_signature(Some(own.public_key())).is_ok()
        })
    }

    /// The certificates of clients, in the order in which they were issued.
    pub(super) fn issued(&self) -> Result<Vec<Issued>, CertsError> {
        let path = self.dir.join(ISSUED);
        // Lines are appended in UTF-8, so no other encoding is accepted.
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            // openssl has made the authority.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(CertsError::read(&path, &error)),
        };
        let parse = |line: &str| {
            let (serial, rest) = line.split_once('\t')?;
            let (until, name) = rest.split_once('\t')?;
            let until = UNIX_EPOCH.checked_add(Duration::from_secs(until.parse().ok()?))?;
            Some(Issued { serial: hex::decode(serial).ok()?, until, name: name.to_owned() })
        };
        let lines = text.trim_start_matches('\u{feff}').lines().enumerate().map(|(at, line)| {
            let what = format!("line {} is not `serial number, end, name`", at + 1);
            parse(line).ok_or_else(|| CertsError::read(&path, &what))
        });
        lines.collect()
    }

    /// Adds certificates to the list of issued ones.
    pub(super) fn note(&self, new: &[Issued]) -> Result<(), CertsError> {
        let path = self.dir.join(ISSUED);
        let failed = |source| CertsError::Write { path: path.display().to_string(), source };
        let lines = new.iter().map(|one| {
            format!("{}\t{}\t{}\n", hex(&one.serial), unix_ms(one.until) / 1000, one.name)
        });
        let lines: String = lines.collect();
        let mut file = OpenOptions::new().append(true).create(true).open(&path).map_err(failed)?;
        file.write_all(lines.as_bytes()).map_err(failed)
    }

    /// The serial numbers of revoked certificates.
    pub(super) fn revoked(&self) -> Result<HashSet<String>, CertsError> {
        let (revoked, _) = self.read_list()?;
        Ok(revoked.iter().map(|one| hex(one.serial_number.as_ref())).collect())
    }

    /// Writes the revocation list again, with `serials` on it, and due for renewal after `days`.
    pub(super) fn revoke(&self, serials: &[Vec<u8>], days: i64) -> Result<(), CertsError> {
        let (mut revoked, number) = self.read_list()?;
        let now = SystemTime::now();
        for serial in serials {
            if revoked.iter().all(|one| hex(one.serial_number.as_ref()) != hex(serial)) {
                revoked.push(RevokedCertParams {
                    serial_number: SerialNumber::from_slice(serial),
                    revocation_time: now.into(),
                    reason_code: None,
                    invalidity_date: None,
                });
            }
        }
        self.write_list(revoked, number + 1, days)
    }

    /// The revoked certificates, and the number of the list.
    fn read_list(&self) -> Result<(Vec<RevokedCertParams>, u64), CertsError> {
        let path = self.dir.join(REVOKED);
        if !path.exists() {
            return Ok((Vec::new(), 0));
        }
        let der: CertificateRevocationListDer<'_> =
            first_in_pem(&path).map_err(|error| CertsError::read(&path, &reason(&error)))?;
        let (_, list) = CertificateRevocationList::from_der(&der)
            .map_err(|error| CertsError::read(&path, &error))?;
        let revoked = list.iter_revoked_certificates().map(|one| RevokedCertParams {
            serial_number: SerialNumber::from_slice(one.raw_serial()),
            revocation_time: one.revocation_date.to_datetime(),
            reason_code: None,
            invalidity_date: None,
        });
        let number = list.crl_number().and_then(|number| u64::try_from(number).ok());
        Ok((revoked.collect(), number.unwrap_or(0)))
    }

    /// How its certificate identifies its key, which lists and clients' certificates have to repeat.
    /// openssl computes the identifier in another way.
    fn key_id(&self) -> KeyIdMethod {
        let Ok((_, own)) = X509Certificate::from_der(&self.certificate) else {
            return KeyIdMethod::Sha256;
        };
        let id = own.extensions().iter().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0.to_vec()),
            _ => None,
        });
        id.map_or(KeyIdMethod::Sha256, KeyIdMethod::PreSpecified)
    }

    fn write_list(
        &self,
        revoked_certs: Vec<RevokedCertParams>,
        number: u64,
        days: i64,
    ) -> Result<(), CertsError> {
        let now = SystemTime::now();
        let list = CertificateRevocationListParams {
            this_update: now.into(),
            next_update: days_after(now, days).into(),
            crl_number: SerialNumber::from(number),
            issuing_distribution_point: None,
            revoked_certs,
            key_identifier_method: self.key_id(),
        };
        write(&self.dir.join(REVOKED), &list.signed_by(&self.issuer)?.pem()?, 0o644)
    }
}

/// Sets the certificate's common name and validity, and a serial number that nobody can guess.
pub(super) fn subject(params: &mut CertificateParams, common_name: &str, days: i64) {
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    let now = SystemTime::now();
    // So that machines whose clock is a little behind accept it at once.
    params.not_before = (now - Duration::from_hours(1)).into();
    params.not_after = days_after(now, days).into();
}

pub(super) fn days_after(time: SystemTime, days: i64) -> SystemTime {
    time + Duration::from_hours(24 * days.unsigned_abs())
}

/// Writes a file that has the right mode from the beginning, and is complete at any time.
pub(super) fn write(path: &Path, content: &str, mode: u32) -> Result<(), CertsError> {
    let failed = |source| CertsError::Write { path: path.display().to_string(), source };
    let mut new = path.as_os_str().to_owned();
    new.push(".new");
    match fs::remove_file(&new) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed(error)),
        _ => {}
    }
    let mut file =
        OpenOptions::new().write(true).create_new(true).mode(mode).open(&new).map_err(failed)?;
    file.write_all(content.as_bytes()).map_err(failed)?;
    fs::rename(&new, path).map_err(failed)
}

/// A serial number in hexadecimal digits, without the zeros that some put in front.
pub(super) fn hex(serial: &[u8]) -> String {
    let zeros = serial.iter().take_while(|byte| **byte == 0).count();
    hex::encode(&serial[zeros..])
}

/// Why a PEM file cannot be used, in words.
pub(super) fn reason(error: &rustls::pki_types::pem::Error) -> String {
    use rustls::pki_types::pem::Error;
    match error {
        Error::Io(error) => error.to_string(),
        Error::NoItemsFound => "the file contains no PEM section of the expected type".to_owned(),
        error => format!("invalid PEM: {error:?}"),
    }
}

/// A P-256 key. Small devices take much longer for other curves, or lack them.
pub(super) fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_identify_the_key_as_the_authority_does() {
        let dir = tempfile::tempdir().expect("directory");
        let mut params = CertificateParams::default();
        subject(&mut params, "made by another program", 1);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_identifier_method = KeyIdMethod::PreSpecified(vec![1, 2, 3]);
        let key = KeyPair::generate().expect("a key");
        let made = params.self_signed(&key).expect("a certificate");
        write(&dir.path().join(CERTIFICATE), &made.pem(), 0o644).expect("written");
        write(&dir.path().join(KEY), &key.serialize_pem(), 0o600).expect("written");

        let authority = Authority::open(dir.path()).expect("an authority");
        authority.revoke(&[vec![7]], 1).expect("a list");
        let list = CertificateRevocationListDer::from_pem_file(dir.path().join(REVOKED));
        let list = list.expect("PEM");
        let (_, list) = CertificateRevocationList::from_der(&list).expect("a list");
        let ids: Vec<&[u8]> = list
            .extensions()
            .iter()
            .filter_map(|extension| match extension.parsed_extension() {
                ParsedExtension::AuthorityKeyIdentifier(id) => Some(id.key_identifier.as_ref()?.0),
                _ => None,
            })
            .collect();
        assert_eq!(ids, [&[1_u8, 2, 3][..]]);
    }
}
