//! The keys of a destination that is an HTTP API.

use std::time::Duration;

use hyper::Method;
use hyper::header::{AUTHORIZATION, HeaderName, HeaderValue};
use hyper::http::uri::PathAndQuery;
use isthmus_broker::secrets::{self, MASK};
use isthmus_model::Value;
use percent_encoding::percent_decode_str;

use super::aws::is_loopback;
use super::keys::Keys;
use super::lambda::Processing;
use super::read::Reader;
use super::{Changes, HTTP, Input, Invoking, Order, Output, Password, Template, Uri};

const URI: &str = "dest-uri";
const HEADERS: &str = "dest-headers";
const TOKEN_URI: &str = "dest-oauth-token-uri";
const STATUSES: &str = "dest-dead-letter-statuses";
const ALLOW_HTTP: &str = "dest-allow-http";

/// The keys that decide what is secret in the URLs and the headers.
const WITH_SECRETS: [&str; 5] = ["dest-protocol", URI, TOKEN_URI, HEADERS, "dest-cert-file"];

const HEADERS_MAX: usize = 64;

/// Variables and secrets in one text. Each may copy a long value.
const VARIABLES_MAX: usize = 16;

/// Headers that choose the server or frame the request.
const RESERVED_HEADERS: [&str; 10] = [
    "connection",
    "content-length",
    "expect",
    "host",
    "keep-alive",
    "proxy-authorization",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// Keys of every bridge that change nothing in a request.
const UNUSED_KEYS: [&str; 6] = [
    "set-headers",
    "remove-headers",
    "dest-add-forward-headers",
    "dest-add-timestamp-header",
    "hops",
    "unroutable",
];

/// A part of a URL or of a header's value.
#[derive(Clone)]
pub(crate) enum Part {
    Text(String),
    /// The name of a secret of the configuration.
    Secret(String),
    /// With its name.
    Variable(String, Template),
}

/// A server, and the path and query of the requests to it.
#[derive(Clone)]
pub(crate) struct Url {
    pub(crate) server: Uri,
    pub(crate) target: Vec<Part>,
    /// The same with masks for the secrets that are written in it.
    pub(crate) masked_target: Vec<Part>,
}

#[derive(Clone)]
pub(crate) struct Header {
    pub(crate) name: HeaderName,
    pub(crate) value: Vec<Part>,
    /// Whether its value is masked in the definition.
    pub(crate) is_secret: bool,
}

/// OAuth 2.0 client credentials (RFC 6749, section 4.4).
#[derive(Clone)]
pub(crate) struct OAuth {
    pub(crate) url: Url,
    pub(crate) client_id: String,
    pub(crate) client_secret: Password,
    /// Whether the credentials are sent in the form, instead of by Basic authentication.
    pub(crate) is_in_body: bool,
    pub(crate) scope: Option<String>,
    pub(crate) audience: Option<String>,
}

/// How a message becomes a request.
#[derive(Clone)]
pub(crate) struct Api {
    pub(crate) method: Method,
    pub(crate) url: Url,
    pub(crate) headers: Vec<Header>,
    pub(crate) idempotency_header: Option<HeaderName>,
    pub(crate) oauth: Option<OAuth>,
    pub(crate) timeout: Duration,
    pub(crate) ca_file: Option<String>,
    /// The files with the client certificate and its key.
    pub(crate) identity: Option<(String, String)>,
    pub(crate) dead_letter_statuses: Vec<u16>,
    pub(crate) processing: Processing,
    /// The order, unless the definition sets one.
    pub(super) usual_order: Order,
    pub(super) usual_prefetch: u16,
    /// The secrets that are written in the URL and the headers.
    pub(crate) written_secrets: Vec<String>,
}

fn parts(mut text: &str) -> Result<Vec<Part>, String> {
    if text.matches("${").count() > VARIABLES_MAX {
        return Err(format!("has more than {VARIABLES_MAX} variables"));
    }
    let mut parts = Vec::new();
    while let Some((before, rest)) = text.split_once("${") {
        let (name, rest) = rest.split_once('}').ok_or("has '${' without '}'")?;
        parts.push(Part::Text(before.to_owned()));
        parts.push(match name.strip_prefix("secret.") {
            Some(secret) => Part::Secret(secret.to_owned()),
            None => Part::Variable(name.to_owned(), Template::parse(&format!("${{{name}}}"))?),
        });
        text = rest;
    }
    parts.push(Part::Text(text.to_owned()));
    Ok(parts)
}

/// The text with a letter in place of each variable and secret.
fn example(parts: &[Part]) -> String {
    parts.iter().map(|part| if let Part::Text(text) = part { text.as_str() } else { "x" }).collect()
}

/// Whether a server could resolve a segment of `path` as `.` or `..`. Some decode it first.
pub(crate) fn has_dot_segment(path: &str) -> bool {
    let decoded: Vec<u8> = percent_decode_str(path).collect();
    decoded.split(|byte| b"/\\".contains(byte)).any(|segment| matches!(segment, b"." | b".."))
}

/// The origin of a URL, and its path and query, which begin with a slash.
fn split_url(text: &str) -> (&str, String) {
    let start = text.find("://").map_or(0, |at| at + 3);
    let end = text[start..].find(['/', '?']).map_or(text.len(), |at| start + at);
    let (origin, target) = text.split_at(end);
    (origin, format!("/{}", target.strip_prefix('/').unwrap_or(target)))
}

impl Url {
    /// Errors never quote the text, which may hold a password.
    fn parse(text: &str, masked: &str) -> Result<Url, String> {
        let (origin, target) = split_url(text);
        if origin.replace("${secret.", "").contains("${") {
            return Err("a message must not choose the scheme, login, host or port; \
                        use variables only after the '/' that follows the host"
                .to_owned());
        }
        let server = Uri::parse_remote(origin, HTTP)?;
        let target = parts(&target)?;
        let example = example(&target);
        let is_allowed = |c: char| c.is_ascii_graphic() && !"#@\\".contains(c);
        if !example.chars().all(is_allowed) || example.parse::<PathAndQuery>().is_err() {
            return Err("percent-encode spaces, '#', '@' and other special characters in the \
                        path and the query, and '/' and '?' in the password"
                .to_owned());
        }
        if has_dot_segment(example.split('?').next().unwrap_or_default()) {
            return Err("its path must not have the segments '.' and '..'".to_owned());
        }
        Ok(Url { server, target, masked_target: parts(&split_url(masked).1)? })
    }

    fn read(keys: &Keys<'_>, key: &str) -> Result<Option<Url>, String> {
        let Value::Map(masked) = secrets::masked(&keys.only(&WITH_SECRETS)) else {
            unreachable!("a map stays a map")
        };
        let masked = masked.get(key).and_then(Value::as_str).unwrap_or_default();
        let url = keys.parsed(key, |text| Url::parse(text, masked))?;
        let allows_http = keys.flag(ALLOW_HTTP)?;
        match url.as_ref().map(|url| &url.server) {
            Some(server) if !server.tls && !is_loopback(&server.host) && !allows_http => {
                let (origin, allow) = (server.origin(), keys.spelt(ALLOW_HTTP));
                let problem =
                    format!("{origin} is not encrypted; use https, or set {allow} to true");
                Err(keys.error(key, problem))
            }
            _ => Ok(url),
        }
    }

    /// Without the login, the query and the secrets in the path.
    pub(crate) fn shown(&self) -> String {
        let written = self.masked_target.iter().map(|part| match part {
            Part::Text(text) => text.clone(),
            Part::Secret(name) => format!("${{secret.{name}}}"),
            Part::Variable(name, _) => format!("${{{name}}}"),
        });
        let target: String = written.collect();
        self.server.origin() + target.split('?').next().unwrap_or_default()
    }
}

fn header_name(name: &str) -> Result<HeaderName, String> {
    match name.parse::<HeaderName>() {
        Ok(name) if RESERVED_HEADERS.contains(&name.as_str()) => {
            Err(format!("the header '{name}' cannot be set"))
        }
        // A whole header line may have been given as the name.
        name => name.map_err(|_| "a header's name has a character that HTTP forbids".to_owned()),
    }
}

impl Header {
    fn parse(name: &str, value: &Value) -> Result<Header, String> {
        let name = header_name(name)?;
        let text = value.as_str().ok_or_else(|| format!("'{name}' must be a string"))?;
        let value = parts(text).map_err(|problem| format!("'{name}': {problem}"))?;
        let example = example(&value);
        if !example.is_ascii() || HeaderValue::from_str(&example).is_err() {
            return Err(format!("'{name}' may have only printable ASCII characters"));
        }
        Ok(Header { is_secret: secrets::is_secret_header(name.as_str(), text), name, value })
    }

    fn read_all(keys: &Keys<'_>) -> Result<Vec<Header>, String> {
        let (table, mut all) = (keys.table(HEADERS)?, Vec::<Header>::new());
        if table.0.len() > HEADERS_MAX {
            return Err(keys.error(HEADERS, format!("has more than {HEADERS_MAX} headers")));
        }
        for (name, value) in &table.0 {
            let header = Header::parse(name, value).map_err(|why| keys.error(HEADERS, why))?;
            if all.iter().any(|other| other.name == header.name) {
                return Err(keys.error(HEADERS, format!("has '{}' twice", header.name)));
            }
            all.push(header);
        }
        Ok(all)
    }
}

impl OAuth {
    fn read(keys: &Keys<'_>) -> Result<Option<OAuth>, String> {
        let [id, secret, method, scope, audience] =
            ["client-id", "client-secret", "client-auth", "scope", "audience"]
                .map(|name| format!("dest-oauth-{name}"));
        let needed = |key: &str| keys.error(key, "is needed for OAuth 2.0");
        let Some(url) = Url::read(keys, TOKEN_URI)? else {
            let has_other = [id, secret, method, scope, audience].map(|key| keys.get(&key));
            return if has_other == [None; 5] { Ok(None) } else { Err(needed(TOKEN_URI)) };
        };
        if url.server.user.is_some() || url.target.iter().any(|it| matches!(it, Part::Variable(..)))
        {
            return Err(keys.error(TOKEN_URI, "cannot have a login or values from messages"));
        }
        Ok(Some(OAuth {
            url,
            client_id: keys.text(&id)?.ok_or_else(|| needed(&id))?.to_owned(),
            client_secret: keys.parsed(&secret, Password::parse)?.ok_or_else(|| needed(&secret))?,
            is_in_body: keys.word(&method, &[("basic", false), ("body", true)])?.unwrap_or(false),
            scope: keys.text(&scope)?.map(str::to_owned),
            audience: keys.text(&audience)?.map(str::to_owned),
        }))
    }
}

fn read_statuses(keys: &Keys<'_>) -> Result<Vec<u16>, String> {
    let items = match keys.get(STATUSES) {
        None => &[],
        Some(Value::List(items)) => items.as_slice(),
        Some(one) => std::slice::from_ref(one),
    };
    let status = |item: &Value| {
        let number = item.as_i64().or_else(|| item.as_str()?.parse().ok())?;
        u16::try_from(number).ok().filter(|status| (300..600).contains(status))
    };
    let statuses: Option<_> = items.iter().map(status).collect();
    statuses.ok_or_else(|| keys.error(STATUSES, "must list statuses from 300 to 599"))
}

fn read_identity(keys: &Keys<'_>) -> Result<Option<(String, String)>, String> {
    match (keys.text("dest-cert-file")?, keys.text("dest-key-file")?) {
        (Some(chain), key) => Ok(Some((chain.to_owned(), key.unwrap_or(chain).to_owned()))),
        (None, Some(_)) => Err(keys.error("dest-cert-file", "is needed with a key file")),
        (None, None) => Ok(None),
    }
}

/// Refuses the keys of every bridge that would have no effect.
fn refuse_unused(keys: &Keys<'_>, changes: &Changes) -> Result<(), String> {
    if let Some(key) = UNUSED_KEYS.iter().find(|key| keys.is_set(key)) {
        let headers = keys.spelt(HEADERS);
        let problem = format!("does not apply to HTTP; a request has the headers in {headers}");
        return Err(keys.error(key, problem));
    }
    let is_sent = |name: &str| matches!(name, "content_type" | "content_encoding");
    if !(changes.other_headers.is_empty() && changes.text_headers.is_empty())
        || changes.properties.0.iter().any(|(name, _)| !is_sent(name))
    {
        let problem = "a request has no properties except content_type and content_encoding";
        return Err(keys.error("dest-publish-properties", problem));
    }
    Ok(())
}

impl Reader<'_> {
    pub(super) fn http_destination(
        &mut self,
        input: &Input,
        changes: &Changes,
    ) -> Result<Output, String> {
        let api = Api::read(&self.keys, input, changes)?;
        self.shown.push((URI.to_owned(), api.url.shown()));
        Ok(Output::Http(Box::new(api)))
    }
}

