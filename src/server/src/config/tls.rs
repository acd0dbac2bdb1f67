//! `[tls]`: the certificates of the listeners, and those of clients.

use std::path::{Path, PathBuf};
use std::str::FromStr;

use super::TimeSpan;
use super::listen::Listeners;
use super::value::{Setting, Value, read_word};

/// The names of a certificate and its key in `tls.directory`: Kubernetes' and `isthmus certs dev`'s.
const MOUNTED: [[&str; 2]; 2] = [["tls.crt", "tls.key"], ["server.pem", "server.key"]];

/// `[tls]`
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Tls {
    /// Certificate chains in PEM, each beginning with the server's own certificate. The first file
    /// is the default.
    pub(crate) certificate: Paths,
    /// The private keys in PEM, in the same order.
    pub(crate) key: Paths,
    /// Where a certificate and its key may be mounted; used if `certificate` and `key` are empty.
    pub(crate) directory: PathBuf,
    /// Whether clients must have certificates, unless `listeners.client_auth` says otherwise.
    pub(crate) client_auth: ClientAuth,
    /// The authorities of client certificates, in PEM.
    pub(crate) client_ca: Paths,
    /// Revocation lists for client certificates, in PEM.
    pub(crate) crls: Paths,
    /// What an expired revocation list means for its clients.
    pub(crate) expired_crls: ExpiredCrls,
    /// Whether a reload closes the connections of clients whose certificates have been revoked.
    pub(crate) close_revoked: bool,
    /// The oldest accepted version.
    pub(crate) min_version: TlsVersion,
    /// How long a handshake may take.
    pub(crate) handshake_timeout: TimeSpan,
}

impl Default for Tls {
    fn default() -> Self {
        Self {
            certificate: Paths::default(),
            key: Paths::default(),
            directory: PathBuf::new(),
            client_auth: ClientAuth::Off,
            client_ca: Paths::default(),
            crls: Paths::default(),
            expired_crls: ExpiredCrls::Accept,
            close_revoked: true,
            min_version: TlsVersion::V1_2,
            handshake_timeout: TimeSpan::secs(5),
        }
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
        let lists = [&self.certificate, &self.key, &self.client_ca, &self.crls];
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
        let names_some = !self.client_ca.0.is_empty() || !self.crls.0.is_empty();
        if asks && self.client_ca.0.is_empty() {
            problems.push((
                if asks_by_default { "tls.client_auth" } else { "listeners.client_auth" },
                "needs tls.client_ca, the CAs whose certificates are accepted".to_owned(),
            ));
        }
        if !asks && names_some {
            let key = if self.crls.0.is_empty() { "tls.client_ca" } else { "tls.crls" };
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
