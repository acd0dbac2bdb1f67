//! The request for a message. No value from a message can change the structure of its URL or headers.

use std::collections::HashMap;

use bytes::Bytes;
use hyper::Request;
use hyper::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, HeaderValue};
use isthmus_broker::secrets::MASK;
use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::IgnoredAny;
use serde_json::{Map, Value as Json, json};

use crate::definition::http::{Api, Part, Url, has_dot_segment};
use crate::message::{Message, hash};

/// All but the unreserved characters of RFC 3986.
const IN_URL: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

const IN_HEADER: &AsciiSet = &CONTROLS.add(b'%');
const IN_PADDED_HEADER: &AsciiSet = &IN_HEADER.add(b' ');

/// Many clients put a character set into the property `content_encoding`, which HTTP would refuse.
const CONTENT_CODINGS: [&str; 5] = ["br", "compress", "deflate", "gzip", "zstd"];

/// The secrets of the configuration, by name. One that is missing is masked.
pub(crate) type Secrets = HashMap<String, String>;

/// `text` as a part of a URL or a form.
pub(super) fn escaped(text: &str) -> String {
    utf8_percent_encode(text, IN_URL).to_string()
}

fn escaped_in_header(text: &str) -> String {
    // A server trims the spaces around a value.
    let is_padded = text.starts_with(' ') || text.ends_with(' ');
    utf8_percent_encode(text, if is_padded { IN_PADDED_HEADER } else { IN_HEADER }).to_string()
}

/// `parts` as a text. The functions escape a secret and a value of `message`.
fn render(
    parts: &[Part],
    secrets: &Secrets,
    message: &Message,
    [escape_secret, escape_value]: [fn(&str) -> String; 2],
) -> Result<String, String> {
    let text = |part: &Part| match part {
        Part::Text(text) => Ok(text.clone()),
        Part::Secret(name) => Ok(secrets.get(name).map_or(MASK.to_owned(), |it| escape_secret(it))),
        Part::Variable(name, template) => match template.render(message) {
            // The request would be about another resource, such as a whole collection.
            value if value.is_empty() => Err(format!("it has no value for ${{{name}}}")),
            value => Ok(escape_value(&value)),
        },
    };
    parts.iter().map(text).collect()
}

pub(super) fn uri(url: &Url, secrets: &Secrets, message: &Message) -> Result<hyper::Uri, String> {
    let target = render(&url.target, secrets, message, [escaped; 2])?;
    // Escaping does not help: servers resolve `%2E%2E` too.
    if has_dot_segment(target.split('?').next().unwrap_or_default()) {
        return Err("a value would put the segment '.' or '..' into the URL's path".to_owned());
    }
    (url.server.origin() + &target).parse().map_err(|_| "its URL is too long".to_owned())
}

/// The same for each attempt, and different for each bridge. Many APIs expect a version 4 UUID.
fn idempotency_key(mark: &str, message: &Message) -> String {
    let hex = format!("{:032x}", hash(&[mark.as_bytes(), &message.retry_id.to_be_bytes()]));
    format!("{}-{}-4{}-8{}-{}", &hex[..8], &hex[8..12], &hex[13..16], &hex[17..20], &hex[20..])
}

fn content_type(message: &Message) -> &str {
    let is_json = || {
        matches!(message.body.trim_ascii_start().first(), Some(b'{' | b'['))
            && serde_json::from_slice::<IgnoredAny>(&message.body).is_ok()
    };
    match message.properties.content_type.as_deref() {
        Some(given) if !given.is_empty() => given,
        _ if is_json() => "application/json",
        _ => "application/octet-stream",
    }
}

/// The request without its login, or why the message can have none. `mark` names the bridge.
pub(crate) fn build(
    api: &Api,
    secrets: &Secrets,
    mark: &str,
    message: &Message,
) -> Result<Request<Bytes>, String> {
    let mut request = Request::new(message.body.clone());
    *request.method_mut() = api.method.clone();
    *request.uri_mut() = uri(&api.url, secrets, message)?;
    let mut texts = Vec::new();
    for header in &api.headers {
        let text = render(&header.value, secrets, message, [str::to_owned, escaped_in_header])?;
        texts.push((header.name.clone(), text));
    }
    let coding = message.properties.content_encoding.as_deref().map(str::to_ascii_lowercase);
    let coding = coding.filter(|coding| CONTENT_CODINGS.contains(&coding.as_str()));
    texts.push((CONTENT_TYPE, content_type(message).to_owned()));
    texts.push((CONTENT_LENGTH, message.body.len().to_string()));
    texts.extend(coding.map(|coding| (CONTENT_ENCODING, coding)));
    texts.extend(api.idempotency_header.clone().map(|name| (name, idempotency_key(mark, message))));
    for (name, text) in texts {
        // The definition's headers come first, and replace the usual ones.
        if !request.headers().contains_key(&name) {
            let value = HeaderValue::try_from(text);
            let value = value.map_err(|_| format!("its {name} has a control character"))?;
            request.headers_mut().insert(name, value);
        }
    }
    Ok(request)
}

/// The request as a test shows it, without secrets, or why the message can have none.
pub(crate) fn show(api: &Api, mark: &str, message: &Message) -> Result<Json, String> {
    let no_secrets = Secrets::new();
    let request = build(api, &no_secrets, mark, message)?;
    let target = render(&api.url.masked_target, &no_secrets, message, [escaped; 2])?;
    let is_secret = |name| api.headers.iter().any(|it| it.is_secret && it.name == name);
    // The body of a sample is shortened.
    let headers = request.headers().iter().filter(|(name, _)| *name != CONTENT_LENGTH);
    let headers = headers.map(|(name, value)| {
        let text = if is_secret(name) { MASK } else { value.to_str().unwrap_or_default() };
        (name.to_string(), Json::from(text))
    });
    Ok(json!({
        "method": api.method.as_str(),
        "url": api.url.server.origin() + &target,
        "headers": headers.collect::<Map<_, _>>(),
        "body": String::from_utf8_lossy(&message.body),
    }))
}
