//! Test mode (ADR 57): requests whose signature is not verified, and what emulators' users expect
//! beside AWS's APIs.

pub(crate) mod accounts;
pub(crate) mod health;

use std::net::IpAddr;

use isthmus_front::origin::{SITE, is_loopback_host};

use crate::common::connection::{ANY_KEY, Connection};
use crate::common::cors::AllowedOrigin;
use crate::common::error::{Code, Error};
use crate::common::shared::Options;
use crate::common::signature::Claim;
use crate::common::transport::Head;

/// The ID of the default key, which emulators' clients use with any secret.
const WELL_KNOWN_KEY: &str = "test";

/// Whether a request is served without a check of its signature.
pub(crate) fn is_unverified(connection: &Connection, head: &Head<'_>) -> bool {
    let options = &connection.shared.options;
    if options.test_mode.is_some() {
        return !has_issued_key(connection, head);
    }
    options.sqs_accepts_any_key
        && Claim::read(head).ok().is_none_or(|claim| {
            let is_sqs = claim.service() == crate::sqs::SERVICE.signing_scope;
            // Its secret is empty, so a signature with it must not open another service.
            claim.key_id() == ANY_KEY
                || is_sqs && (claim.key_id() == WELL_KNOWN_KEY || !has_issued_key(connection, head))
        })
}

/// Whether a request names a key or session that this broker has issued. Those are verified as usual,
/// so that permissions and policies can be tested.
fn has_issued_key(connection: &Connection, head: &Head<'_>) -> bool {
    Claim::read(head).is_ok_and(|claim| {
        claim.key_id() != ANY_KEY && connection.credentials(claim.key_id(), head).is_some()
    })
}

/// The region that a request is signed for. Handwritten requests often have only a `Credential`.
pub(crate) fn region(head: &Head<'_>) -> String {
    let signed = Claim::read(head).ok().map(|claim| claim.region().to_owned());
    let handwritten = || {
        let (scope, _) = head.headers.text("authorization")?.split_once("/aws4_request")?;
        scope.rsplit('/').nth(1).filter(|region| !region.is_empty()).map(str::to_owned)
    };
    signed.or_else(handwritten).unwrap_or_else(|| "us-east-1".to_owned())
}

/// Refuses requests that a web page may have made. No secret protects against them here.
///
/// # Errors
/// If it comes from a browser and its origin is not allowed, or if that cannot be ruled out.
pub(crate) fn refuse_browsers(options: &Options, head: &Head<'_>) -> Result<(), Error> {
    let headers = head.headers;
    let refuse = |text: &'static str| Err(Error::new(Code::AccessDenied, text));
    if AllowedOrigin::of(options, head).is_some() {
        return Ok(());
    }
    // Browsers add `Origin` to every POST. That includes same-origin ones after DNS rebinding.
    if headers.has("origin") || headers.has(SITE) {
        return refuse(
            "Requests from web pages are refused, unless aws.cors_origins lists their origin.",
        );
    }
    if head.method == "POST" {
        return Ok(());
    }
    // A GET over plain HTTP may have neither. A page cannot change `User-Agent` for another origin,
    // and becomes the same origin only under a DNS name of its own. Node.js sends the language `*`.
    let is_browser = headers.has("referer")
        || headers.all("accept-language").any(|languages| languages != b"*")
        || headers.all("user-agent").any(|agent| agent.starts_with(b"Mozilla/"));
    if is_browser || !headers.text("host").is_none_or(|host| is_local_name(options, host)) {
        return refuse(
            "GET requests that a web page could have made are refused. Use POST, or set \
             aws.url to the address that this client uses.",
        );
    }
    Ok(())
}

/// Whether no stranger's DNS server decides what `authority` resolves to.
fn is_local_name(options: &Options, authority: &str) -> bool {
    let host = authority.rsplit_once(':').map_or(authority, |(host, _)| host);
    // Names without a dot are those of containers and services.
    !host.contains('.')
        || host.parse::<IpAddr>().is_ok()
        || host.ends_with(".internal")
        || is_loopback_host(authority)
        || options.host() == Some(authority)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::transport::Headers;

    fn is_served(method: &str, headers: &[(&str, &str)]) -> bool {
        let options =
            Options { cors_origins: vec!["http://app.test".to_owned()], ..Options::default() };
        let head = Head { method, path: "/", query: "", headers: &Headers::of(headers) };
        refuse_browsers(&options, &head).is_ok()
    }

    #[test]
    fn tools_are_served_and_pages_are_not() {
        for host in ["localhost:4566", "localstack:4566", "172.17.0.2:4566", "[fd00::2]:4566"] {
            assert!(is_served("GET", &[("host", host), ("accept-language", "*")]), "{host}");
        }
        assert!(is_served("POST", &[("host", "queues.example")]));
        assert!(is_served("POST", &[("origin", "http://app.test"), (SITE, "cross-site")]));
        assert!(!is_served("GET", &[("host", "rebound.example:4566")]));
        for origin in ["null", "http://localhost:3000", "http://rebound.example"] {
            assert!(!is_served("POST", &[("host", "rebound.example"), ("origin", origin)]));
        }
        for sign in [(SITE, "none"), ("accept-language", "en"), ("user-agent", "Mozilla/5.0")] {
            assert!(!is_served("GET", &[("host", "0.0.0.0:4566"), sign]), "{sign:?}");
        }
    }
}
