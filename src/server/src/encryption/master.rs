//! The configured master keys. The current source wraps data keys, and every source unwraps its own.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use isthmus_broker::storage::encryption::{
    KeyError, KeyId, MasterKey, RecoveryKey, Secret, Wrapping,
};

use super::key_file::{KeyFile, warn_if_public};
use super::kms::{self, Kms};
use super::service::Calls;
use super::vault::{self, Vault};
use super::{EncryptionError, require_outside};
use crate::config::Config;
use crate::config::encryption::{Encryption, KeySource};

/// The sources of master keys.
pub(crate) struct MasterKeys {
    current: KeySource,
    sources: Vec<(KeySource, Source)>,
    calls: Calls,
    recovery: Option<RecoveryKey>,
}

enum Source {
    /// Read at each call, so that the master key rotates without a restart.
    File(PathBuf),
    Kms(Kms),
    Vault(Vault),
}

impl MasterKeys {
    /// `None` if no master key is configured. Reads the key file, and calls no service.
    ///
    /// # Errors
    /// [`EncryptionError::Setting`] and [`EncryptionError::KeyFile`]
    pub(crate) fn of(config: &Config) -> Result<Option<Arc<MasterKeys>>, EncryptionError> {
        let settings = &config.encryption;
        let Some(current) = settings.current() else { return Ok(None) };
        let secrets = [
            (KeySource::File.setting(), &settings.key_file),
            (vault::TOKEN_FILE, &settings.vault.token_file),
        ];
        for (setting, path) in secrets {
            require_outside(path, config.data_dir())
                .map_err(|what| EncryptionError::Setting { setting, what })?;
            warn_if_public(setting, path);
        }
        let network = || {
            config.outgoing.network().map_err(|error| EncryptionError::Setting {
                setting: "outgoing.ca_file",
                what: error.0.to_string(),
            })
        };
        let mut sources = Vec::new();
        for kind in KeySource::ALL.into_iter().filter(|kind| settings.has(*kind)) {
            let source = match kind {
                KeySource::File => Source::file(kind.setting(), &settings.key_file)?,
                KeySource::Kms => Source::Kms(Kms::new(&settings.kms, network()?)?),
                KeySource::Vault => Source::Vault(Vault::new(&settings.vault, network()?)?),
            };
            sources.push((kind, source));
        }
        let (calls, recovery) = (Calls::new(settings.timeout.0), settings.recovery_public_key);
        Ok(Some(Arc::new(MasterKeys { current, sources, calls, recovery })))
    }

    /// The keys in the file that `--key-file` names.
    ///
    /// # Errors
    /// [`EncryptionError::KeyFile`]
    pub(crate) fn of_key_file(path: &Path) -> Result<Arc<MasterKeys>, EncryptionError> {
        let current = KeySource::File;
        let sources = vec![(current, Source::file("--key-file", path)?)];
        let calls = Calls::new(Encryption::default().timeout.0);
        Ok(Arc::new(MasterKeys { current, sources, calls, recovery: None }))
    }

    /// Fails current and future calls to a key service, so that they do not delay a stop.
    pub(crate) fn cancel(&self) {
        self.calls.cancel();
    }

    /// Why the key file would stop the next start, if the data keys have these wrappings.
    pub(super) fn missing_in_file(&self, wrappings: &[Wrapping]) -> Option<String> {
        let Source::File(path) = self.source(KeySource::File)? else { return None };
        let names = match KeyFile::read(path) {
            Ok(file) => file.names(),
            Err(why) => return Some(why),
        };
        let mut in_file = wrappings.iter().filter(|each| kind_of(each) == Some(KeySource::File));
        let needed = &in_file.find(|each| !names.contains(&each.master))?.master;
        Some(format!("the data needs {needed}, but {} has {}", path.display(), names.join(", ")))
    }

    /// The name of the key file's first key, if it is the current master key but not yet in use.
    pub(super) fn unused_in_file(&self, wrappings: &[Wrapping]) -> Option<String> {
        let Source::File(path) = self.source(self.current)? else { return None };
        let first = KeyFile::read(path).ok()?.names().into_iter().next()?;
        wrappings.iter().any(|each| each.master != first).then_some(first)
    }

    fn source(&self, kind: KeySource) -> Option<&Source> {
        self.sources.iter().find(|(each, _)| *each == kind).map(|(_, source)| source)
    }

    fn current(&self) -> &Source {
        self.source(self.current).expect("the configuration was checked")
    }

    /// The source that can unwrap `wrapping`.
    fn source_of(&self, wrapping: &Wrapping) -> Result<&Source, KeyError> {
        let kind = kind_of(wrapping);
        kind.and_then(|kind| self.source(kind)).ok_or_else(|| {
            let fix = match kind {
                Some(kind) => format!(
                    "{} is not set. To change to another source, configure both for one start, and \
                     name the new one in encryption.source",
                    kind.setting()
                ),
                None if wrapping.master.starts_with(RecoveryKey::PREFIX) => {
                    "that is a recovery key".to_owned()
                }
                None => "this release does not know that kind of key".to_owned(),
            };
            let needed = wrapping.master.escape_debug();
            KeyError::Refused(format!("wrong master key: the data needs {needed}, but {fix}"))
        })
    }
}

impl Source {
    fn file(setting: &'static str, path: &Path) -> Result<Source, EncryptionError> {
        KeyFile::read(path).map_err(|what| EncryptionError::KeyFile { setting, what })?;
        Ok(Source::File(path.to_owned()))
    }
}

impl MasterKey for MasterKeys {
    fn wrap(&self, id: KeyId, secret: &Secret) -> Result<Wrapping, KeyError> {
        match self.current() {
            Source::File(path) => read(path)?.wrap(id, secret),
            Source::Kms(kms) => self.calls.run(kms::NAME, kms.wrap(id, secret)),
            Source::Vault(vault) => self.calls.run(vault::NAME, vault.wrap(id, secret)),
        }
    }

    fn unwrap(&self, id: KeyId, wrapping: &Wrapping) -> Result<Secret, KeyError> {
        let result = match self.source_of(wrapping)? {
            Source::File(path) => return read(path)?.unwrap(id, wrapping),
            Source::Kms(kms) => self.calls.run(kms::NAME, kms.unwrap(id, wrapping)),
            Source::Vault(vault) => self.calls.run(vault::NAME, vault.unwrap(id, wrapping)),
        };
        result.map_err(|error| match error {
            KeyError::Refused(why) => {
                let needed = wrapping.master.escape_debug();
                KeyError::Refused(format!("cannot decrypt with master key {needed}: {why}"))
            }
            unavailable @ KeyError::Unavailable(_) => unavailable,
        })
    }

    fn recovery_key(&self) -> Option<RecoveryKey> {
        self.recovery
    }

    fn is_current(&self, wrapping: &Wrapping) -> bool {
        kind_of(wrapping) == Some(self.current)
            && match self.current() {
                Source::File(path) => read(path).is_ok_and(|key| key.is_current(wrapping)),
                Source::Kms(kms) => kms.is_current(wrapping),
                Source::Vault(vault) => vault.is_current(wrapping),
            }
    }
}

fn read(path: &Path) -> Result<impl MasterKey, KeyError> {
    KeyFile::read(path).map(KeyFile::into_master_key).map_err(KeyError::Refused)
}

fn kind_of(wrapping: &Wrapping) -> Option<KeySource> {
    let (prefix, _) = wrapping.master.split_once(':')?;
    KeySource::ALL.into_iter().find(|kind| kind.name() == prefix)
}
