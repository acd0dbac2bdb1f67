//! Where a definition has secrets, and to whom each is sent.
//!
//! Imported definitions are stored unchecked, so this also finds the password in an invalid URI.

use std::ops::Range;

use isthmus_model::{Table, Value};

/// Stands for a secret. Firehose's destinations have the same one.
pub const MASK: &str = "********";

const AWS_SECRETS: [&str; 2] = ["aws-secret-access-key", "aws-session-token"];

/// The keys that decide where an AWS end sends its requests, beside its URI.
const AWS_ADDRESS: [&str; 6] = [
    "aws-access-key-id",
    "aws-region",
    "aws-endpoint",
    "aws-s3-endpoint",
    "aws-ca-file",
    "aws-allow-http",
];

/// The protocols that never use AWS's keys.
const OTHER_PROTOCOLS: [&str; 6] = ["local", "amqp091", "amqp10", "mqtt", "openwire", "http"];

/// The keys of an HTTP destination that have secrets outside of URIs.
const HTTP_HEADERS: &str = "dest-headers";
const CLIENT_SECRET: &str = "dest-oauth-client-secret";

/// An API can expect its key in a header of any name, so only these are shown.
const PUBLIC_HEADERS: [&str; 6] =
    ["accept", "accept-language", "content-encoding", "content-type", "prefer", "user-agent"];

/// The URLs of an HTTP destination.
const API_URIS: [&str; 2] = ["dest-uri", "dest-oauth-token-uri"];

/// What a URI addresses, which decides where it can have secrets beside its login.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Target {
    /// Its query has options, of which only the password of a TLS key is secret.
    Broker,
    /// It has a login, but can also expect a key in a parameter of any name, or in the path.
    Api,
    /// It has no other login, so any part of its path may be the secret.
    Webhook,
}

impl Target {
    /// That of `uri`, which is in the field `field` of `keys`.
    fn of(uri: &str, field: &str, keys: &Table) -> Target {
        let text = |key| keys.get(key).and_then(Value::as_str).unwrap_or_default();
        if !API_URIS.contains(&field) || text("dest-protocol") != "http" {
            return Target::Broker;
        }
        let is_login = |(name, _): &(String, Value)| {
            let name = name.to_ascii_lowercase();
            name == "authorization" || name.ends_with("api-key") || name.ends_with("api_key")
        };
        let has_login = login(uri).1.is_some()
            || uri.contains("${secret.")
            || ["dest-oauth-token-uri", "dest-cert-file"].iter().any(|key| !text(key).is_empty())
            || matches!(keys.get(HTTP_HEADERS), Some(Value::Map(all)) if all.0.iter().any(is_login));
        if has_login { Target::Api } else { Target::Webhook }
    }
}

/// A password or a key in a definition.
pub(super) struct Secret<'v> {
    field: &'v str,
    /// As it was written, with its percent escapes.
    pub(super) text: &'v str,
    /// Identifies each server that gets it. One AWS key can serve both ends of a bridge.
    recipients: Vec<String>,
}

