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

pub use self::endpoints::{Environment, is_region, standard_endpoint};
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

/// The pause after a failed renewal, while the old credentials are still valid.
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
    /// The credentials, and when to renew them.
    cached: Mutex<Option<(Arc<Credential>, Instant)>>,
    /// How far the service's clock is ahead of ours.
    skew_s: AtomicI64,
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

    /// Adopts the service's time from a response that refused a request. Returns whether the clocks
    /// differed, so that the request is worth another try.
    pub fn correct_clock(&self, refusal: &Response<Bytes>) -> bool {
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

    async fn credential(&self) -> Result<Arc<Credential>, Error> {
        let mut cached = self.cached.lock().await;
        if let Some((credential, _)) = cached.as_ref().filter(|(_, due)| Instant::now() < *due) {
            return Ok(Arc::clone(credential));
        }
        let (credential, keep) = match (Box::pin(self.search()).await, cached.take()) {
            (Ok(new), _) => {
                let before_expiry = |left: i64| (left - RENEWAL_S).max(left / 2).max(1);
                let keep_s = self.seconds_left(&new).map_or(RENEWAL_S, before_expiry);
                (Arc::new(new), Duration::from_secs(keep_s.unsigned_abs()))
            }
            (Err(_), Some((old, _))) if self.seconds_left(&old).is_some_and(|left| left > 0) => {
                (old, RENEWAL_PAUSE)
            }
            (Err(error), _) => return Err(error),
        };
        *cached = Some((Arc::clone(&credential), Instant::now() + keep));
        Ok(credential)
    }

    async fn search(&self) -> Result<Credential, Error> {
        let search = credentials::find(&self.network, &self.source, &self.region);
        let reason = match timeout(SEARCH_TIMEOUT, search).await {
            Ok(Ok(found)) => match found.expires_in {
                Some(end) if self.seconds_left(&found) <= Some(0) => {
                    format!("they expired at {end}; check their source and this machine's clock")
                }
                _ => return Ok(found),
            },
            Ok(Err(reason)) => reason,
            Err(_) => format!("the source did not respond within {SEARCH_TIMEOUT:?}"),
        };
        Err(Error::Invalid(format!("no AWS credentials from source '{:?}': {reason}", self.source)))
    }
}
