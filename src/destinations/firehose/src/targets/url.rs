//! The address of a server.

use hyper::Uri;
use hyper::header::HeaderValue;
use isthmus_outbound::Login;

use crate::Invalid;

pub(crate) struct Url {
    /// It may have a login, which the HTTP client does not send.
    pub(crate) uri: Uri,
    /// An IPv6 address has no brackets.
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) has_tls: bool,
}

impl Url {
    /// Parses the setting `name`. Errors do not quote it.
    pub(crate) fn http(name: &str, text: &str) -> Result<Url, Invalid> {
        let url = Url::with_login(name, text)?;
        match url.authorization() {
            Some(_) => Err(Invalid::of(name, "it cannot have a user name or a password")),
            None => Ok(url),
        }
    }

    /// As [`Url::http`], with an optional `USER:PASSWORD@`.
    pub(crate) fn with_login(name: &str, text: &str) -> Result<Url, Invalid> {
        let url = match text.split_once("://") {
            Some(("https", _)) => Url::parse(text, 443, true),
            Some(("http", _)) => Url::parse(text, 80, false),
            _ => None,
        };
        url.ok_or_else(|| Invalid::of(name, "expected a URL like https://HOST[:PORT]/PATH"))
    }

    pub(crate) fn parse(text: &str, default_port: u16, has_tls: bool) -> Option<Url> {
        let uri: Uri = text.parse().ok()?;
        let host = uri.host().filter(|host| !host.is_empty())?;
        let has_port = uri.authority()?.as_str().rsplit('@').next() != Some(host);
        let port = if has_port { uri.port_u16()? } else { default_port };
        Some(Url { host: host.trim_matches(['[', ']']).to_owned(), port, has_tls, uri })
    }

    fn scheme_and_authority(&self) -> (&str, &str) {
        let authority = self.uri.authority().map_or("", |authority| authority.as_str());
        (self.uri.scheme_str().unwrap_or_default(), authority)
    }

    /// Scheme, host and port.
    pub(crate) fn origin(&self) -> String {
        let (scheme, authority) = self.scheme_and_authority();
        format!("{scheme}://{}", authority.rsplit('@').next().unwrap_or_default())
    }

    /// The URL without its login and its query, and without a slash at its end.
    pub(crate) fn base(&self) -> String {
        format!("{}{}", self.origin(), self.uri.path().trim_end_matches('/'))
    }

    pub(crate) fn authorization(&self) -> Option<HeaderValue> {
        Login::of(&self.uri).map(|login| login.basic())
    }

    /// The URL with `mask` instead of its login, if it has one.
    pub(crate) fn with_masked_login(&self, mask: &str) -> Option<String> {
        let (scheme, authority) = self.scheme_and_authority();
        let (_, server) = authority.rsplit_once('@')?;
        Some(format!("{scheme}://{mask}@{server}{}", self.uri.path().trim_end_matches('/')))
    }
}
