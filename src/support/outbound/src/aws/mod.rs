//! Requests to AWS: endpoints and credentials as boto3 finds them, and signatures (Signature
//! Version 4) by reqsign.

mod credentials;
mod endpoints;
pub mod errors;
mod files;
mod hashes;
pub mod kpl;
mod lambda;
pub mod s3;
mod service;

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use hyper::header::{DATE, HeaderValue};
use hyper::{Request, Response};
use reqsign_aws_core::signing::{SigV4SigningOptions, sign_request_parts};
use reqsign_aws_core::{Credential, PercentEncodingMode};
use reqsign_core::hash::hex_sha256;
use reqsign_core::time::Timestamp;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use self::credentials::Found;
pub(crate) use self::credentials::InstanceCredentials;
pub use self::endpoints::{Environment, is_iot_host, is_region, standard_endpoint};
pub use self::files::parse as parse_shared_file;
use self::hashes::Hashes;
pub use self::lambda::{
    FunctionArn, FunctionError, Invocation, InvocationType, LambdaEndpoint, Outcome, Serves,
    lambda_error_code,
};
pub use self::service::{Service, ServiceSettings};
use crate::{Error, Network, Pending};

/// Credentials are renewed this long before they expire. Those without an expiry are read again at
/// this interval, because their file may have changed.
const RENEWAL_S: i64 = 300;

/// reqsign does not sign with credentials that expire within this time.
const HEADROOM_S: i64 = 10;

/// The pause after a failed renewal, while the old credentials are still valid or AWS refuses them.
const RENEWAL_PAUSE: Duration = Duration::from_secs(10);

/// The time allowed for finding credentials.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(30);

/// Smaller differences between our clock and the service's are not corrected.
const SKEW_S_MIN: i64 = 60;

/// The header with the SHA-256 of a request's body. A [`Signer`] adds it unless it is there, so a
/// caller can hash a large body on another thread with [`payload_hash`].
pub const PAYLOAD_HASH: &str = "x-amz-content-sha256";

/// The value of [`PAYLOAD_HASH`] for `body`.
pub fn payload_hash(body: &[u8]) -> String {
    hex_sha256(&Hashes, body).expect("SHA-256 has 32 bytes")
}

/// Where credentials come from.
#[derive(Clone, PartialEq, Eq)]
pub enum CredentialSource {
    /// An access key.
    Static {
        /// The key's id.
        key_id: String,
        /// Its secret.
        secret: String,
        /// The session token of a temporary key.
        token: Option<String>,
    },
    /// The first of the sources below that is configured. If it fails, no other is tried.
    Default,
    /// `AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY` and `AWS_SESSION_TOKEN`.
    Environment,
    /// A profile of the shared files: keys, a role to assume, SSO or a process.
    Profile(String),
    /// `AWS_WEB_IDENTITY_TOKEN_FILE` and `AWS_ROLE_ARN`.
    WebIdentity,
    /// The credentials endpoint of ECS or EKS.
    Container,
    /// EC2's instance metadata.
    Instance,
}

impl FromStr for CredentialSource {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Ok(match (text, text.strip_prefix("profile:")) {
            (_, Some(name)) if !name.is_empty() => Self::Profile(name.to_owned()),
            ("default", _) => Self::Default,
            ("environment", _) => Self::Environment,
            ("web-identity", _) => Self::WebIdentity,
            ("container", _) => Self::Container,
            ("instance", _) => Self::Instance,
            _ => {
                let all = "default, environment, profile:NAME, web-identity, container or instance";
                return Err(format!("expected {all}"));
            }
        })
    }
}

/// Shows the source's name, and no secret.
impl fmt::Debug for CredentialSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Static { .. } => "static",
            Self::Default => "default",
            Self::Environment => "environment",
            Self::Profile(name) => return write!(f, "profile:{name}"),
            Self::WebIdentity => "web-identity",
            Self::Container => "container",
            Self::Instance => "instance",
        })
    }
}

/// Signs requests for one region. It looks for credentials at the first request, and renews them
/// before they expire.
pub struct Signer {
    source: CredentialSource,
    network: Network,
    region: String,
    cached: Mutex<Option<Cached>>,
    /// How far the service's clock is ahead of ours.
    skew_s: AtomicI64,
}

struct Cached {
    credential: Arc<Credential>,
    /// When their source was last asked, and how long after that it is asked again.
    asked_at: Instant,
    keep: Duration,
    /// Whether they are an instance's, and in use after their expiry.
    is_overdue: bool,
}

impl Signer {
    /// A signer with credentials from `source`.
    pub fn new(network: &Network, source: CredentialSource, region: &str) -> Signer {
        Signer {
            source,
            network: network.clone(),
            region: region.to_owned(),
            cached: Mutex::new(None),
            skew_s: AtomicI64::new(0),
        }
    }

