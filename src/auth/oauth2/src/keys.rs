//! The provider's keys, kept up to date.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey};
use parking_lot::RwLock;
use serde::Deserialize;
use serde_json::Value;

use crate::config::Config;
use crate::error::{Error, KeysError};
use crate::fetch::Fetcher;

/// How often the file is checked for changes.
const FILE_INTERVAL: Duration = Duration::from_secs(1);

/// One key for signatures.
struct Key {
    id: Option<String>,
    algorithms: Vec<Algorithm>,
    key: DecodingKey,
}

/// The keys known at one time.
pub(crate) struct KeySet {
    keys: Vec<Key>,
}

impl KeySet {
    /// Parses a JWKS. Keys of unknown kinds and keys for encryption are left out, as RFC 7517
    /// section 5 asks.
    pub(crate) fn parse(json: &[u8], from: &str) -> Result<Self, KeysError> {
        #[derive(Deserialize)]
        struct Raw {
            keys: Vec<Value>,
        }
        let raw: Raw = serde_json::from_slice(json).map_err(|error| KeysError::NotKeys {
            from: from.to_owned(),
            // Only the position: the text of the error might quote the content.
            reason: format!("line {}, column {}", error.line(), error.column()),
        })?;
        let keys: Vec<Key> = raw.keys.into_iter().filter_map(key).collect();
        if keys.is_empty() {
            return Err(KeysError::Empty(from.to_owned()));
        }
        Ok(Self { keys })
    }

    /// The key for a token with this header.
    pub(crate) fn find(
        &self,
        id: Option<&str>,
        algorithm: Algorithm,
    ) -> Result<&DecodingKey, Error> {
        let mut fitting = self
            .keys
            .iter()
            .filter(|key| id.is_none() || key.id.as_deref() == id)
            .filter(|key| key.algorithms.contains(&algorithm));
        match (id, fitting.next(), fitting.next()) {
            (Some(_), Some(key), _) | (None, Some(key), None) => Ok(&key.key),
            (None, _, _) => Err(Error::NoKeyId),
            (Some(id), None, _) => {
                let shown = id.chars().take(64).collect();
                if self.keys.iter().any(|key| key.id.as_deref() == Some(id)) {
                    Err(Error::KeyMismatch { id: shown, algorithm })
                } else {
                    Err(Error::UnknownKey(shown))
                }
            }
        }
    }
}

fn key(value: Value) -> Option<Key> {
    let jwk: Jwk = serde_json::from_value(value).ok()?;
    if matches!(jwk.common.public_key_use, Some(PublicKeyUse::Encryption)) {
        return None;
    }
    let mut algorithms = match &jwk.algorithm {
        AlgorithmParameters::RSA(_) => vec![
            Algorithm::RS256,
            Algorithm::RS384,
            Algorithm::RS512,
            Algorithm::PS256,
            Algorithm::PS384,
            Algorithm::PS512,
        ],
        AlgorithmParameters::EllipticCurve(key) => match key.curve {
            EllipticCurve::P256 => vec![Algorithm::ES256],
            EllipticCurve::P384 => vec![Algorithm::ES384],
            _ => return None,
        },
        AlgorithmParameters::OctetKeyPair(_) => vec![Algorithm::EdDSA],
        // Each type of key has its own algorithms, so a public key never serves as a shared secret.
        AlgorithmParameters::OctetKey(key) if !key.value.is_empty() => {
            vec![Algorithm::HS256, Algorithm::HS384, Algorithm::HS512]
        }
        _ => return None,
    };
    if let Some(only) = jwk.common.key_algorithm {
        let only = only.to_string();
        algorithms.retain(|each| format!("{each:?}") == only);
        if algorithms.is_empty() {
            return None;
        }
    }
    let key = DecodingKey::from_jwk(&jwk).ok()?;
    Some(Key { id: jwk.common.key_id, algorithms, key })
}

enum Source {
    File(PathBuf),
    Url(Box<Fetcher>),
}

/// Modification time and size, to notice changes of the file.
type Stamp = (Option<SystemTime>, u64);

#[derive(Default)]
struct Attempt {
    at: Option<Instant>,
    stamp: Option<Stamp>,
}

/// The keys, and where they come from.
pub(crate) struct Keys {
    source: Source,
    current: RwLock<Current>,
    /// Locked while keys are loaded, so that only one task does it.
    attempt: tokio::sync::Mutex<Attempt>,
    min_interval: Duration,
    max_age: Duration,
}

#[derive(Default)]
struct Current {
    keys: Option<Arc<KeySet>>,
    /// When the keys were last known to be the provider's.
    at: Option<Instant>,
    last_error: Option<String>,
    /// Keys that only other nodes have, and that have already caused a refresh.
    missing: BTreeSet<String>,
}

impl Keys {
    /// Reads a file at once; an address is asked later, since the provider may start after the
    /// broker.
    pub(crate) fn new(config: &Config) -> Result<Self, KeysError> {
        let min_interval = Duration::from_secs(config.min_refresh_seconds);
        let mut attempt = Attempt::default();
        let mut current = Current::default();
        let (source, min_interval, max_age) = match (&config.jwks_file, &config.jwks_url) {
            (Some(path), _) => {
                let (stamp, keys) = read(path, None)?;
                attempt = Attempt { at: Some(Instant::now()), stamp: Some(stamp) };
                current.keys = keys.map(Arc::new);
                current.at = attempt.at;
                (Source::File(path.clone()), FILE_INTERVAL, FILE_INTERVAL)
            }
            (None, url) => {
                let timeout = Duration::from_millis(config.timeout_ms);
                let url = url.as_deref().unwrap_or_default();
                let fetcher =
                    Fetcher::new(url, &config.network, config.ca_file.as_deref(), timeout)?;
                let max_age = Duration::from_secs(config.refresh_seconds);
                (Source::Url(Box::new(fetcher)), min_interval, max_age)
            }
        };
        Ok(Self {
            source,
            current: RwLock::new(current),
            attempt: tokio::sync::Mutex::new(attempt),
            min_interval,
            max_age,
        })
    }

