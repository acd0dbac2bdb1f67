//! Master keys in AWS KMS.
//!
//! A key is named `kms:ARN`, followed by ` (ID)` if it was configured by an id or an alias. The ARN
//! finds it after the alias has moved, and the rest tells whether the configuration has changed.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::header::CONTENT_TYPE;
use hyper::{Request, Response};
use isthmus_broker::storage::encryption::{KeyError, KeyId, Secret, Wrapping};
use isthmus_outbound::aws::{CredentialSource, Environment, Service, ServiceSettings};
use isthmus_outbound::{Connector, Network};
use serde_json::{Value, json};

use super::EncryptionError;
use super::service::{RESPONSE_BYTES_MAX, excerpt, is_loopback, secret, unexpected};
use crate::config::encryption::{self as config, region_of};

pub(super) const NAME: &str = "AWS KMS";

const ENDPOINT: &str = "encryption.kms_endpoint";

/// The key of the encryption context, which IAM policies can require and CloudTrail shows.
const CONTEXT: &str = "isthmus:data-key";

/// Errors with a status below 500 that a later attempt may not get.
const TRANSIENT: [&str; 7] = [
    "DependencyTimeoutException",
    "ExpiredTokenException",
    "KMSInternalException",
    "KeyUnavailableException",
    "LimitExceededException",
    "RequestTimeoutException",
    "ThrottlingException",
];

/// A client of AWS KMS.
pub(super) struct Kms {
    network: Network,
    key_id: String,
    region: String,
    /// Empty for the region's.
    endpoint: String,
    credentials: CredentialSource,
}

impl Kms {
    /// Nothing is connected yet.
    pub(super) fn new(settings: &config::Kms, network: Network) -> Result<Kms, EncryptionError> {
        let invalid = |setting| move |what| EncryptionError::Setting { setting, what };
        let kms = Kms {
            network,
            key_id: settings.key_id.clone(),
            region: region_of(&settings.key_id).unwrap_or(&settings.region).to_owned(),
            endpoint: settings.endpoint.0.clone(),
            credentials: settings
                .credentials
                .parse()
                .map_err(invalid("encryption.kms_credentials"))?,
        };
        kms.service(&kms.region).map_err(invalid("encryption"))?;
        Ok(kms)
    }

    pub(super) async fn wrap(&self, id: KeyId, key: &Secret) -> Result<Wrapping, KeyError> {
        let request = json!({ "Plaintext": STANDARD.encode(key.expose()) });
        let response = self.call("Encrypt", &self.key_id, id, request).await?;
        let arn = response["KeyId"].as_str().filter(|arn| region_of(arn).is_some());
        let blob = response["CiphertextBlob"].as_str().and_then(|blob| STANDARD.decode(blob).ok());
        let (arn, ciphertext) = arn.zip(blob).ok_or_else(|| unexpected(NAME, ENDPOINT))?;
        Ok(Wrapping { master: self.name_of(arn), ciphertext })
    }

    pub(super) async fn unwrap(&self, id: KeyId, wrapping: &Wrapping) -> Result<Secret, KeyError> {
        let request = json!({ "CiphertextBlob": STANDARD.encode(&wrapping.ciphertext) });
        let arn = arn_in(wrapping);
        // The replica of a multi-Region key decrypts too, even while the original region is down.
        let response = match replica_of(arn, &self.region) {
            Some(replica) => match self.call("Decrypt", &replica, id, request.clone()).await {
                Err(KeyError::Refused(_)) => self.call("Decrypt", arn, id, request).await,
                result => result,
            },
            None => self.call("Decrypt", arn, id, request).await,
        };
        secret(&response?["Plaintext"]).ok_or_else(|| unexpected(NAME, ENDPOINT))
    }

    pub(super) fn is_current(&self, wrapping: &Wrapping) -> bool {
        let arn = arn_in(wrapping);
        region_of(arn) == Some(&self.region) && wrapping.master == self.name_of(arn)
    }

    fn name_of(&self, arn: &str) -> String {
        if arn == self.key_id {
            format!("kms:{arn}")
        } else {
            format!("kms:{arn} ({})", self.key_id)
        }
    }