    /// Signs the headers and the body of a request to `service`, such as `sqs`.
    ///
    /// # Errors
    /// [`Error::Invalid`] if there are no credentials.
    #[inline(never)]
    pub fn sign<'a>(
        &'a self,
        service: &'a str,
        request: Request<Bytes>,
    ) -> Pending<'a, Request<Bytes>> {
        Box::pin(async move { self.sign_with(&*self.credential().await?, service, request) })
    }

    fn sign_with(
        &self,
        credential: &Credential,
        service: &str,
        request: Request<Bytes>,
    ) -> Result<Request<Bytes>, Error> {
        let (mut head, body) = request.into_parts();
        let options = SigV4SigningOptions {
            service,
            region: &self.region,
            percent_encoding_mode: match service {
                "s3" => PercentEncodingMode::Single,
                _ => PercentEncodingMode::Double,
            },
            uses_s3_express_session_token: false,
        };
        let hashed = match head.headers.contains_key(PAYLOAD_HASH) {
            true => Ok(()),
            false => hex_sha256(&Hashes, &body).and_then(|hash| {
                head.headers.insert(PAYLOAD_HASH, HeaderValue::try_from(hash)?);
                Ok(())
            }),
        };
        let signed = hashed.and_then(|()| {
            let now = Timestamp::from_second(self.now_s())?;
            sign_request_parts(&Hashes, &mut head, credential, None, now, options)
        });
        signed.map_err(|error| Error::Invalid(format!("cannot sign the request: {error}")))?;
        Ok(Request::from_parts(head, body))
    }

    /// Learns from a response that refused a request. Returns whether the request is worth another
    /// signature: the clocks differed, or expired credentials are due for renewal.
    pub async fn handle_refusal(&self, refusal: &Response<Bytes>) -> bool {
        let mut cached = self.cached.lock().await;
        let is_due = cached.as_mut().filter(|it| it.is_overdue).is_some_and(|overdue| {
            overdue.keep = RENEWAL_PAUSE;
            overdue.asked_at.elapsed() >= RENEWAL_PAUSE
        });
        self.correct_clock(refusal) || is_due
    }

    /// Adopts the service's time. Returns whether the clocks differed.
    fn correct_clock(&self, refusal: &Response<Bytes>) -> bool {
        let date = refusal.headers().get(DATE).and_then(|date| date.to_str().ok());
        let Some(Ok(theirs)) = date.map(Timestamp::parse_rfc2822) else { return false };
        let differs = (theirs.as_second() - self.now_s()).abs() >= SKEW_S_MIN;
        if differs {
            self.skew_s.store(theirs.as_second() - Timestamp::now().as_second(), Ordering::Relaxed);
        }
        differs
    }

    /// The service's time.
    fn now_s(&self) -> i64 {
        Timestamp::now().as_second() + self.skew_s.load(Ordering::Relaxed)
    }

    fn seconds_left(&self, credential: &Credential) -> Option<i64> {
        credential.expires_in.map(|end| end.as_second() - self.now_s() - HEADROOM_S)
    }

    fn has_expired(&self, credential: &Credential) -> bool {
        self.seconds_left(credential).is_some_and(|left| left <= 0)
    }

    async fn credential(&self) -> Result<Arc<Credential>, Error> {
        let mut cached = self.cached.lock().await;
        if let Some(cached) = cached.as_ref().filter(|it| Instant::now() < it.asked_at + it.keep) {
            return Ok(Arc::clone(&cached.credential));
        }
        let is_valid = |old: &Credential| self.seconds_left(old).is_some_and(|left| left > 0);
        let (credential, keep, is_overdue) = match (Box::pin(self.search()).await, cached.take()) {
            (Ok(mut new), _) => {
                // reqsign would refuse to sign, but only AWS knows whether it still accepts them.
                let is_overdue = self.has_expired(&new);
                new.expires_in.take_if(|_| is_overdue);
                let before_expiry = |left: i64| (left - RENEWAL_S).max(left / 2).max(1);
                let keep_s = self.seconds_left(&new).map_or(RENEWAL_S, before_expiry);
                (Arc::new(new), Duration::from_secs(keep_s.unsigned_abs()), is_overdue)
            }
            (Err(_), Some(old)) if is_valid(&old.credential) => {
                (old.credential, RENEWAL_PAUSE, false)
            }
            (Err(error), _) => return Err(error),
        };
        let asked_at = Instant::now();
        *cached = Some(Cached { credential: Arc::clone(&credential), asked_at, keep, is_overdue });
        Ok(credential)
    }

    /// Only an instance's credentials may have expired.
    async fn search(&self) -> Result<Credential, Error> {
        let search = credentials::find(&self.network, &self.source, &self.region);
        let reason = match timeout(SEARCH_TIMEOUT, search).await {
            Ok(Ok(Found { credential, is_of_instance })) => match credential.expires_in {
                Some(end) if !is_of_instance && self.has_expired(&credential) => {
                    format!("they expired at {end}; check their source and this machine's clock")
                }
                _ => return Ok(credential),
            },
            Ok(Err(reason)) => reason,
            Err(_) => format!("the source did not respond within {SEARCH_TIMEOUT:?}"),
        };
        Err(Error::Invalid(format!("no AWS credentials from source '{:?}': {reason}", self.source)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_refusal_renews_only_overdue_credentials_and_only_after_a_pause() {
        for (is_overdue, age, expected) in [
            (true, RENEWAL_PAUSE, "new"),
            (true, Duration::ZERO, "old"),
            (false, RENEWAL_PAUSE, "old"),
        ] {
            let source =
                CredentialSource::Static { key_id: "new".into(), secret: "s".into(), token: None };
            let signer = Signer::new(&Network::default(), source, "eu-west-1");
            *signer.cached.lock().await = Some(Cached {
                credential: Arc::new(Credential {
                    access_key_id: "old".into(),
                    ..Credential::default()
                }),
                asked_at: Instant::now() - age,
                keep: Duration::from_secs(RENEWAL_S.unsigned_abs()),
                is_overdue,
            });
            assert_eq!(signer.handle_refusal(&Response::default()).await, expected == "new");
            assert_eq!(signer.credential().await.expect("static").access_key_id, expected);
        }
    }
}
