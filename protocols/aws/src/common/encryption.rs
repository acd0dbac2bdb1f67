//! The rules for the server-side encryption attributes of SQS, SNS, Kinesis and Firehose.
//!
//! The broker encrypts everything or nothing, with its own keys. A client's key id is never used.
//!
//! - What a client **requests** is stored and returned, or Terraform would see drift. A plain broker
//!   logs a warning, or refuses the request under `aws.require_encryption`.
//! - **Defaults**, and statements about **records**, claim encryption only on an encrypted broker.
//! - Under `aws.require_encryption`, the messages of a resource that requests encryption need HTTPS
//!   and a signature.

mod index;

pub(crate) use self::index::QueueIndex;
use crate::common::call::Call;
use crate::common::error::{Code, Error};
use crate::common::shared::Shared;
use crate::common::transport::Headers;

/// The requested key if the client leaves the choice to the service.
pub(crate) const SERVICE_KEY: &str = "";

/// To be logged once an accepted change is stored.
#[must_use]
pub(crate) struct Warning {
    is_due: bool,
}

impl Warning {
    pub(crate) fn log(self, arn: &str) {
        if self.is_due {
            tracing::warn!(
                arn,
                "server-side encryption was requested, but messages are stored unencrypted; \
                 configure a master key in [encryption]"
            );
        }
    }
}

impl Shared {
    /// Checks a change of the key that a resource requests; `None` is no encryption. A request that
    /// changes nothing passes, so that applications and imports can declare what already exists.
    ///
    /// # Errors
    /// With `code`, if encryption is required and this broker is plain.
    pub(crate) fn check_encryption(
        &self,
        old_key: Option<&str>,
        new_key: Option<&str>,
        code: Code,
    ) -> Result<Warning, Error> {
        let is_unmet = new_key.is_some() && new_key != old_key && !self.broker.is_encrypted();
        if is_unmet && self.options.requires_encryption {
            let text = "Server-side encryption was requested, but this broker does not encrypt its \
                        data, and aws.require_encryption is set. Configure a master key in \
                        [encryption], or remove the encryption setting from the request.";
            return Err(Error::new(code, text));
        }
        Ok(Warning { is_due: is_unmet && old_key.is_none() })
    }
}

impl Call<'_> {
    /// Whether the response may say that a resource's records are encrypted.
    #[inline]
    pub(crate) fn encrypts(&self, is_requested: bool) -> bool {
        is_requested && self.connection.shared.broker.is_encrypted()
    }

    /// Checks the transport of a request that reads or writes the messages of a resource. Users of
    /// the management API have a login instead of a signature, and their own listener.
    ///
    /// # Errors
    /// If the resource requests encryption, that is required, and HTTPS or a signature is missing.
    #[inline]
    pub(crate) fn check_transport(&self, requests_encryption: bool) -> Result<(), Error> {
        let options = &self.connection.shared.options;
        if !requests_encryption || !options.requires_encryption || self.caller.is_of_management() {
            return Ok(());
        }
        let is_https =
            self.connection.is_tls() || is_https_at_proxy(options.url.as_deref(), self.headers);
        if is_https && !self.caller.is_anonymous() {
            return Ok(());
        }
        let text = "Requests for the messages of a resource with server-side encryption must use \
                    HTTPS and SigV4 (aws.require_encryption). Sign them, and send them to the \
                    listener awss, or to a proxy whose https address is in aws.url.";
        Err(Error::new(Code::InvalidSecurity, text))
    }
}

/// Whether a request has passed the proxy at `url`, which terminates TLS. A proxy for HTTP names the
/// scheme; one for TCP leaves the `Host` as it is. A client that forges these exposes only what it
/// may read anyway.
fn is_https_at_proxy(url: Option<&str>, headers: &Headers) -> bool {
    let Some(host) = url.and_then(|url| url.strip_prefix("https://")) else { return false };
    match headers.text("x-forwarded-proto") {
        // The first one is the client's.
        Some(all) => all.split(',').next().is_some_and(|one| one.trim() == "https"),
        None => headers.text("host") == Some(host),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_configured_proxy_vouches_for_https() {
        let (url, scheme) = (Some("https://queues.example"), "x-forwarded-proto");
        let is_https = |url, pairs: &[(&str, &str)]| is_https_at_proxy(url, &Headers::of(pairs));
        assert!(is_https(url, &[("host", "queues.example")]));
        assert!(is_https(url, &[("host", "node:4566"), (scheme, "https, http")]));
        assert!(!is_https(url, &[("host", "node:4566")]));
        assert!(!is_https(url, &[("host", "queues.example"), (scheme, "http")]));
        for url in [None, Some("http://queues.example")] {
            assert!(!is_https(url, &[("host", "queues.example"), (scheme, "https")]));
        }
    }
}
