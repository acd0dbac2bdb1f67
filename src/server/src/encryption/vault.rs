//! Master keys in the transit secrets engine of Vault or OpenBao. A key is named
//! `vault:MOUNT/KEY:vVERSION`.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Method, Request, StatusCode};
use isthmus_broker::storage::encryption::{KeyError, KeyId, Secret, Wrapping};
use isthmus_outbound::{Connector, HttpClient, Network, Tls};
use serde_json::{Value, json};

use super::EncryptionError;
use super::key_file::read_text_file;
use super::service::{RESPONSE_BYTES_MAX, excerpt, is_loopback, secret, unexpected};
use crate::config::encryption::{self as config, vault_path};

pub(super) const NAME: &str = "Vault";
pub(super) const TOKEN_FILE: &str = "encryption.vault_token_file";

const ADDRESS: &str = "encryption.vault_address";

/// A client of Vault.
pub(super) struct Vault {
    settings: config::Vault,
    network: Network,
    is_loopback: bool,
}

/// A response of Vault.
struct Response {
    status: StatusCode,
    body: Value,
}

impl Vault {
    /// Nothing is connected yet.
    pub(super) fn new(
        settings: &config::Vault,
        network: Network,
    ) -> Result<Vault, EncryptionError> {
        let invalid = |setting| move |what| EncryptionError::Setting { setting, what };
        let is_loopback = is_loopback(&settings.address).map_err(invalid(ADDRESS))?;
        let vault = Vault { settings: settings.clone(), network, is_loopback };
        vault.client().map_err(invalid("encryption.vault_ca_file"))?;
        Ok(vault)
    }

    pub(super) async fn wrap(&self, id: KeyId, secret: &Secret) -> Result<Wrapping, KeyError> {
        let (mount, key) = self.current();
        // Encrypting with a mistyped name creates that key, if the token is allowed to.
        let found = self.send(Method::GET, &format!("{mount}/keys/{key}"), Bytes::new()).await?;
        if found.status == StatusCode::NOT_FOUND {
            return Err(KeyError::Refused(format!(
                "{NAME} has no key {key} in {mount}; check encryption.vault_key and \
                 encryption.vault_mount, or create it with `vault write -f {mount}/keys/{key}`"
            )));
        }
        let request = json!({ "plaintext": STANDARD.encode(secret.expose()) });
        let data = self.call(&format!("{mount}/encrypt/{key}"), id, request).await?;
        let ciphertext = data["ciphertext"].as_str().unwrap_or_default();
        let ["vault", version, _] = ciphertext.split(':').collect::<Vec<_>>()[..] else {
            return Err(unexpected(NAME, ADDRESS));
        };
        let master = format!("vault:{mount}/{key}:{version}");
        Ok(Wrapping { master, ciphertext: ciphertext.as_bytes().to_vec() })
    }

    pub(super) async fn unwrap(&self, id: KeyId, wrapping: &Wrapping) -> Result<Secret, KeyError> {
        let Some((mount, key)) = key_in(wrapping) else {
            let name = wrapping.master.escape_debug();
            return Err(KeyError::Refused(format!("KEYS was tampered with: {name} is not a key")));
        };
        let request = json!({ "ciphertext": String::from_utf8_lossy(&wrapping.ciphertext) });
        let data = self.call(&format!("{mount}/decrypt/{key}"), id, request).await?;
        secret(&data["plaintext"]).ok_or_else(|| unexpected(NAME, ADDRESS))
    }

    pub(super) fn is_current(&self, wrapping: &Wrapping) -> bool {
        key_in(wrapping) == Some(self.current())
    }

    /// The configured mount and key.
    fn current(&self) -> (&str, &str) {
        (self.settings.mount.trim_matches('/'), &self.settings.key)
    }

