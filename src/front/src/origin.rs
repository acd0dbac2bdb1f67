//! Requests that a browser makes for somebody else's page.
//!
//! **Cross-site requests.** A browser adds its user's login by itself, and a form can post any
//! text.
//!
//! **DNS rebinding.** An attacker can load a page from his own host name and then point that name
//! at this machine; the browser then takes the page for this node's own. So a request from a
//! browser is local only if it names the node by an IP address or as `localhost`.

use std::net::IpAddr;

use hyper::header::HeaderValue;
use hyper::{HeaderMap, Uri};

/// The relation between the page's site and this one. Browsers send it over HTTPS and to localhost.
pub const SITE: &str = "sec-fetch-site";

/// The header fields of a request.
pub trait Headers {
    /// Every value of the field `name`, which is in lower case.
    fn values_of(&self, name: &'static str) -> impl Iterator<Item = &[u8]>;
}

impl Headers for HeaderMap {
    fn values_of(&self, name: &'static str) -> impl Iterator<Item = &[u8]> {
        self.get_all(name).iter().map(HeaderValue::as_bytes)
    }
}

/// Whether this is a browser that names this node by a host name. A page that reads from its own
/// site sends no `Origin`, and over plain HTTP no `Sec-Fetch-Site` either, but it cannot suppress
/// `Accept-Language`.
pub fn may_be_rebound(headers: &impl Headers) -> bool {
    let first = |name| headers.values_of(name).next();
    let is_browser = ["origin", SITE, "accept-language"].into_iter().any(|n| first(n).is_some());
    let host = || Uri::try_from(first("host")?).ok();
    is_browser && !host().is_some_and(|host| host.host().is_some_and(is_own_address))
}

fn is_own_address(host: &str) -> bool {
    let address = host.trim_start_matches('[').trim_end_matches(']');
    host.eq_ignore_ascii_case("localhost") || address.parse::<IpAddr>().is_ok()
}

/// Whether a page of another site has made the request. Clients that are no browsers say nothing of
/// it.
pub fn is_cross_site(headers: &impl Headers) -> bool {
    // Preferred to `Origin`: behind a proxy the `Host` header may have another name.
    if let Some(site) = headers.values_of(SITE).next() {
        return site != b"same-origin" && site != b"none";
    }
    let is_own = |origin: &[u8]| {
        let host = headers.values_of("host").next().unwrap_or_default();
        let authority = std::str::from_utf8(origin).ok().and_then(|text| text.split_once("://"));
        authority.is_some_and(|(_, name)| name.as_bytes().eq_ignore_ascii_case(host))
    };
    !headers.values_of("origin").all(is_own)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(headers: &[(&'static str, &'static str)]) -> HeaderMap {
        let pairs = headers.iter().map(|(name, value)| {
            (hyper::header::HeaderName::from_static(name), HeaderValue::from_static(value))
        });
        pairs.collect()
    }

    fn is_refused(headers: &[(&'static str, &'static str)]) -> bool {
        is_cross_site(&map(headers))
    }

    #[test]
    fn local_browsers_use_an_address_or_localhost() {
        const BROWSER: [(&str, &str); 3] =
            [("origin", "http://x"), (SITE, "same-origin"), ("accept-language", "")];
        for own in ["127.0.0.1:15672", "127.0.0.1", "[::1]:15672", "[::1]", "Localhost:15672"] {
            for header in BROWSER {
                assert!(!may_be_rebound(&map(&[("host", own), header])), "{own}");
            }
        }
        for other in ["evil.example:15672", "localhost.evil.example", "127.0.0.1.evil.example", ""]
        {
            for header in BROWSER {
                assert!(may_be_rebound(&map(&[("host", other), header])), "{other} {header:?}");
            }
            assert!(!may_be_rebound(&map(&[("host", other)])), "no browser");
        }
        assert!(may_be_rebound(&map(&BROWSER)), "no host");
    }

    #[test]
    fn cross_site_requests_are_recognised() {
        const HOST: (&str, &str) = ("host", "broker.example:15672");
        assert!(!is_refused(&[HOST]), "no browser");
        assert!(!is_refused(&[HOST, ("origin", "http://broker.example:15672")]));
        assert!(!is_refused(&[HOST, ("origin", "http://Broker.example:15672")]));
        for other in
            ["http://evil.example", "http://broker.example", "http://broker.example:8000", "null"]
        {
            assert!(is_refused(&[HOST, ("origin", other)]), "{other}");
        }
        assert!(is_refused(&[("origin", "http://broker.example")]), "no host");
        // `Sec-Fetch-Site` overrides `Origin`.
        for (site, refused) in
            [("same-origin", false), ("none", false), ("same-site", true), ("cross-site", true)]
        {
            for origin in ["https://console.example", "http://broker.example:15672"] {
                let headers = [HOST, ("origin", origin), (SITE, site)];
                assert_eq!(is_refused(&headers), refused, "{site} {origin}");
            }
        }
    }
}
