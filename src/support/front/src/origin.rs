//! Where an HTTP request comes from, as far as its headers tell.
//!
//! A loopback address does not prove that a request is local. A reverse proxy on this machine has
//! one, and so does a browser that runs another site's page, possibly under a host name that was
//! pointed at this machine (DNS rebinding). Every HTTP entry point applies [`is_local`].

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use hyper::header::HeaderValue;
use hyper::{Request, Version};

/// The relation between the page's site and this one. Browsers send it over HTTPS and to localhost.
pub const SITE: &str = "sec-fetch-site";

/// Headers that proxies add.
const PROXY_HEADERS: [&str; 11] = [
    "forwarded",
    "via",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-port",
    "x-forwarded-prefix",
    "x-forwarded-proto",
    "x-forwarded-server",
    "x-real-ip",
    "x-client-ip",
    "true-client-ip",
];

/// Domains that resolve to loopback, with their subdomains: that of RFC 6761, and the endpoint of
/// applications that were set up for LocalStack.
const LOOPBACK_DOMAINS: [&str; 2] = ["localhost", "localhost.localstack.cloud"];

/// The header fields of a request.
pub trait Headers {
    /// Every value of the field `name`, which is in lower case.
    fn values_of(&self, name: &'static str) -> impl Iterator<Item = &[u8]>;

    /// Whether the request uses HTTP/1.0.
    fn is_http_10(&self) -> bool;
}

impl<B> Headers for Request<B> {
    fn values_of(&self, name: &'static str) -> impl Iterator<Item = &[u8]> {
        self.headers().get_all(name).iter().map(HeaderValue::as_bytes)
    }

    fn is_http_10(&self) -> bool {
        self.version() == Version::HTTP_10
    }
}

/// Whether a request from a loopback address is local: it shows no sign of a proxy, and its `Host`
/// and `Origin` are loopback hosts.
pub fn is_local(headers: &impl Headers) -> bool {
    let is_local_origin = |origin| {
        let authority = str::from_utf8(origin).ok().and_then(|text| text.split_once("://"));
        authority.is_some_and(|(_, host)| is_loopback_host(host))
    };
    !is_proxied(headers)
        && headers.values_of("host").all(|host| str::from_utf8(host).is_ok_and(is_loopback_host))
        && headers.values_of("origin").all(is_local_origin)
}

/// The client address of a request that is not local: a loopback address becomes unknown.
pub fn remote_address(peer: SocketAddr) -> SocketAddr {
    match peer.ip().to_canonical().is_loopback() {
        true => (Ipv4Addr::UNSPECIFIED, peer.port()).into(),
        false => peer,
    }
}

fn is_proxied(headers: &impl Headers) -> bool {
    // A bare `proxy_pass` in nginx adds no proxy header and rewrites `Host`. It does send
    // `Connection: close` with HTTP/1.0, where that is redundant.
    let is_nginx = headers.is_http_10() && headers.values_of("connection").any(|v| v == b"close");
    is_nginx || PROXY_HEADERS.into_iter().any(|name| headers.values_of(name).next().is_some())
}

/// Whether `authority`, a host with an optional port, always means the client's own machine.
pub fn is_loopback_host(authority: &str) -> bool {
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        _ => authority,
    };
    if let Ok(address) = host.trim_matches(['[', ']']).parse::<IpAddr>() {
        return address.to_canonical().is_loopback() || address.is_unspecified();
    }
    let mut domains = std::iter::successors(Some(host), |name| Some(name.split_once('.')?.1));
    domains.any(|domain| LOOPBACK_DOMAINS.iter().any(|known| domain.eq_ignore_ascii_case(known)))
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

    fn request(headers: &[(&str, &str)]) -> Request<()> {
        let builder =
            headers.iter().fold(Request::builder(), |all, (name, value)| all.header(*name, *value));
        builder.body(()).expect("valid headers")
    }

    fn is_refused(headers: &[(&str, &str)]) -> bool {
        is_cross_site(&request(headers))
    }

    #[test]
    fn host_and_origin_must_be_loopback_hosts() {
        let local = "127.0.0.1:15672 127.0.1.1 [::1]:15672 [::1] 0.0.0.0:1 Localhost:15672 \
                     mq.localhost sqs.eu-west-1.localhost.localstack.cloud:4566";
        let foreign = "mq.example:15672 localhost.example notlocalhost 127.0.0.1.example \
                       192.0.2.7:80 [2001:db8::1] :80";
        for (hosts, expected) in [(local, true), (foreign, false)] {
            for host in hosts.split(' ') {
                assert_eq!(is_local(&request(&[("host", host)])), expected, "{host}");
                let origin = format!("https://{host}");
                let page = request(&[("host", "localhost"), ("origin", &origin)]);
                assert_eq!(is_local(&page), expected, "{origin}");
            }
        }
        assert!(!is_local(&request(&[("host", "localhost"), ("origin", "null")])));
        assert!(!is_local(&request(&[("host", "localhost"), ("host", "mq.example")])));
    }

    #[test]
    fn proxied_requests_are_not_local() {
        for name in PROXY_HEADERS {
            assert!(!is_local(&request(&[("host", "localhost"), (name, "127.0.0.1")])), "{name}");
        }
        let mut closing = request(&[("host", "localhost"), ("connection", "close")]);
        assert!(is_local(&closing));
        *closing.version_mut() = Version::HTTP_10;
        assert!(!is_local(&closing));
        closing.headers_mut().remove("connection");
        assert!(is_local(&closing));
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
