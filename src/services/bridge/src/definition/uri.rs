//! The URIs of other brokers and of AWS.
//!
//! A general URL parser does not fit: RabbitMQ's URIs may name a user and no host, and a password may
//! be a reference to a secret. Errors never quote the URI, which may hold a password.

use std::fmt;
use std::net::Ipv6Addr;

use percent_encoding::percent_decode_str;

/// A password or a key.
#[derive(Clone)]
pub(crate) enum Password {
    Written(String),
    /// The name of a secret of the configuration.
    Secret(String),
}

impl Password {
    pub(crate) fn parse(text: &str) -> Result<Password, String> {
        match text.strip_prefix("${secret.").and_then(|rest| rest.strip_suffix('}')) {
            Some(name) => Ok(Password::Secret(name.to_owned())),
            None if text.contains("${secret.") => Err(WHOLE_PASSWORD.to_owned()),
            None => Ok(Password::Written(text.to_owned())),
        }
    }
}

const WHOLE_PASSWORD: &str = "${secret.NAME} can only stand for a whole password";

/// A scheme and its usual port, without TLS and with it.
pub(crate) type Scheme = [(&'static str, u16); 2];

pub(crate) const AMQP: Scheme = [("amqp", 5672), ("amqps", 5671)];
pub(crate) const MQTT: Scheme = [("mqtt", 1883), ("mqtts", 8883)];
pub(crate) const HTTP: Scheme = [("http", 80), ("https", 443)];
pub(crate) const OPENWIRE: Scheme = [("tcp", 61616), ("ssl", 61617)];

/// A URI, with percent escapes decoded.
#[derive(Clone)]
pub(crate) struct Uri {
    scheme: Scheme,
    pub(crate) tls: bool,
    pub(crate) user: Option<String>,
    pub(crate) password: Option<Password>,
    /// In lower case; empty for this broker.
    pub(crate) host: String,
    pub(crate) port: u16,
    /// Without its first slash.
    pub(crate) path: String,
    /// The same with its percent escapes.
    pub(crate) written_path: Box<str>,
    query: Vec<(String, String)>,
}

fn decoded(text: &str) -> Result<String, String> {
    let text = percent_decode_str(text).decode_utf8();
    text.map(String::from).map_err(|_| "has percent escapes that are not UTF-8".to_owned())
}

impl Uri {
    pub(crate) fn parse(text: &str, scheme: Scheme) -> Result<Uri, String> {
        let [(plain, plain_port), (secure, tls_port)] = scheme;
        let (tls, rest) = match text.split_once("://") {
            Some((name, rest)) if name == plain || name == secure => (name == secure, rest),
            _ => return Err(format!("must begin with {plain}:// or {secure}://")),
        };
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (login, address) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (user, password) = login.split_once(':').map_or((login, None), |(u, p)| (u, Some(p)));
        if [user, address, path, query].iter().any(|part| part.contains("${secret.")) {
            return Err(WHOLE_PASSWORD.to_owned());
        }
        let (host, port) = match address.rsplit_once(':').filter(|_| !address.ends_with(']')) {
            Some((host, port)) => (host, port.parse().ok().filter(|_| !host.is_empty())),
            None => (address, Some(if tls { tls_port } else { plain_port })),
        };
        let is_host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
            Some(address) => address.parse::<Ipv6Addr>().is_ok(),
            None => is_plain(host),
        };
        let port = port.filter(|_| is_host && !path.contains('@'));
        let port = port.ok_or(
            "has no valid host and port; percent-encode '/', '?' and '@' in names and passwords",
        )?;
        let options = query.split('&').filter_map(|pair| pair.split_once('='));
        let options = options.map(|(key, value)| Ok((key.to_owned(), decoded(value)?)));
        Ok(Uri {
            scheme,
            tls,
            user: (!login.is_empty()).then(|| decoded(user)).transpose()?,
            password: password.map(|text| Password::parse(&decoded(text)?)).transpose()?,
            host: host.to_ascii_lowercase(),
            port,
            path: decoded(path)?,
            written_path: path.into(),
            query: options.collect::<Result<_, String>>()?,
        })
    }

    /// As [`Uri::parse`], where a host is needed.
    pub(crate) fn parse_remote(text: &str, scheme: Scheme) -> Result<Uri, String> {
        let uri = Uri::parse(text, scheme)?;
        if uri.host.is_empty() { Err("has no host".to_owned()) } else { Ok(uri) }
    }

    /// A value of the query.
    pub(crate) fn option(&self, name: &str) -> Option<&str> {
        self.query.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// The option `heartbeat`, in seconds. Heartbeats cannot be switched off.
    pub(crate) fn heartbeat_s(&self) -> u16 {
        self.option("heartbeat").and_then(|s| s.parse().ok()).filter(|s| *s > 0).unwrap_or(10)
    }

    /// The virtual host that an AMQP URI names.
    pub(crate) fn vhost(&self) -> &str {
        if self.path.is_empty() { "/" } else { &self.path }
    }

    /// The same over AMQP 1.0, where the option `hostname` can name it.
    pub(crate) fn amqp10_vhost(&self) -> &str {
        self.option("hostname").and_then(|name| name.strip_prefix("vhost:")).unwrap_or(self.vhost())
    }

    /// Scheme and host, and the port unless it is the usual one.
    pub(crate) fn origin(&self) -> String {
        let (name, usual) = self.scheme[usize::from(self.tls)];
        let port = if self.port == usual { String::new() } else { format!(":{}", self.port) };
        format!("{name}://{}{port}", self.host)
    }

    /// Whether `pattern` names this server: `HOST`, `HOST:PORT` or `SCHEME://HOST[:PORT]`.
    pub(crate) fn is_at(&self, pattern: &str) -> bool {
        if pattern.contains("://") {
            return Uri::parse(pattern, self.scheme).is_ok_and(|uri| uri.origin() == self.origin());
        }
        let pattern = pattern.to_ascii_lowercase();
        pattern == self.host || pattern == format!("{}:{}", self.host, self.port)
    }
}

/// Leaves out user, password and query.
impl fmt::Display for Uri {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.path.as_str() {
            "" => f.write_str(&self.origin()),
            "/" => write!(f, "{}/%2F", self.origin()),
            path => write!(f, "{}/{path}", self.origin()),
        }
    }
}

/// Refuses the options of a URI that would have no effect.
pub(crate) fn check_options(protocol: isthmus_links::Protocol, text: &str) -> Result<(), String> {
    isthmus_links::clean_uri(protocol, &mut text.to_owned()).into_iter().next().map_or(Ok(()), Err)
}

/// Whether `text` has only letters, digits, `-`, `_` and `.`, so that it cannot change the structure
/// of a URL.
pub(crate) fn is_plain(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}
