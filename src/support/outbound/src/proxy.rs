//! HTTP proxies: which one a host is reached through, and tunnels through it.

use std::fmt::{self, Display};
use std::net::IpAddr;
use std::str::FromStr;

use hyper::header::HeaderValue;
use hyper::{StatusCode, Uri};
use ipnet::IpNet;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::connect::authority;
use crate::http::{Login, Origin};
use crate::{Error, Stream};

/// The limit on the head of a proxy's response to `CONNECT`.
const HEAD_BYTES_MAX: usize = 16 << 10;

/// An HTTP proxy. Neither `Display` nor `Debug` shows its login.
#[derive(Clone, PartialEq, Eq)]
pub struct Proxy {
    pub(crate) origin: Origin,
    pub(crate) authorization: Option<HeaderValue>,
}

/// Reads `[http[s]://][USER:PASSWORD@]HOST[:PORT]`. Errors do not quote the text.
impl FromStr for Proxy {
    type Err = String;

    fn from_str(text: &str) -> Result<Proxy, String> {
        let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
        let (login, address) = rest.rsplit_once('@').unwrap_or(("", rest));
        let uri = format!("{scheme}://{}", address.trim_start_matches('/')).parse::<Uri>().ok();
        let origin = uri.filter(|uri| uri.path() == "/").and_then(|uri| Origin::of(&uri).ok());
        let origin = origin.filter(|origin| !origin.host.is_empty()).ok_or(
            "expected an HTTP proxy like http://[USER:PASSWORD@]HOST:PORT; SOCKS is not supported",
        )?;
        Ok(Proxy {
            origin,
            authorization: (!login.is_empty()).then(|| Login::parse(login).basic()),
        })
    }
}

impl Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&authority(&self.origin.host, self.origin.port))
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Display::fmt(self, f)
    }
}

impl Proxy {
    /// Turns `stream`, a connection to this proxy, into one to `target` (`HOST:PORT`).
    pub(crate) async fn tunnel(&self, stream: &mut Stream, target: &str) -> Result<(), Error> {
        let login = self.authorization.as_ref().and_then(|value| value.to_str().ok());
        let login = login.map(|value| format!("Proxy-Authorization: {value}\r\n"));
        let login = login.unwrap_or_default();
        let request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{login}\r\n");
        let broken = |error| self.failed(target, &error);
        stream.write_all(request.as_bytes()).await.map_err(broken)?;
        stream.flush().await.map_err(broken)?;
        // Byte by byte, because what follows the head belongs to the target.
        let mut head = Vec::new();
        while !head.ends_with(b"\n\r\n") && !head.ends_with(b"\n\n") {
            if head.len() == HEAD_BYTES_MAX {
                return Err(self.failed(target, &"its response is too long"));
            }
            head.push(stream.read_u8().await.map_err(broken)?);
        }
        let code = head.strip_prefix(b"HTTP/1.").and_then(|rest| rest.get(2..5));
        match code.and_then(|code| StatusCode::from_bytes(code).ok()) {
            Some(status) if status.is_success() => Ok(()),
            Some(status) => Err(self.refusal(target, status)),
            None => Err(self.failed(target, &"its response is not HTTP")),
        }
    }

    pub(crate) fn refusal(&self, target: &str, status: StatusCode) -> Error {
        let advice = match (status.as_u16(), &self.authorization) {
            (401 | 407, None) => "; add USER:PASSWORD@ to the proxy's URL",
            (401 | 407, Some(_)) => {
                "; check the user and password in the proxy's URL (only Basic authentication is supported)"
            }
            (403, _) => "; the proxy must allow this host and port",
            _ => "",
        };
        self.failed(target, &format_args!("it responded with {status}{advice}"))
    }

    pub(crate) fn failed(&self, target: &str, reason: &dyn Display) -> Error {
        Error::Connect(format!("cannot reach {target} through the proxy {self}: {reason}"))
    }
}

/// Which hosts are reached through which proxy.
#[derive(Debug)]
pub(crate) struct Proxies {
    /// For servers with TLS. An invalid variable fails the requests that it applies to.
    pub(crate) secure: Option<Result<Proxy, Error>>,
    pub(crate) plain: Option<Result<Proxy, Error>>,
    /// As in `NO_PROXY`.
    pub(crate) exceptions: Vec<String>,
}

impl Proxies {
    pub(crate) fn of(&self, server: &Origin) -> Result<Option<&Proxy>, Error> {
        let proxy = if server.tls { &self.secure } else { &self.plain };
        let is_exempt = || self.exceptions.iter().any(|entry| covers(entry, server));
        let proxy = proxy.as_ref().filter(|_| !is_exempt());
        proxy.map(|proxy| proxy.as_ref().map_err(Error::clone)).transpose()
    }
}

/// Whether an entry of `NO_PROXY` covers `server`: `*`, a network, or a host or domain with an
/// optional port.
fn covers(entry: &str, server: &Origin) -> bool {
    let host = server.host.to_ascii_lowercase();
    let entry = entry.trim().trim_start_matches("*.").trim_start_matches('.').to_ascii_lowercase();
    if let Ok(network) = entry.parse::<IpNet>() {
        return host.parse::<IpAddr>().is_ok_and(|address| network.contains(&address));
    }
    let is_within = |name: &str, domain: &str| {
        name.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    };
    !entry.is_empty()
        && (entry == "*"
            || is_within(&host, entry.trim_matches(['[', ']']))
            || is_within(&authority(&host, server.port), &entry))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_read_and_shown_without_their_login() {
        for (text, shown, authorization) in [
            ("proxy:3128", "proxy:3128", None),
            ("http://proxy/", "proxy:80", None),
            ("https://[::1]", "[::1]:443", None),
            ("http://ann:s%3A@t@proxy:8080", "proxy:8080", Some("Basic YW5uOnM6QHQ=")),
        ] {
            let proxy: Proxy = text.parse().expect(text);
            assert_eq!(format!("{proxy} {proxy:?}"), format!("{shown} {shown}"));
            assert_eq!(proxy.authorization, authorization.map(HeaderValue::from_static));
        }
        for text in ["socks5://ann:secret@proxy", "http://ann:secret", "http://proxy/secret", ""] {
            assert!(!text.parse::<Proxy>().expect_err(text).contains("secret"));
        }
    }

    #[test]
    fn exceptions_cover_domains_ports_and_networks() {
        for (url, covering, others) in [
            (
                "https://sqs.Example.com",
                "* example.com .example.COM *.example.com sqs.example.com:443",
                "ample.com example.com:80 . 10.0.0.0/8",
            ),
            ("http://10.1.2.3:81", "10.1.2.3 10.1.2.3:81 10.0.0.0/8", "10.1.2.30 localhost"),
            ("http://[::1]:81", "::1 [::1] [::1]:81 ::/64", "::2"),
        ] {
            let server = Origin::of(&url.parse().expect(url)).expect(url);
            covering.split(' ').for_each(|entry| assert!(covers(entry, &server), "{entry}"));
            others.split(' ').for_each(|entry| assert!(!covers(entry, &server), "{entry}"));
        }
    }
}
