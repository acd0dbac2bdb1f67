//! Certificates for clients: issuing, renewing and revoking them, many at once.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use clap::Args;
use isthmus_cli::units::days_in;
use isthmus_model::{unix_ms, utc};
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, SerialNumber};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::authority::{Authority, Issued, days_after, hex, new_key, reason, subject, write};
use super::{CertsError, Directory, Names, say};

/// Where the files of clients are, below the authority's directory.
const CLIENTS: &str = "clients";

#[derive(Debug, Args)]
pub(crate) struct ClientArgs {
    #[command(flatten)]
    names: Names,
    #[command(flatten)]
    directory: Directory,
    /// Validity period of the certificates
    #[arg(long = "validity", value_name = "DURATION", default_value = "825d", value_parser = days_in(1..=36500))]
    days: i64,
}

#[derive(Debug, Args)]
pub(crate) struct RenewArgs {
    #[command(flatten)]
    names: Names,
    #[command(flatten)]
    directory: Directory,
    /// Without names: renew the certificates that expire within this time
    #[arg(long, value_name = "DURATION", default_value = "30d", value_parser = days_in(0..=36500))]
    within: i64,
    /// Validity period of the new certificates
    #[arg(long = "validity", value_name = "DURATION", default_value = "825d", value_parser = days_in(1..=36500))]
    days: i64,
}

#[derive(Debug, Args)]
pub(crate) struct RevokeArgs {
    #[command(flatten)]
    names: Names,
    #[command(flatten)]
    directory: Directory,
    /// Time until the revocation list must be signed again
    #[arg(long = "validity", value_name = "DURATION", default_value = "365d", value_parser = days_in(1..=36500))]
    days: i64,
}

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    directory: Directory,
    /// Only certificates that expire within this time
    #[arg(long, value_name = "DURATION", value_parser = days_in(0..=36500))]
    within: Option<i64>,
}

/// Creates certificates for clients that have none.
pub(super) fn issue(args: &ClientArgs) -> Result<(), CertsError> {
    let names = args.names.read()?;
    if names.is_empty() {
        return Err(CertsError::Nobody);
    }
    let is_odd = |name: &&String| name.is_empty() || name.contains(char::is_control);
    if let Some(name) = names.iter().find(is_odd) {
        return Err(CertsError::Name(name.clone()));
    }
    let authority = Authority::open(&args.directory.dir)?;
    let issued = authority.issued()?;
    // Before the first file is written.
    let known = |name: &&String| {
        issued.iter().any(|one| one.name == **name) || files(&authority, name).0.exists()
    };
    if let Some(name) = names.iter().find(known) {
        return Err(CertsError::Issued(name.clone()));
    }
    make(&authority, &names, args.days)?;
    say(&format!(
        "{} in {}. Each client needs its own .pem and .key, and {} to trust the broker if this CA \
         also issued the broker's certificate.\n\
         The broker needs a template for this CA (auth.certificate_templates), or a user for each: \
         isthmus users create NAME --certificate",
        count(names.len(), "certificate"),
        authority.dir().join(CLIENTS).display(),
        authority.dir().join("ca.pem").display(),
    ));
    Ok(())
}

/// Creates new certificates for clients that have some.
pub(super) fn renew(args: &RenewArgs) -> Result<(), CertsError> {
    let authority = Authority::open(&args.directory.dir)?;
    let issued = authority.issued()?;
    let revoked = authority.revoked()?;
    let mut names = args.names.read()?;
    // A certificate may be of an authority that was here before.
    let is_unknown = |name: &&String| {
        issued.iter().all(|one| one.name != **name) && !files(&authority, name).0.exists()
    };
    if let Some(name) = names.iter().find(is_unknown) {
        return Err(unknown(name, &authority));
    }
    let mut ending_with_authority = 0;
    if names.is_empty() {
        let before = days_after(SystemTime::now(), args.within);
        for (at, one) in issued.iter().enumerate() {
            let is_last = issued[at + 1..].iter().all(|later| later.name != one.name);
            if is_last && one.until < before && !revoked.contains(&hex(&one.serial)) {
                match one.until < authority.until {
                    true => names.push(one.name.clone()),
                    false => ending_with_authority += 1,
                }
            }
        }
    }
    make(&authority, &names, args.days)?;
    say(&format!("{} renewed", count(names.len(), "certificate")));
    for name in &names {
        say(&files(&authority, name).0.display().to_string());
    }
    if ending_with_authority > 0 {
        let date = utc(unix_ms(authority.until)).date().to_string();
        return Err(CertsError::AuthorityEnds(count(ending_with_authority, "certificate"), date));
    }
    Ok(())
}

