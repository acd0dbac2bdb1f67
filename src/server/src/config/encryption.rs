//! `[encryption]`

use std::path::PathBuf;

use isthmus_broker::storage::encryption::RecoveryKey;

use super::TimeSpan;
use super::aws::Url;
use super::checks::{REQUEST_TIMEOUT, empty_or};
use super::cloudwatch::credentials;
use super::declare::settings;
use super::value::{Setting, Value, span_or};

settings! {
    /// Encryption at rest. It is enabled by a master key from one of three sources: key_file,
    /// kms_key_id or vault_key. See docs/guides/encryption.md.
    struct Encryption in "encryption" {
        /// A file outside the data directory with a key of 64 hex digits (`openssl rand -hex 32`).
        /// Further lines are previous keys.
        key_file: PathBuf = "";
        kms: Kms = section;
        vault: Vault = section;
        /// If several sources are set, the one with the current master key: "file", "kms" or
        /// "vault". The others only decrypt.
        source: Option<KeySource> = "";
        /// How long a call to AWS KMS or Vault may take.
        timeout: TimeSpan = "10s", range(REQUEST_TIMEOUT);
        /// How often a running node tests that its master key still decrypts its data keys.
        key_check_interval: KeyAge = "5m", accepts(r#"at least 1s, or "off""#);
        /// What `isthmus encryption generate-recovery-key` prints. The private key then opens the
        /// data and new backups if the master key is lost.
        recovery_public_key: Option<RecoveryKey> = "";
        /// The age at which the data key is rotated. A rotation rewrites all stored data in the
        /// background.
        rotate_data_key_after: KeyAge = "365d", accepts(r#"at least 1s, or "off""#);
        /// Disables encryption, and decrypts existing data in the background.
        decrypt: bool = false;
    }
}

settings! {
    struct Kms in "encryption" {
        /// A key in AWS KMS: its ID, alias ("alias/isthmus") or ARN.
        key_id as "kms_key_id": String = "", check(|id| kms_key_id(id));
        /// Its region, unless kms_key_id is an ARN.
        region as "kms_region": String = "";
        /// Replaces the region's endpoint, for example with a VPC endpoint.
        endpoint as "kms_endpoint": Url = "";
        /// default, environment, profile:NAME, web-identity, container or instance.
        credentials as "kms_credentials": String = "default", check(|source| credentials(source));
    }
}

settings! {
    struct Vault in "encryption" {
        /// The name of a key in the transit secrets engine of Vault or OpenBao.
        key as "vault_key": String = "", check(|key| empty_or(key, vault_key));
        /// Like "https://vault.example:8200". http:// is allowed only for a loopback address.
        address as "vault_address": String = "";
        /// The path at which the secrets engine is mounted.
        mount as "vault_mount": String = "transit", check(|mount| vault_path(mount));
        /// A file with the token. It is read for each request.
        token_file as "vault_token_file": PathBuf = "";
        /// The Vault namespace; empty for none.
        namespace as "vault_namespace": String = "", check(|name| empty_or(name, vault_path));
        /// The trusted CAs for https (PEM), instead of the system's.
        ca_file as "vault_ca_file": PathBuf = "";
    }
}

/// Where a master key is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeySource {
    File,
    Kms,
    Vault,
}

/// The time after which a key is rotated or tested; `None` for never.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyAge(pub(crate) Option<TimeSpan>);

impl KeySource {
    pub(crate) const ALL: [KeySource; 3] = [Self::File, Self::Kms, Self::Vault];

    /// Its value in `encryption.source`. The names of its master keys begin with it too.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::File => "file",
            Self::Kms => "kms",
            Self::Vault => "vault",
        }
    }

    /// The setting that enables it.
    pub(crate) fn setting(self) -> &'static str {
        match self {
            Self::File => "encryption.key_file",
            Self::Kms => "encryption.kms_key_id",
            Self::Vault => "encryption.vault_key",
        }
    }
}

impl Encryption {
    /// Whether `source` is configured.
    pub(crate) fn has(&self, source: KeySource) -> bool {
        match source {
            KeySource::File => !self.key_file.as_os_str().is_empty(),
            KeySource::Kms => !self.kms.key_id.is_empty(),
            KeySource::Vault => !self.vault.key.is_empty(),
        }
    }

    /// The source of the current master key; `None` if there is no master key.
    pub(crate) fn current(&self) -> Option<KeySource> {
        self.source.or_else(|| self.sources().next())
    }

    fn sources(&self) -> impl Iterator<Item = KeySource> {
        KeySource::ALL.into_iter().filter(|source| self.has(*source))
    }

