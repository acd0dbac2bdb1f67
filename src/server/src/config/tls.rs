//! `[tls]`: the certificates of the listeners, and those of clients.

use std::path::{Path, PathBuf};
use std::str::FromStr;

use isthmus_front::records::PAYLOAD_BYTES_MAX;

use super::backends::Password;
use super::declare::settings;
use super::listen::Listeners;
use super::value::{Setting, Value, read_word};
use super::{ByteSize, TimeSpan};

/// The names of a certificate and its key in `tls.directory`: Kubernetes' and `isthmus certs dev`'s.
const MOUNTED: [[&str; 2]; 2] = [["tls.crt", "tls.key"], ["server.pem", "server.key"]];

settings! {
    /// The files are reloaded on SIGHUP and when they change. `isthmus certs` creates certificates:
    /// see docs/guides/devices.md.
    struct Tls in "tls" {
        /// Certificate chains in PEM, each starting with the server's certificate: one path or a
        /// list. A client gets the certificate for the host name that it sends (SNI), or the first.
        certificate: Paths = "";
        /// Their private keys, in the same order.
        key: Paths = "";
        /// If certificate and key name a key store in the PKCS #12 format: its password.
        key_store_password: Password = "";
        /// If those are empty: a directory with tls.crt and tls.key, or server.pem and server.key.
        /// Without these files the TLS listeners stay closed.
        directory: PathBuf = "";
        /// Client certificates: "off", "wanted" (clients without one log in with a password) or
        /// "required". This is the default of every listener; see listeners.client_auth.
        client_auth: ClientAuth = "off";
        /// The CAs of client certificates (PEM; one path or a list).
        client_ca: Paths = "";
        /// If client_ca or pinned_client_certificates names a Java trust store in the PKCS #12
        /// format: its password. The first key takes the store's CAs, and the second its other
        /// certificates.
        trust_store_password: Password = "";
        /// Their revocation lists (PEM; one path or a list).
        crls: Paths = "";
        /// Clients whose CA's revocation list has expired: "accept" (the list is still enforced) or
        /// "refuse".
        expired_crls: ExpiredCrls = "accept";
        /// Whether a reload closes the connections of clients whose certificates or CAs have been
        /// revoked, whose CAs were removed, or whose certificates are no longer pinned.
        close_revoked: bool = true;
        /// Also accept client certificates of X.509 version 1, with CA:TRUE or with critical
        /// policies. Every client certificate must then be issued directly by a CA in client_ca, so
        /// list intermediate CAs there too. See docs/guides/device-tls.md.
        legacy_client_certificates: bool = false;
        /// Client certificates that are trusted individually, such as self-signed ones (PEM; one
        /// path or a list). They are not trusted as CAs.
        pinned_client_certificates: Paths = "";
        /// The oldest accepted version: "1.2" or "1.3".
        min_version: TlsVersion = "1.2";
        /// How long a handshake may take.
        handshake_timeout: TimeSpan = "30s", range("100ms"..="5m");
    }
}

impl Tls {
    /// Whether a certificate is configured, and TLS listeners are opened.
    pub(crate) fn is_on(&self) -> bool {
        !self.certificate.0.is_empty()
    }

    /// Whether TLS listeners may be configured without a certificate, because one may be mounted.
    pub(super) fn is_optional(&self) -> bool {
        !self.directory.as_os_str().is_empty()
    }

    /// Uses the certificate in `directory`, unless another is configured. Half a pair and an
    /// unreadable directory count too, so that the start reports them instead of serving no TLS.
    pub(super) fn find_mounted(&mut self) {
        if !self.is_optional() || self.is_on() || !self.key.0.is_empty() {
            return;
        }
        let mut pairs = MOUNTED.iter().map(|pair| pair.map(|name| self.directory.join(name)));
        let is_there = |path: &PathBuf| path.try_exists().unwrap_or(true);
        if let Some([certificate, key]) = pairs.find(|pair| pair.iter().any(is_there)) {
            (self.certificate, self.key) = (Paths(vec![certificate]), Paths(vec![key]));
        }
    }

    /// All configured files.
    pub(crate) fn files(&self) -> impl Iterator<Item = &Path> {
        let lists = [
            &self.certificate,
            &self.key,
            &self.client_ca,
            &self.crls,
            &self.pinned_client_certificates,
        ];
        lists.into_iter().flat_map(|paths| paths.0.iter().map(PathBuf::as_path))
    }