    /// Encrypts or decrypts, bound to the data key's `id`.
    async fn call(&self, path: &str, id: KeyId, mut body: Value) -> Result<Value, KeyError> {
        body["associated_data"] = STANDARD.encode(format!("isthmus:data-key:{id}")).into();
        let response = self.send(Method::POST, path, body.to_string().into()).await?;
        match response.status {
            StatusCode::OK => Ok(response.body["data"].clone()),
            StatusCode::FORBIDDEN => Err(KeyError::Refused(format!(
                "{}; check that the key exists, and that the token in {TOKEN_FILE} is valid and may \
                 update this path",
                response.describe(path)
            ))),
            _ => Err(KeyError::Refused(response.describe(path))),
        }
    }

    /// Fails only if Vault is unavailable.
    async fn send(&self, method: Method, path: &str, body: Bytes) -> Result<Response, KeyError> {
        let unavailable = |why: String| KeyError::Unavailable(format!("{NAME}: {why}"));
        let address = self.settings.address.trim_end_matches('/');
        let mut request = Request::builder()
            .method(method)
            .uri(format!("{address}/v1/{path}"))
            .header(CONTENT_TYPE, "application/json")
            // Vault Agent and Vault Proxy can require it.
            .header("x-vault-request", "true")
            // An agent may write the token after the start.
            .header("x-vault-token", self.token().map_err(unavailable)?);
        if !self.settings.namespace.is_empty() {
            request = request.header("x-vault-namespace", self.settings.namespace.as_bytes());
        }
        let request = request.body(body).map_err(|error| unavailable(error.to_string()))?;
        // The caller limits the time.
        let response = self.client().map_err(unavailable)?.send(request, Duration::MAX).await;
        let response = response.map_err(|error| unavailable(error.to_string()))?;
        let body = serde_json::from_slice(response.body()).unwrap_or_default();
        let response = Response { status: response.status(), body };
        match response.status.as_u16() {
            // A standby, a node that lags, a rate limit, or a sealed Vault.
            307 | 408 | 412 | 429 | 472 | 473 | 500.. => {
                Err(KeyError::Unavailable(response.describe(path)))
            }
            _ => Ok(response),
        }
    }

    fn token(&self) -> Result<HeaderValue, String> {
        let path = &self.settings.token_file;
        let bytes = read_text_file(path).map_err(|why| format!("{TOKEN_FILE}: {why}"))?;
        let text = isthmus_text::decode(&bytes)
            .map_err(|error| format!("{TOKEN_FILE}: {}: {error}", path.display()))?;
        let token = HeaderValue::from_str(text.trim()).ok();
        let token = token.filter(|token| !token.is_empty());
        token.ok_or_else(|| format!("{TOKEN_FILE}: {} does not contain a token", path.display()))
    }

    /// A new client for each request, so that a changed CA file takes effect.
    fn client(&self) -> Result<HttpClient, String> {
        let tls = match &self.settings.ca_file {
            path if path.as_os_str().is_empty() => self.network.tls(),
            path => Tls::new(Some(path), None).map_err(|error| error.to_string())?,
        };
        let connector = if self.is_loopback {
            Connector::new(tls)
        } else {
            self.network.connector().with_tls(tls)
        };
        Ok(HttpClient::new(connector, RESPONSE_BYTES_MAX))
    }
}

impl Response {
    fn describe(&self, path: &str) -> String {
        let errors = self.body["errors"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let message =
            errors.fold(self.status.to_string(), |text, error| format!("{text}: {error}"));
        format!("{NAME}: {path}: {}", excerpt(&message))
    }
}

/// The mount and the key. They are checked, because `KEYS` is not authenticated yet.
fn key_in(wrapping: &Wrapping) -> Option<(&str, &str)> {
    let path = wrapping.master.split(':').nth(1)?;
    vault_path(path).ok()?;
    path.rsplit_once('/')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_name_cannot_choose_another_path() {
        let wrapping = |name: &str| Wrapping { master: name.to_owned(), ciphertext: Vec::new() };
        assert_eq!(key_in(&wrapping("vault:eu/transit/a.b:v2")), Some(("eu/transit", "a.b")));
        for name in ["vault:sys/seal?/a:v1", "vault:../a:v1", "vault:a:v1", "vault"] {
            assert_eq!(key_in(&wrapping(name)), None, "{name}");
        }
    }
}