impl Api {
    fn read(keys: &Keys<'_>, input: &Input, changes: &Changes) -> Result<Api, String> {
        refuse_unused(keys, changes)?;
        let needed = || keys.error(URI, "needs a URL, such as https://api.example.com/orders");
        let method =
            keys.parsed("dest-method", |text| match text.to_ascii_uppercase().as_str() {
                "POST" => Ok(Method::POST),
                "PUT" => Ok(Method::PUT),
                "PATCH" => Ok(Method::PATCH),
                "DELETE" => Ok(Method::DELETE),
                _ => Err("must be one of POST, PUT, PATCH, DELETE".to_owned()),
            })?;
        let idempotency_header = keys.parsed("dest-idempotency-header", |name| {
            (name != "none").then(|| header_name(name)).transpose()
        })?;
        let usual_order =
            if changes.group.is_some() { Order::Batch } else { Invoking::usual_order(input) };
        let is_ordered = keys.text("order")?.map_or(usual_order != Order::None, |it| it != "none");
        let processing = Processing::read(keys)?;
        let api = Api {
            method: method.unwrap_or(Method::POST),
            url: Url::read(keys, URI)?.ok_or_else(needed)?,
            headers: Header::read_all(keys)?,
            idempotency_header: idempotency_header
                .unwrap_or(Some(HeaderName::from_static("idempotency-key"))),
            oauth: OAuth::read(keys)?,
            timeout: Duration::from_secs(keys.number("dest-timeout", 1..=900)?.unwrap_or(30)),
            ca_file: keys.text("dest-ca-file")?.map(str::to_owned),
            identity: read_identity(keys)?,
            dead_letter_statuses: read_statuses(keys)?,
            processing,
            usual_order,
            // The messages behind a blocked group wait in the bridge, and must leave room for others.
            usual_prefetch: match input {
                Input::Local(..) if is_ordered => 10_000,
                _ => (2 * processing.concurrency as u16).max(1_000),
            },
            written_secrets: secrets::texts(&keys.only(&WITH_SECRETS)),
        };
        let has_header = api.headers.iter().any(|header| header.name == AUTHORIZATION);
        let logins = [has_header, api.url.server.user.is_some(), api.oauth.is_some()];
        if logins.iter().filter(|is_set| **is_set).count() > 1 {
            return Err("use only one of OAuth 2.0, a login in the URL and the header \
                        Authorization"
                .to_owned());
        }
        let token_server = api.oauth.as_ref().map(|oauth| &oauth.url.server);
        if api.names_files() && !api.url.server.tls && !token_server.is_some_and(|it| it.tls) {
            return Err(keys.error(URI, "must begin with https:// to use certificate files"));
        }
        Ok(api)
    }