    /// The settings that are incomplete or contradict each other.
    pub(super) fn check(&self) -> Vec<(&'static str, String)> {
        let mut problems = self.unused();
        let mut report = |key, message: &str| problems.push((key, message.to_owned()));
        let settings: Vec<&str> = self.sources().map(KeySource::setting).collect();
        match self.source {
            Some(source) if !self.has(source) => {
                report("encryption.source", &format!("needs {}", source.setting()));
            }
            None if settings.len() > 1 => {
                let message = format!(
                    "{} are set; set this to \"file\", \"kms\" or \"vault\" to choose the current \
                     master key",
                    settings.join(" and ")
                );
                report("encryption.source", &message);
            }
            _ => {}
        }
        if self.decrypt && settings.is_empty() {
            report("encryption.decrypt", "needs the master key that encrypted the data");
        }
        if self.recovery_public_key.is_some() && settings.is_empty() {
            report(
                "encryption.recovery_public_key",
                "needs a master key; nothing is encrypted without one",
            );
        }
        if self.has(KeySource::Kms) {
            match (self.kms.region.as_str(), region_of(&self.kms.key_id)) {
                ("", None) => report(
                    "encryption.kms_key_id",
                    "needs encryption.kms_region, like \"eu-west-1\", unless it is an ARN",
                ),
                (region, Some(named)) if !region.is_empty() && region != named => report(
                    "encryption.kms_region",
                    &format!("encryption.kms_key_id is a key in {named}; remove the region"),
                ),
                _ => {}
            }
        }
        if self.has(KeySource::Vault) && self.vault.address.is_empty() {
            report("encryption.vault_key", "needs encryption.vault_address");
        }
        if self.has(KeySource::Vault) && self.vault.token_file.as_os_str().is_empty() {
            report("encryption.vault_key", "needs encryption.vault_token_file");
        }
        problems
    }

    /// Settings of a source without its key. The node would stay plain, which nobody intends.
    fn unused(&self) -> Vec<(&'static str, String)> {
        let Encryption { kms, vault, .. } = Self::default();
        let (in_kms, in_vault) = (KeySource::Kms, KeySource::Vault);
        let settings = [
            (in_kms, "encryption.kms_region", self.kms.region != kms.region),
            (in_kms, "encryption.kms_endpoint", self.kms.endpoint != kms.endpoint),
            (in_kms, "encryption.kms_credentials", self.kms.credentials != kms.credentials),
            (in_vault, "encryption.vault_address", self.vault.address != vault.address),
            (in_vault, "encryption.vault_mount", self.vault.mount != vault.mount),
            (in_vault, "encryption.vault_token_file", self.vault.token_file != vault.token_file),
            (in_vault, "encryption.vault_namespace", self.vault.namespace != vault.namespace),
            (in_vault, "encryption.vault_ca_file", self.vault.ca_file != vault.ca_file),
        ];
        let unused =
            settings.into_iter().filter(|(source, _, is_set)| *is_set && !self.has(*source));
        unused.map(|(source, key, _)| (key, format!("needs {}", source.setting()))).collect()
    }
}

/// The region in the ARN of a KMS key or alias.
pub(crate) fn region_of(arn: &str) -> Option<&str> {
    match arn.splitn(6, ':').collect::<Vec<_>>()[..] {
        // It becomes part of a host name, and may come from a file that is not authenticated yet.
        ["arn", _, "kms", region, _, _] => region
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
            .then_some(region),
        _ => None,
    }
}

/// Checks the id, alias or ARN of a KMS key.
fn kms_key_id(text: &str) -> Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b":/_-".contains(&byte);
    if text.len() <= 512 && text.bytes().all(is_allowed) {
        return Ok(());
    }
    Err("must be the id, alias or ARN of a key, like \"alias/isthmus\"".to_owned())
}

/// Checks a path in Vault, which becomes part of a URL.
pub(crate) fn vault_path(text: &str) -> Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let is_name = |name: &str| !matches!(name, "" | "." | "..") && name.bytes().all(is_allowed);
    if text.len() <= 256 && text.trim_matches('/').split('/').all(is_name) {
        return Ok(());
    }
    Err("must consist of letters, digits, `.`, `_` and `-`".to_owned())
}

/// Checks the name of a key in Vault.
fn vault_key(text: &str) -> Result<(), String> {
    if text.contains('/') {
        return Err("must be only the key's name; the path is encryption.vault_mount".to_owned());
    }
    vault_path(text)
}

impl Setting for Option<KeySource> {
    fn read(value: &Value) -> Result<Self, String> {
        let text = String::read(value)?;
        match KeySource::ALL.into_iter().find(|source| source.name() == text) {
            None if !text.is_empty() => {
                Err(format!("must be \"file\", \"kms\" or \"vault\", not `{text}`"))
            }
            source => Ok(source),
        }
    }
}

impl Setting for Option<RecoveryKey> {
    fn read(value: &Value) -> Result<Self, String> {
        let text = String::read(value)?;
        let bytes = text.strip_prefix(RecoveryKey::PREFIX).and_then(|key| hex::decode(key).ok());
        match bytes.and_then(|bytes| RecoveryKey::from_checked_bytes(&bytes)) {
            // Not quoted, because it may be the private key.
            None if !text.is_empty() => {
                Err("must be the public key exactly as `isthmus encryption \
                 generate-recovery-key` printed it: \"recovery:\" and 72 hex digits"
                    .to_owned())
            }
            key => Ok(key),
        }
    }
}

impl Setting for KeyAge {
    fn read(value: &Value) -> Result<Self, String> {
        match span_or(value, "off")? {
            Some(span) if span < TimeSpan::secs(1) => {
                Err(format!("must be at least 1s, or \"off\", not {span}"))
            }
            span => Ok(Self(span)),
        }
    }
}