    /// The current keys. If they are older than `refresh_seconds`, a file is checked first, while a
    /// URL is fetched in the background.
    pub(crate) async fn get(self: &Arc<Self>) -> Result<Arc<KeySet>, Error> {
        let (keys, is_old) = {
            let current = self.current.read();
            let is_old = current.at.is_none_or(|at| at.elapsed() >= self.max_age);
            (current.keys.clone(), is_old)
        };
        match keys {
            Some(keys) if !is_old => Ok(keys),
            Some(keys) if matches!(self.source, Source::Url(_)) => {
                let this = Arc::clone(self);
                tokio::spawn(async move { this.refresh().await });
                Ok(keys)
            }
            _ => self.renewed().await,
        }
    }

    /// The keys after a refresh, for a token whose key is unknown.
    ///
    /// The refresh continues if the caller is cancelled: others wait for it, and the next one is
    /// not allowed before `min_refresh_seconds`.
    pub(crate) async fn renewed(self: &Arc<Self>) -> Result<Arc<KeySet>, Error> {
        let this = Arc::clone(self);
        // It fails only where the runtime is shutting down.
        drop(tokio::spawn(async move { this.refresh().await }).await);
        self.known()
    }

    /// Loads the keys if they are old or the last refresh has failed. It does not count towards
    /// `min_refresh_seconds`, so it never delays the refresh for a token with a new key.
    pub(crate) async fn refresh_if_due(&self) {
        let mut attempt = self.attempt.lock().await;
        let is_old = self.current.read().at.is_none_or(|at| at.elapsed() >= self.max_age);
        if is_old || self.last_error().is_some() {
            self.load(&mut attempt).await;
        }
    }

    pub(crate) fn ids(&self) -> BTreeSet<String> {
        let current = self.current.read();
        current.keys.iter().flat_map(|set| &set.keys).filter_map(|key| key.id.clone()).collect()
    }

    /// Makes a refresh due if one of `ids` is unknown. That happens once for each key, because it
    /// may also be one that the provider has withdrawn.
    pub(crate) fn expect(&self, ids: &BTreeSet<String>) {
        let missing = ids - &self.ids();
        let mut current = self.current.write();
        if !missing.is_subset(&current.missing) {
            current.at = None;
        }
        current.missing = missing;
    }

    /// Why the last refresh failed, if it did.
    pub(crate) fn last_error(&self) -> Option<String> {
        self.current.read().last_error.clone()
    }

    fn known(&self) -> Result<Arc<KeySet>, Error> {
        let current = self.current.read();
        current.keys.clone().ok_or_else(|| {
            let reason = current.last_error.as_deref().unwrap_or("none were read yet");
            Error::NoKeys(reason.to_owned())
        })
    }

    /// Loads the keys again, unless that was just done.
    async fn refresh(&self) {
        let mut attempt = self.attempt.lock().await;
        if attempt.at.is_some_and(|at| at.elapsed() < self.min_interval) {
            return;
        }
        attempt.at = Some(Instant::now());
        self.load(&mut attempt).await;
    }

    /// If it fails, the current keys stay.
    async fn load(&self, attempt: &mut Attempt) {
        let began = Instant::now();
        let result = match &self.source {
            Source::File(path) => {
                let (path, stamp) = (path.clone(), attempt.stamp);
                tokio::task::spawn_blocking(move || read(&path, stamp)).await
            }
            Source::Url(fetcher) => {
                let keys =
                    fetcher.fetch().await.and_then(|json| KeySet::parse(&json, fetcher.url()));
                Ok(keys.map(|keys| ((None, 0), Some(keys))))
            }
        };
        let mut current = self.current.write();
        match result {
            Ok(Ok((stamp, keys))) => {
                attempt.stamp = Some(stamp);
                current.at = Some(began);
                current.last_error = None;
                if let Some(keys) = keys {
                    tracing::info!(keys = keys.keys.len(), "loaded the keys for access tokens");
                    current.keys = Some(Arc::new(keys));
                }
            }
            Ok(Err(error)) => {
                tracing::warn!(%error, "cannot load the keys for access tokens; keeping the current ones, if any");
                current.last_error = Some(error.to_string());
            }
            // The runtime is shutting down.
            Err(error) => current.last_error = Some(error.to_string()),
        }
    }
}

/// Reads the file, unless its modification time and size are still `known`.
fn read(path: &Path, known: Option<Stamp>) -> Result<(Stamp, Option<KeySet>), KeysError> {
    let failed = |source| KeysError::File { path: path.to_owned(), source };
    let metadata = std::fs::metadata(path).map_err(failed)?;
    let stamp = (metadata.modified().ok(), metadata.len());
    if known == Some(stamp) {
        return Ok((stamp, None));
    }
    let json = isthmus_text::read_text(path).map_err(failed)?;
    let keys = KeySet::parse(json.as_bytes(), &path.display().to_string())?;
    Ok((stamp, Some(keys)))
}