    /// Whether a request depends on the exchange or the routing key of its message.
    pub(crate) fn uses_source_address(&self) -> bool {
        let is_address = |name: &str| {
            matches!(name.split('.').next(), Some("exchange" | "routing_key" | "topic"))
        };
        self.variables().any(|(name, _)| is_address(name))
    }

    /// The variables of the URL and the headers, with their names.
    pub(super) fn variables(&self) -> impl Iterator<Item = (&str, &Template)> {
        let parts = self.url.target.iter().chain(self.headers.iter().flat_map(|it| &it.value));
        parts.filter_map(|part| match part {
            Part::Variable(name, template) => Some((name.as_str(), template)),
            _ => None,
        })
    }

    pub(crate) fn names_files(&self) -> bool {
        self.ca_file.is_some() || self.identity.is_some()
    }

    /// Each password and secret of the configuration, with a server that gets it. Whoever gets an
    /// access token can act as the client, so the API counts as getting the client's secrets too.
    pub(crate) fn passwords(&self) -> Vec<(Password, &Uri)> {
        let named = |parts: &[Part]| {
            Vec::from_iter(parts.iter().filter_map(|part| match part {
                Part::Secret(name) => Some(Password::Secret(name.clone())),
                _ => None,
            }))
        };
        let mut own = named(&self.url.target);
        own.extend(self.headers.iter().flat_map(|header| named(&header.value)));
        own.extend(self.url.server.password.clone());
        // A mask that is left stands for a secret which this node cannot decrypt.
        let masks = self.written_secrets.iter().filter(|text| *text == MASK);
        own.extend(masks.cloned().map(Password::Written));
        let mut all = Vec::new();
        if let Some(OAuth { url, client_secret, .. }) = &self.oauth {
            let mut login = named(&url.target);
            login.push(client_secret.clone());
            own.extend(login.iter().cloned());
            all.extend(login.into_iter().map(|password| (password, &url.server)));
        }
        all.extend(own.into_iter().map(|password| (password, &self.url.server)));
        all
    }
}
