//! Verifies tokens.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use jsonwebtoken::{Header, Validation, decode, decode_header};
use serde_json::{Map, Value};

use crate::claims;
use crate::config::Config;
use crate::error::{ConfigError, Error};
use crate::grant::Grant;
use crate::keys::{KeySet, Keys};

/// The largest token. No provider issues larger ones.
const MAX_TOKEN_BYTES: usize = 128 * 1024;

/// Verifies tokens. Cheap to share behind an `Arc`.
pub struct Verifier {
    config: Config,
    keys: Arc<Keys>,
}

impl std::fmt::Debug for Verifier {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Verifier").field("config", &self.config).finish_non_exhaustive()
    }
}

impl Verifier {
    /// Creates a verifier. Reads the JWKS file and the CA file, which blocks; keys at a URL are
    /// fetched by [`Verifier::keep_keys_fresh`], or when the first token arrives.
    ///
    /// # Errors
    /// Contradictory settings, and files that cannot be read.
    pub fn new(config: Config) -> Result<Self, ConfigError> {
        config.validate()?;
        let keys = Arc::new(Keys::new(&config)?);
        Ok(Self { config, keys })
    }

    /// Loads and refreshes the keys for as long as it is polled, so that a node which has seen no
    /// token has them during an outage of the provider.
    pub async fn keep_keys_fresh(&self) {
        loop {
            self.keys.refresh_if_due().await;
            tokio::time::sleep(Duration::from_secs(self.config.min_refresh_seconds.max(1))).await;
        }
    }

    /// Why the last refresh of the keys failed, if it did.
    #[must_use]
    pub fn refresh_error(&self) -> Option<String> {
        self.keys.last_error()
    }

    /// The IDs of the current keys.
    #[must_use]
    pub fn key_ids(&self) -> BTreeSet<String> {
        self.keys.ids()
    }

    /// Lets [`Verifier::keep_keys_fresh`] refresh early if other nodes have keys that this one lacks.
    pub fn expect_keys(&self, ids: &BTreeSet<String>) {
        self.keys.expect(ids);
    }

    /// Verifies a token. Fetches keys if the token's key is unknown, at most every
    /// `min_refresh_seconds`. Needs a Tokio runtime.
    ///
    /// # Errors
    /// Why the token is refused. The messages are for logs, not for the client. Of the token they contain only
    /// the algorithm, the key id and the times of validity.
    pub async fn verify(&self, token: &str) -> Result<Grant, Error> {
        claims::grant(&self.config, &self.claims(token).await?, SystemTime::now())
    }

    /// The claims of a token with a valid signature. They are not checked.
    pub(crate) async fn claims(&self, token: &str) -> Result<Map<String, Value>, Error> {
        if token.len() > MAX_TOKEN_BYTES {
            return Err(Error::NotAToken);
        }
        let header = decode_header(token).map_err(|_| Error::NotAToken)?;
        if !self.config.algorithms.iter().any(|&each| header.alg == each.into()) {
            return Err(Error::Algorithm(header.alg));
        }
        if header.crit.is_some() {
            return Err(Error::Critical);
        }
        let keys = self.keys.get().await?;
        match self.signed(token, &header, &keys) {
            Err(Error::UnknownKey(_) | Error::NoKeyId) => {
                let keys = self.keys.renewed().await?;
                match (self.signed(token, &header, &keys), self.keys.last_error()) {
                    // The provider may have rotated its keys since they were last loaded.
                    (Err(Error::UnknownKey(_)), Some(reason)) => Err(Error::NoKeys(reason)),
                    (signed, _) => signed,
                }
            }
            other => other,
        }
    }

    /// The payload, if the signature is right.
    fn signed(
        &self,
        token: &str,
        header: &Header,
        keys: &KeySet,
    ) -> Result<Map<String, Value>, Error> {
        let id = header.kid.as_deref().or(self.config.default_key.as_deref());
        let key = keys.find(id, header.alg)?;
        // Only the signature: claims are checked afterwards, with precise errors.
        let mut validation = Validation::new(header.alg);
        validation.validate_exp = false;
        validation.validate_aud = false;
        validation.required_spec_claims.clear();
        decode::<Map<String, Value>>(token, key, &validation).map(|data| data.claims).map_err(
            |error| match error.kind() {
                jsonwebtoken::errors::ErrorKind::Json(_)
                | jsonwebtoken::errors::ErrorKind::Utf8(_) => Error::Payload,
                _ => Error::Signature,
            },
        )
    }
}