/// Puts certificates on the revocation list.
pub(super) fn revoke(args: &RevokeArgs) -> Result<(), CertsError> {
    let authority = Authority::open(&args.directory.dir)?;
    let issued = authority.issued()?;
    let mut serials = Vec::new();
    for name in args.names.read()? {
        // Those that were renewed as well: whoever has the old key could go on.
        let of_client = issued.iter().filter(|one| one.name == name).map(|one| one.serial.clone());
        let before = serials.len();
        serials.extend(of_client);
        if serials.len() == before {
            serials.push(serial_in(Path::new(&name), &authority)?);
        }
    }
    authority.revoke(&serials, args.days)?;
    let list = authority.dir().join("crl.pem");
    say(&format!(
        "{} revoked. Copy {} to where `tls.crls` of each broker points: brokers notice the change \
         and close the connections of those clients.",
        count(serials.len(), "certificate"),
        list.display()
    ));
    Ok(())
}

/// Lists the certificates of clients.
pub(super) fn list(args: &ListArgs) -> Result<(), CertsError> {
    let authority = Authority::open(&args.directory.dir)?;
    let revoked = authority.revoked()?;
    let now = SystemTime::now();
    let before = args.within.map(|days| days_after(now, days));
    say(&format!("{:<10} {:<10} {:<34} name", "until", "state", "serial number"));
    for one in authority.issued()? {
        if before.is_some_and(|before| one.until > before) {
            continue;
        }
        let state = match (revoked.contains(&hex(&one.serial)), one.until < now) {
            (true, _) => "revoked",
            (false, true) => "expired",
            (false, false) => "valid",
        };
        let until = utc(unix_ms(one.until)).date();
        say(&format!("{until} {state:<10} {:<34} {}", hex(&one.serial), one.name));
    }
    Ok(())
}

/// Makes a certificate and a key for each name, in place of those that are there.
fn make(authority: &Authority, names: &[String], days: i64) -> Result<(), CertsError> {
    let dir = authority.dir().join(CLIENTS);
    let made = DirBuilder::new().recursive(true).mode(0o700).create(&dir);
    made.map_err(|source| CertsError::Write { path: dir.display().to_string(), source })?;
    for name in names {
        let mut params = CertificateParams::default();
        subject(&mut params, name, days);
        super::renewal::keep_names(&files(authority, name).0, &mut params)?;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let serial = serial_number()?;
        params.serial_number = Some(SerialNumber::from_slice(&serial));
        let until = authority.until.min(params.not_after.into());
        let key = new_key()?;
        let pem = authority.sign(params, &key)?;
        // Noted first: a certificate that nobody knows of could not be revoked.
        authority.note(&[Issued { serial: serial.into(), until, name: name.clone() }])?;
        let (certificate_file, key_file) = files(authority, name);
        write(&key_file, &key.serialize_pem(), 0o600)?;
        write(&certificate_file, &pem, 0o644)?;
    }
    Ok(())
}

/// 16 random bytes, the first of which keeps the number positive and of this length.
fn serial_number() -> Result<[u8; 16], CertsError> {
    let mut serial = [0; 16];
    getrandom::fill(&mut serial).map_err(|_| rcgen::Error::RingUnspecified)?;
    serial[0] = serial[0] & 0x7f | 0x40;
    Ok(serial)
}

/// The files of a client's certificate and key. Characters that file names or shells do not like are
/// percent-encoded.
fn files(authority: &Authority, name: &str) -> (PathBuf, PathBuf) {
    let is_plain = |at: usize, byte: u8| {
        byte.is_ascii_alphanumeric()
            || matches!(byte, b'_' | b'@' | b'+' | b'=')
            || at > 0 && matches!(byte, b'-' | b'.')
    };
    let encode = |(at, byte): (usize, u8)| match is_plain(at, byte) {
        true => char::from(byte).to_string(),
        false => percent_encoding::percent_encode_byte(byte).to_owned(),
    };
    let file: String = name.bytes().enumerate().map(encode).collect();
    let dir = authority.dir().join(CLIENTS);
    (dir.join(format!("{file}.pem")), dir.join(format!("{file}.key")))
}

/// The serial number of the certificate in a file, which `authority` must have signed.
fn serial_in(path: &Path, authority: &Authority) -> Result<Vec<u8>, CertsError> {
    if !fs::exists(path).unwrap_or(false) {
        return Err(unknown(&path.display().to_string(), authority));
    }
    let pem = isthmus_text::read_pem(path).map_err(|error| CertsError::read(path, &error))?;
    let der = CertificateDer::from_pem_slice(&pem)
        .map_err(|error| CertsError::read(path, &reason(&error)))?;
    let (_, certificate) =
        X509Certificate::from_der(&der).map_err(|error| CertsError::read(path, &error))?;
    if !authority.has_signed(&certificate) {
        let what = "this certificate was issued by another CA, and only that CA can revoke it";
        return Err(CertsError::read(path, &what));
    }
    Ok(certificate.raw_serial().to_vec())
}

fn unknown(name: &str, authority: &Authority) -> CertsError {
    CertsError::Unknown(name.to_owned(), authority.dir().display().to_string())
}

fn count(number: usize, what: &str) -> String {
    format!("{number} {what}{}", if number == 1 { "" } else { "s" })
}