    /// A contradiction between settings, with the key that it is reported for.
    pub(super) fn check(&self, listeners: &Listeners) -> Vec<(&'static str, String)> {
        let mut problems = Vec::new();
        let (certificates, keys) = (self.certificate.0.len(), self.key.0.len());
        if certificates != keys {
            problems.push((
                "tls.key",
                format!(
                    "names {keys} files and tls.certificate {certificates}: each certificate \
                     needs one key"
                ),
            ));
        }
        let asks_by_default = self.client_auth != ClientAuth::Off;
        let asks =
            asks_by_default || listeners.client_auth.values().any(|auth| *auth != ClientAuth::Off);
        let has_pins = !self.pinned_client_certificates.0.is_empty();
        if self.legacy_client_certificates && self.client_ca.0.is_empty() {
            let message = "needs tls.client_ca, the CAs that issued them";
            problems.push(("tls.legacy_client_certificates", message.to_owned()));
        }
        if asks && self.client_ca.0.is_empty() && !has_pins {
            problems.push((
                if asks_by_default { "tls.client_auth" } else { "listeners.client_auth" },
                "needs tls.client_ca, the CAs whose certificates are accepted".to_owned(),
            ));
        }
        let files = [
            ("tls.crls", &self.crls),
            ("tls.client_ca", &self.client_ca),
            ("tls.pinned_client_certificates", &self.pinned_client_certificates),
        ];
        if !asks && let Some((key, _)) = files.into_iter().find(|(_, paths)| !paths.0.is_empty()) {
            let message = "has no effect: set tls.client_auth to \"wanted\" or \"required\"";
            problems.push((key, message.to_owned()));
        }
        problems
    }
}

/// Files: one path or a list of paths.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Paths(pub(crate) Vec<PathBuf>);

impl Setting for Paths {
    fn read(value: &Value) -> Result<Self, String> {
        let parts = match value {
            Value::Text(text) if text.is_empty() => Vec::new(),
            Value::Text(text) => vec![text.clone()],
            other => Vec::<String>::read(other)?,
        };
        Ok(Self(parts.into_iter().map(PathBuf::from).collect()))
    }
}

/// The largest payload of a TLS record, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordSize(pub(crate) usize);

impl Setting for RecordSize {
    fn read(value: &Value) -> Result<Self, String> {
        let size = ByteSize::read(value)?;
        match usize::try_from(size.0) {
            Ok(bytes @ 512..=PAYLOAD_BYTES_MAX) => Ok(Self(bytes)),
            _ => Err(format!("must be from 512 bytes to 16 KiB, not {size}")),
        }
    }
}

/// Whether clients must have certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientAuth {
    /// Certificates are not requested.
    Off,
    /// Certificates are requested, and optional.
    Wanted,
    /// The handshake fails without one.
    Required,
}

impl FromStr for ClientAuth {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "off" => Ok(Self::Off),
            "wanted" => Ok(Self::Wanted),
            "required" => Ok(Self::Required),
            _ => Err(()),
        }
    }
}

impl Setting for ClientAuth {
    fn read(value: &Value) -> Result<Self, String> {
        read_word(value, "\"off\", \"wanted\" or \"required\"")
    }
}

/// What an expired revocation list means for the clients of its authority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExpiredCrls {
    /// It goes on to count.
    Accept,
    /// All of them are refused: who was revoked since is not known.
    Refuse,
}

impl FromStr for ExpiredCrls {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "accept" => Ok(Self::Accept),
            "refuse" => Ok(Self::Refuse),
            _ => Err(()),
        }
    }
}

impl Setting for ExpiredCrls {
    fn read(value: &Value) -> Result<Self, String> {
        read_word(value, "\"accept\" or \"refuse\"")
    }
}

/// A version of TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TlsVersion {
    /// TLS 1.2 (RFC 5246).
    V1_2,
    /// TLS 1.3 (RFC 8446).
    V1_3,
}

impl FromStr for TlsVersion {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "1.2" => Ok(Self::V1_2),
            "1.3" => Ok(Self::V1_3),
            _ => Err(()),
        }
    }
}

impl Setting for TlsVersion {
    fn read(value: &Value) -> Result<Self, String> {
        read_word(value, "\"1.2\" or \"1.3\"")
    }
}