    async fn call(
        &self,
        action: &str,
        key: &str,
        id: KeyId,
        mut body: Value,
    ) -> Result<Value, KeyError> {
        body["KeyId"] = key.into();
        body["EncryptionContext"] = json!({ CONTEXT: id.to_string() });
        let request = Request::post("/")
            .header(CONTENT_TYPE, "application/x-amz-json-1.1")
            .header("x-amz-target", format!("TrentService.{action}"))
            .body(Bytes::from(body.to_string()))
            .expect("the headers are constants");
        let failed =
            |why: String| format!("{NAME}: {action} with key {}: {why}", key.escape_debug());
        let service = self.service(region_of(key).unwrap_or(&self.region));
        let service = service.map_err(|why| KeyError::Refused(failed(why)))?;
        // The caller limits the time. Missing credentials count as unavailable: they may be issued
        // after the start.
        let response = service.send(request, Duration::MAX).await;
        let response =
            response.map_err(|error| KeyError::Unavailable(failed(error.to_string())))?;
        result_of(&response, failed)
    }

    fn service(&self, region: &str) -> Result<Service, String> {
        let environment = Environment::of(&self.network, Some(&self.credentials));
        let endpoint = match self.endpoint.as_str() {
            "" => environment.endpoint("kms", region),
            url => url.to_owned(),
        };
        let is_loopback =
            is_loopback(&endpoint).map_err(|why| format!("the endpoint of {NAME}: {why}"))?;
        let connector = if is_loopback && endpoint.starts_with("http:") {
            Connector::new(self.network.tls())
        } else {
            environment.connector(None).map_err(|error| error.to_string())?
        };
        let settings = ServiceSettings {
            name: "kms",
            region,
            endpoint: Some(&endpoint),
            credentials: Some(self.credentials.clone()),
            response_bytes_max: RESPONSE_BYTES_MAX,
        };
        Service::with_connector(&self.network, settings, connector)
            .map_err(|error| error.to_string())
    }
}

fn arn_in(wrapping: &Wrapping) -> &str {
    wrapping.master.trim_start_matches("kms:").split(' ').next().unwrap_or_default()
}

/// The ARN of a multi-Region key's replica in another `region`.
fn replica_of(arn: &str, region: &str) -> Option<String> {
    let original = region_of(arn).filter(|other| *other != region && arn.contains(":key/mrk-"))?;
    Some(arn.replacen(&format!(":kms:{original}:"), &format!(":kms:{region}:"), 1))
}

fn result_of(
    response: &Response<Bytes>,
    failed: impl Fn(String) -> String,
) -> Result<Value, KeyError> {
    let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    let status = response.status();
    if status.is_success() {
        return Ok(body);
    }
    let code = body["__type"].as_str().and_then(|code| code.rsplit('#').next());
    let message = body["message"].as_str().or(body["Message"].as_str()).unwrap_or_default();
    let why = failed(excerpt(&format!("{} {message}", code.unwrap_or(&status.to_string()))));
    let is_transient = status.is_server_error()
        || matches!(status.as_u16(), 408 | 429)
        || code.is_some_and(|code| TRANSIENT.contains(&code));
    Err(if is_transient { KeyError::Unavailable(why) } else { KeyError::Refused(why) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn throttling_and_server_errors_are_retried() {
        let is_retried = |status: u16, body: &'static str| {
            let response = Response::builder().status(status).body(Bytes::from(body));
            let error = result_of(&response.expect("a response"), |why| why).expect_err("an error");
            matches!(error, KeyError::Unavailable(_))
        };
        assert!(is_retried(400, r#"{"__type":"com.amazonaws.kms#ThrottlingException"}"#));
        assert!(is_retried(502, "<html>"));
        assert!(!is_retried(400, r#"{"__type":"AccessDeniedException","Message":"no"}"#));
    }

    #[test]
    fn only_multi_region_keys_have_replicas() {
        let arn = |region: &str, id: &str| format!("arn:aws:kms:{region}:111122223333:key/{id}");
        let replica = Some(arn("us-east-1", "mrk-1"));
        assert_eq!(replica_of(&arn("eu-west-1", "mrk-1"), "us-east-1"), replica);
        assert_eq!(replica_of(&arn("eu-west-1", "mrk-1"), "eu-west-1"), None);
        assert_eq!(replica_of(&arn("eu-west-1", "1"), "us-east-1"), None);
    }

    #[test]
    fn a_stored_name_cannot_choose_another_host() {
        assert_eq!(region_of("arn:aws:kms:other.example/:111122223333:key/1"), None);
    }
}