type Replace<'r> = &'r mut dyn FnMut(Secret<'_>) -> String;

/// References to the secrets of the configuration are only names.
fn is_secret(text: &str) -> bool {
    !text.is_empty() && !(text.starts_with("${secret.") && text.ends_with('}'))
}

/// A template without its variables and references.
fn fixed_text(template: &str) -> String {
    let mut pieces = template.split("${");
    let first = pieces.next().unwrap_or_default().to_owned();
    pieces.fold(first, |text, piece| text + piece.split_once('}').map_or(piece, |(_, rest)| rest))
}

/// Whether the value of a header of an HTTP destination is masked.
pub fn is_secret_header(name: &str, value: &str) -> bool {
    let fixed = fixed_text(value).to_ascii_lowercase();
    !PUBLIC_HEADERS.contains(&name.to_ascii_lowercase().as_str())
        && !matches!(fixed.trim(), "" | "basic" | "bearer" | "token")
}

/// Where the host of a URI begins, and where its password is.
fn login(uri: &str) -> (usize, Option<Range<usize>>) {
    let start = uri.find("://").map_or(0, |at| at + 3);
    let rest = &uri[start..];
    let before_query = rest.split('?').next().unwrap_or_default();
    let server = before_query.split('/').next().unwrap_or_default();
    let has_valid_port = server.ends_with(']')
        || server.rsplit_once(':').is_none_or(|(_, port)| port.parse::<u16>().is_ok());
    // The name of an option has no `@`, so `user:12?ab@host` is a login too.
    let has_options = !rest.split('=').next().unwrap_or_default().contains('@');
    let in_query = || rest.rfind('@').filter(|_| !has_valid_port || !has_options);
    match before_query.rfind('@').or_else(in_query) {
        Some(at) => (start + at + 1, rest[..at].find(':').map(|it| start + it + 1..start + at)),
        None => (start, None),
    }
}

/// Whether a segment of a path has only words and short numbers, such as `sendMessage` or `v2.1`.
fn is_ordinary_segment(segment: &str) -> bool {
    let is_word = |word: &str| {
        let letters = word.strip_suffix(|it: char| it.is_ascii_digit()).unwrap_or(word);
        word.len() <= 4
            || letters.len() <= 15
                && letters.bytes().all(|it| it.is_ascii_alphabetic())
                && letters.bytes().filter(u8::is_ascii_uppercase).count() <= 2
    };
    segment != MASK && fixed_text(segment).split(['-', '_', '.', ':']).all(is_word)
}

/// The secrets of a URI, each with a name for its place.
fn passwords(uri: &str, target: Target) -> Vec<(String, Range<usize>)> {
    let (host, password) = login(uri);
    let mut all = Vec::from_iter(password.map(|range| ("login".to_owned(), range)));
    let (address, query) = uri[host..].split_once('?').unwrap_or((&uri[host..], ""));
    let mut at = host;
    for (number, segment) in address.split('/').enumerate() {
        let is_hidden = match target {
            Target::Broker => false,
            Target::Api => !is_ordinary_segment(segment),
            Target::Webhook => !fixed_text(segment).is_empty(),
        };
        if is_hidden && number > 0 {
            all.push((format!("segment {number}"), at..at + segment.len()));
        }
        at += segment.len() + 1;
    }
    for (number, option) in query.split('&').enumerate() {
        // A key without a name can end in the padding of base64.
        let pair = option.split_once('=').filter(|(_, text)| !text.trim_matches('=').is_empty());
        let (name, text) = pair.unwrap_or(("", option));
        let is_hidden = match target {
            Target::Broker => name == "password",
            Target::Api | Target::Webhook => !fixed_text(text).is_empty(),
        };
        at += option.len();
        if is_hidden {
            all.push((format!("parameter {number} {name}"), at - text.len()..at));
        }
        at += 1;
    }
    all.retain(|(_, range)| is_secret(&uri[range.clone()]));
    all
}

fn with_passwords(
    uri: &str,
    target: Target,
    mut replace: impl FnMut(&str, &str) -> String,
) -> String {
    let (mut result, mut end) = (String::new(), 0);
    for (place, range) in passwords(uri, target) {
        result.push_str(&uri[end..range.start]);
        end = range.end;
        result.push_str(&replace(&place, &uri[range]));
    }
    result + &uri[end..]
}

/// The URL of an SNS subscription or a delivery stream, masked as that of a bridge is.
pub fn masked_api_url(url: &str) -> String {
    let target = if login(url).1.is_some() { Target::Api } else { Target::Webhook };
    with_passwords(url, target, |_, _| MASK.to_owned())
}

/// Whether `masked` is `url` with [`MASK`] for any of its password, path segments and query values.
pub fn is_masked_form(masked: &str, url: &str) -> bool {
    let places = passwords(masked, Target::Webhook);
    let is_masked =
        |place: &str| places.iter().any(|(it, at)| it == place && &masked[at.clone()] == MASK);
    let replace = |place: &str, text: &str| if is_masked(place) { MASK } else { text }.to_owned();
    with_passwords(url, Target::Webhook, replace) == masked
}

/// A URI without its passwords and its path. A broker's query stays, because it has the TLS options.
fn server_of(uri: &str, target: Target) -> String {
    let uri = with_passwords(uri, target, |_, _| MASK.to_owned());
    let (login, rest) = uri.split_at(login(&uri).0);
    let (address, query) = rest.split_once('?').unwrap_or((rest, ""));
    let query = if target == Target::Broker { query } else { "" };
    format!("{login}{}?{query}", address.split('/').next().unwrap_or_default())
}

/// The ends that use `field`, which is the AWS key `name` for one end or for both.
fn aws_recipients(keys: &Table, field: &str, name: &str) -> Vec<String> {
    let get = |key: &str| keys.get(key).filter(|it| **it != Value::Null && it.as_str() != Some(""));
    let recipient = |end: &str| {
        let own = |key: &str| get(&format!("{end}-{key}"));
        let protocol = own("protocol")?.as_str().filter(|it| !OTHER_PROTOCOLS.contains(it))?;
        let is_used = if field == name { own(name).is_none() } else { field.starts_with(end) };
        let server = match own("uri").and_then(Value::as_str) {
            // Its partition, service and region decide the host.
            Some(arn) if arn.starts_with("arn:") => {
                Vec::from_iter(arn.split(':').take(4)).join(":")
            }
            Some(url) => server_of(url, Target::Broker),
            None => format!("{:?}", own("uri")),
        };
        let address = AWS_ADDRESS.map(|key| own(key).or_else(|| get(key)));
        is_used.then(|| format!("{name} {protocol} {server} {address:?}"))
    };
    let all = Vec::from_iter(["src", "dest"].into_iter().filter_map(recipient));
    if all.is_empty() { vec![field.to_owned()] } else { all }
}

/// Who gets the secret `name` of an HTTP destination. With a client secret, the token endpoint
/// issues tokens that the API gets, so both count.
fn http_recipients(keys: &Table, name: &str) -> Vec<String> {
    let text = |key| keys.get(key).and_then(Value::as_str);
    let servers = API_URIS.map(|key| text(key).map(|url| server_of(url, Target::Api)));
    let others = ["dest-oauth-client-id", "dest-ca-file"].map(text);
    vec![format!("{} {servers:?} {others:?}", name.to_ascii_lowercase())]
}

fn replaced_in(value: &Value, field: &str, keys: &Table, replace: Replace<'_>) -> Value {
    let has_uri = field.ends_with("uri")
        || field.ends_with("endpoint")
        || matches!(field, "from" | "management");
    match value {
        Value::Map(headers) if field == HTTP_HEADERS => {
            let each = |(name, value): &(String, Value)| match value.as_str() {
                Some(text) if is_secret_header(name, text) => {
                    let recipients = http_recipients(keys, &format!("header {name}"));
                    (name.clone(), Value::String(replace(Secret { field, text, recipients })))
                }
                _ => (name.clone(), value.clone()),
            };
            Value::Map(Table(headers.0.iter().map(each).collect()))
        }
        Value::String(text) if matches!(field, CLIENT_SECRET | HTTP_HEADERS) && is_secret(text) => {
            let recipients = http_recipients(keys, field);
            Value::String(replace(Secret { field, text, recipients }))
        }
        Value::Map(table) => {
            let each = |(name, value): &(String, Value)| {
                (name.clone(), replaced_in(value, name, table, replace))
            };
            Value::Map(Table(table.0.iter().map(each).collect()))
        }
        Value::List(items) => {
            Value::List(items.iter().map(|it| replaced_in(it, field, keys, replace)).collect())
        }
        Value::String(uri) if has_uri => {
            let target = Target::of(uri, field, keys);
            Value::String(with_passwords(uri, target, |place, text| {
                // With the target, because adding a login would otherwise reveal a webhook's path.
                let recipients = vec![format!("{target:?} {place} {}", server_of(uri, target))];
                replace(Secret { field, text, recipients })
            }))
        }
        Value::String(text) if is_secret(text) => {
            let Some(name) = AWS_SECRETS.iter().find(|name| field.ends_with(**name)) else {
                return value.clone();
            };
            let recipients = aws_recipients(keys, field, name);
            Value::String(replace(Secret { field, text, recipients }))
        }
        _ => value.clone(),
    }
}

/// The value of `field` with each secret replaced, always in the same order.
pub(super) fn replaced(value: &Value, field: &str, replace: Replace<'_>) -> Value {
    replaced_in(value, field, &Table::default(), replace)
}

/// The field, text and recipients of each secret.
pub(super) fn all(definition: &Value) -> Vec<(String, String, Vec<String>)> {
    let mut all = Vec::new();
    replaced(definition, "", &mut |Secret { field, text, recipients }| {
        all.push((field.to_owned(), text.to_owned(), recipients));
        String::new()
    });
    all
}

/// The secrets that are written in a definition.
pub fn texts(definition: &Value) -> Vec<String> {
    all(definition).into_iter().map(|(_, text, _)| text).collect()
}

/// A definition as it may be shown.
pub fn masked(definition: &Value) -> Value {
    replaced(definition, "", &mut |_| MASK.to_owned())
}

/// The first field of a definition that has [`MASK`] instead of its secret.
pub fn missing(definition: &Value) -> Option<String> {
    all(definition).into_iter().find(|(_, text, _)| text == MASK).map(|(field, ..)| field)
}

/// `new`, with each [`MASK`] replaced by the secret that `old` sends to the same server.
///
/// # Errors
/// If there is none. Otherwise whoever may edit a definition could have its secret sent to them.
pub fn completed(new: &Value, old: Option<&Value>) -> Result<Value, String> {
    let result = match old {
        Some(old) if masked(old) == *new => old.clone(),
        _ => {
            let stored = old.map(all).unwrap_or_default();
            replaced(new, "", &mut |secret| {
                let usable = stored.iter().filter(|(_, _, recipients)| {
                    secret.text == MASK
                        && secret.recipients.iter().all(|it| recipients.contains(it))
                });
                let best = usable.min_by_key(|(field, ..)| field != secret.field);
                best.map_or(secret.text, |(_, text, _)| text.as_str()).to_owned()
            })
        }
    };
    match missing(&result) {
        None => Ok(result),
        Some(field) => Err(format!(
            "'{field}' has {MASK} instead of its password or key, and none is stored for this \
             address and user; replace the asterisks with the secret"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn definition(keys: &[(&str, &str)]) -> Value {
        let entry = |(key, text): &(&str, &str)| (key.to_string(), Value::String(text.to_string()));
        Value::Map(Table(keys.iter().map(entry).collect()))
    }

    #[test]
    fn only_passwords_are_masked() {
        for (uri, expected) in [
            ("amqp://u:p%40w@host:1/v?heartbeat=5", "amqp://u:********@host:1/v?heartbeat=5"),
            ("amqp://u:a:b@c@[::1]", "amqp://u:********@[::1]"),
            ("amqp://u:a/b@host", "amqp://u:********@host"),
            ("amqp://u:a?b@host", "amqp://u:********@host"),
            ("amqp://u:12?b@host", "amqp://u:********@host"),
            ("u:p@host", "u:********@host"),
            ("amqps://host:1?password=a@b&x=y", "amqps://host:1?password=********&x=y"),
            ("amqp://u:${secret.a}@host", "amqp://u:${secret.a}@host"),
            ("amqp://u:@host", "amqp://u:@host"),
            ("amqp://u@host:5672/v", "amqp://u@host:5672/v"),
            ("https://host/123456789012/q?keyfile=k", "https://host/123456789012/q?keyfile=k"),
            ("arn:aws:sns:eu-west-1:1:t", "arn:aws:sns:eu-west-1:1:t"),
        ] {
            let (plain, hidden) = (definition(&[("uri", uri)]), definition(&[("uri", expected)]));
            assert_eq!(masked(&plain), hidden);
            assert_eq!(completed(&hidden, Some(&plain)), Ok(plain));
        }
    }

    fn api_at(url: &str) -> Value {
        let url = format!("https://host{url}");
        definition(&[("dest-protocol", "http"), ("dest-uri", &url), ("dest-cert-file", "a.pem")])
    }

    #[test]
    fn the_path_of_a_webhook_shows_only_variables() {
        let at = |url| definition(&[("dest-protocol", "http"), ("dest-uri", url)]);
        let plain = at("https://host/in/word/${header.a}/");
        let hidden = at("https://host/********/********/${header.a}/");
        assert_eq!(masked(&plain), hidden);
        assert!(completed(&api_at("/********/********/${header.a}/"), Some(&plain)).is_err());
        assert_eq!(completed(&hidden, Some(&plain)), Ok(plain));
    }

    #[test]
    fn a_masked_url_stands_only_for_urls_with_its_other_parts() {
        let url = "https://host/in/word?v=1";
        assert_eq!(masked_api_url(url), "https://host/********/********?v=********");
        assert!(is_masked_form(&masked_api_url(url), url));
        assert!(is_masked_form("https://host/in/********?v=1", url));
        for other in [
            "host/out/********?v=1",
            "host/in/w********?v=1",
            "host/********?v=1",
            "other/in/********?v=1",
        ] {
            assert!(!is_masked_form(&format!("https://{other}"), url), "{other}");
        }
    }

    #[test]
    fn the_url_of_an_api_shows_only_words_and_variables() {
        for (url, expected) in [
            ("/a?appid=k&v=1&k", "/a?appid=********&v=********&********"),
            ("/a?key=${header.a}&b=${secret.b}", ""),
            ("/a?QUJD==&QUJDRA=", "/a?********&********"),
            ("/oauth2/v2.0/sendMessage/purchase-orders/${header.customer_number}.json/", ""),
            ("/services/T0A1B2C3D/kQzPwXrTnBvM", "/services/********/********"),
            ("/bot12345:AbC/send?to=me", "/********/send?to=********"),
            ("/in/0b1e6f0a-55c1-4f0e-9d57-3a4c1d2e9f10", "/in/********"),
            ("/in/abcdefghijklmnopqrstuvwx", "/in/********"),
        ] {
            let plain = api_at(url);
            let hidden = api_at(if expected.is_empty() { url } else { expected });
            assert_eq!(masked(&plain), hidden);
            assert_eq!(texts(&hidden).len(), texts(&plain).len(), "{url}");
            assert_eq!(completed(&hidden, Some(&plain)), Ok(plain));
        }
    }

    #[test]
    fn a_secret_in_the_url_of_an_api_stays_in_its_place() {
        let old = api_at("/in/T0A1B2C3D?key=k");
        let keep = |url| completed(&api_at(url), Some(&old));
        assert_eq!(keep("/orders?key=********&v=2"), Ok(api_at("/orders?key=k&v=2")));
        assert!(keep("/********").is_err());
        assert!(keep("/in?echo=********").is_err());
        assert!(keep(".other/in/********").is_err());
    }

    #[test]
    fn a_password_stays_with_its_server_and_user() {
        let old = definition(&[("src-uri", "amqps://u:pw@host/a")]);
        let keep = |uri| completed(&definition(&[("src-uri", uri)]), Some(&old));
        let kept = definition(&[("src-uri", "amqps://u:pw@host/b")]);
        assert_eq!(keep("amqps://u:********@host/b"), Ok(kept));
        for uri in [
            "amqps://u:********@other/a",
            "amqps://u:********@host:1/a",
            "amqp://u:********@host/a",
            "amqps://v:********@host/a",
            "amqps://u:********@host/a?server_name_indication=other",
        ] {
            assert!(keep(uri).is_err_and(|error| error.contains("'src-uri'")), "{uri}");
        }
    }

    #[test]
    fn the_secrets_of_an_api_stay_with_its_servers() {
        let to_api = |uri: &str, token_uri: &str, secret: &str| {
            let keys =
                [("dest-uri", uri), ("dest-oauth-token-uri", token_uri), (CLIENT_SECRET, secret)];
            let Value::Map(mut keys) = definition(&keys) else { unreachable!("it is a map") };
            let headers = [("X-Key", secret), ("Accept", "a/b"), ("X-Id", "Bearer ${secret.a}")];
            keys.0.push((HTTP_HEADERS.to_owned(), definition(&headers)));
            Value::Map(keys)
        };
        let old = to_api("https://api/a", "https://login", "key");
        assert_eq!(masked(&old), to_api("https://api/a", "https://login", MASK));
        let keep = |uri, token_uri| completed(&to_api(uri, token_uri, MASK), Some(&old));
        let kept = to_api("https://api/b", "https://login", "key");
        assert_eq!(keep("https://api/b", "https://login"), Ok(kept));
        assert!(keep("https://other/a", "https://login").is_err());
        assert!(keep("https://api/a", "https://other").is_err());
    }

    #[test]
    fn an_aws_key_stays_with_its_endpoint() {
        let to_sqs = |more: &[(&str, &str)]| {
            definition(
                &[&[("dest-protocol", "sqs"), ("dest-uri", "https://host/1/q")], more].concat(),
            )
        };
        let old = to_sqs(&[("aws-secret-access-key", "key")]);
        let keep = |more: &[(&str, &str)]| completed(&to_sqs(more), Some(&old));
        let own = "dest-aws-secret-access-key";
        assert_eq!(keep(&[(own, MASK)]), Ok(to_sqs(&[(own, "key")])));
        assert!(keep(&[(own, MASK), ("aws-endpoint", "https://other")]).is_err());
        assert!(keep(&[("aws-session-token", MASK)]).is_err());
        let source = [("src-protocol", "sqs"), ("src-uri", "https://other/1/q")];
        assert!(keep(&[source[0], source[1], ("aws-secret-access-key", MASK)]).is_err());
    }
}
