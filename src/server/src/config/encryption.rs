//! `[encryption]`

use std::path::PathBuf;

use super::TimeSpan;
use super::aws::Url;
use super::value::{Setting, Value, span_or};

/// `[encryption]`. Empty texts and paths are not set.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Encryption {
    /// Which of several sources has the current master key.
    pub(super) source: Option<KeySource>,
    pub(crate) key_file: PathBuf,
    pub(crate) kms: Kms,
    pub(crate) vault: Vault,
    /// The time allowed for a call to a key service.
    pub(crate) timeout: TimeSpan,
    pub(crate) rotate_data_key_after: KeyAge,
    /// Whether encryption is being disabled.
    pub(crate) decrypt: bool,
}

/// `encryption.kms_…`
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Kms {
    /// A key's id, alias or ARN.
    pub(crate) key_id: String,
    pub(crate) region: String,
    pub(crate) endpoint: Url,
    pub(crate) credentials: String,
}

/// `encryption.vault_…`
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Vault {
    pub(crate) key: String,
    pub(crate) address: String,
    pub(crate) mount: String,
    pub(crate) token_file: PathBuf,
    pub(crate) namespace: String,
    pub(crate) ca_file: PathBuf,
}

/// Where a master key is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeySource {
    File,
    Kms,
    Vault,
}

/// The age at which a data key is rotated; `None` for never.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyAge(pub(crate) Option<TimeSpan>);

impl Default for Encryption {
    fn default() -> Self {
        Self {
            source: None,
            key_file: PathBuf::new(),
            kms: Kms {
                key_id: String::new(),
                region: String::new(),
                endpoint: Url::default(),
                credentials: "default".to_owned(),
            },
            vault: Vault {
                key: String::new(),
                address: String::new(),
                mount: "transit".to_owned(),
                token_file: PathBuf::new(),
                namespace: String::new(),
                ca_file: PathBuf::new(),
            },
            timeout: TimeSpan::secs(10),
            rotate_data_key_after: KeyAge(Some(TimeSpan::secs(365 * 86_400))),
            decrypt: false,
        }
    }
}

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
pub(super) fn kms_key_id(text: &str) -> Result<(), String> {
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
pub(super) fn vault_key(text: &str) -> Result<(), String> {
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
