//! The rules for the server-side encryption attributes of SQS, SNS, Kinesis and Firehose.
//!
//! The broker encrypts everything or nothing, with its own keys. A client's key id is never used.
//!
//! - A **new request** is refused unless every node encrypts its data.
//! - What exists or is imported **keeps its request**, but reports it only while every node encrypts.
//! - **Test mode** accepts and returns requests, because Terraform waits until it reads them back.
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

/// Where a change of a resource comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A client, which is told that its request was fulfilled.
    Client,
    /// Definitions, which restore resources that existed elsewhere.
    Import,
}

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
    /// With `code`, if a node does not encrypt. Imports and test mode pass, unless encryption is
    /// required.
    pub(crate) fn check_encryption(
        &self,
        old_key: Option<&str>,
        new_key: Option<&str>,
        origin: Origin,
        code: Code,
    ) -> Result<Warning, Error> {
        let is_unmet = new_key.is_some() && new_key != old_key && !self.broker.all_nodes_encrypt();
        let is_tolerated = origin == Origin::Import || self.options.test_mode.is_some();
        if is_unmet && (self.options.requires_encryption || !is_tolerated) {
            return Err(Error::new(code, self.refusal(is_tolerated)));
        }
        Ok(Warning { is_due: is_unmet && old_key.is_none() })
    }

    fn refusal(&self, is_by_setting: bool) -> String {
        let mut nodes = Vec::from_iter(self.broker.unencrypted_nodes().iter().map(u64::to_string));
        let (cause, place) = match nodes.pop() {
            None => ("this broker does not encrypt its data".to_owned(), ""),
            Some(last) if nodes.is_empty() => {
                (format!("node {last} does not encrypt its data"), " on every node")
            }
            Some(last) => (
                format!("nodes {} and {last} do not encrypt their data", nodes.join(", ")),
                " on every node",
            ),
        };
        let setting = if is_by_setting { ", and aws.require_encryption is set" } else { "" };
        format!(
            "Server-side encryption was requested, but {cause}{setting}. Configure a master \
             key{place} (`isthmus encryption generate-key FILE`, then encryption.key_file), or \
             remove the encryption setting from the request. Terraform's SQS module requests it \
             unless you set sqs_managed_sse_enabled and dlq_sqs_managed_sse_enabled to false."
        )
    }

    /// Whether the attributes of a resource may show the encryption that it requests.
    pub(crate) fn reports_encryption(&self) -> bool {
        self.options.test_mode.is_some() || self.broker.all_nodes_encrypt()
    }

    /// What the attributes of queues say about encryption.
    pub(crate) fn queue_claims(&self) -> Claims {
        match self.reports_encryption() {
            false => Claims::Nothing,
            true if self.broker.all_nodes_encrypt() => Claims::Everything,
            true => Claims::Requests,
        }
    }
}

/// Which queues report that they are encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Claims {
    Nothing,
    /// Those that request it.
    Requests,
    /// All that do not decline it, as in SQS.
    Everything,
}

impl Call<'_> {
    /// Whether the response may say that a resource's records are encrypted.
    #[inline]
    pub(crate) fn encrypts(&self, is_requested: bool) -> bool {
        is_requested && self.connection.shared.broker.all_nodes_encrypt()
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
