//! A push notification in its provider's form.

use serde_json::{Map, Value, json};

use super::{Platform, Provider, adm, apns, fcm};
use crate::Undelivered;

/// The default time to live, which is also the longest that FCM accepts: four weeks.
pub(super) const TTL_S_MAX: u64 = 28 * 86_400;

/// The prefix of the message attributes of mobile push.
const PREFIX: &str = "AWS.SNS.MOBILE.";

pub(super) type Object = Map<String, Value>;

/// What was published for a platform.
#[derive(Clone, Copy, Debug)]
pub enum Content<'c> {
    /// The message, or the `default` of a structure.
    Text(&'c str),
    /// The platform's own entry in a structure.
    Payload(&'c str),
}

pub(super) enum Body {
    Fcm(Object),
    Apns(apns::Notification),
    Adm(Object),
}

/// A push notification.
pub struct Push {
    pub(super) body: Body,
    ttl_s: Option<u64>,
}

/// What is left of a notification's time to live.
#[derive(Clone, Copy, Debug)]
pub struct Lifetime {
    /// `None` if the publisher has set no TTL.
    pub(super) remaining_s: Option<u64>,
    /// In seconds since 1970; 0 for "now or never".
    pub(super) expires_s: u64,
}

impl Push {
    /// Of `attributes` it reads those of its platform.
    ///
    /// # Errors
    /// What is wrong with the payload or an attribute.
    pub fn new<'a>(
        platform: Platform,
        content: Content<'_>,
        attributes: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Push, String> {
        let (mut ttl_s, mut options) = (None, Vec::new());
        let is_apple = platform.provider() == Provider::Apns;
        for (name, value) in attributes {
            let own = name.strip_prefix(PREFIX).and_then(|rest| rest.split_once('.'));
            let Some((key, option)) = own else { continue };
            let is_own = platform.keys().any(|known| known == key);
            match option {
                "TTL" if is_own => {
                    let seconds = value.trim().parse::<u64>();
                    ttl_s =
                        Some(seconds.map_err(|_| format!("{name} must be a number of seconds"))?);
                }
                "TTL" => {}
                _ if is_apple && key == "APNS" => options.push((option, value)),
                _ if is_own => return Err(format!("the attribute {name} is not supported")),
                _ => {}
            }
        }
        let (body, body_ttl_s) = match platform.provider() {
            Provider::Fcm => fcm::request(content).map(|(body, ttl_s)| (Body::Fcm(body), ttl_s))?,
            Provider::Adm => adm::request(content).map(|(body, ttl_s)| (Body::Adm(body), ttl_s))?,
            Provider::Apns => {
                (Body::Apns(apns::Notification::new(platform, content, &options)?), None)
            }
        };
        Ok(Push { body, ttl_s: ttl_s.or(body_ttl_s).map(|ttl_s| ttl_s.min(TTL_S_MAX)) })
    }

    /// The TTL counts from the publish. With a TTL of 0, FCM and APNs get one attempt.
    ///
    /// # Errors
    /// [`Undelivered::Expired`]
    pub fn lifetime(
        &self,
        sent_ms: u64,
        now_ms: u64,
        is_retry: bool,
    ) -> Result<Lifetime, Undelivered> {
        if self.ttl_s == Some(0) && !is_retry && !matches!(self.body, Body::Adm(_)) {
            return Ok(Lifetime { remaining_s: Some(0), expires_s: 0 });
        }
        let expires_ms = sent_ms.saturating_add(self.ttl_s.unwrap_or(TTL_S_MAX) * 1_000);
        match expires_ms.saturating_sub(now_ms.max(sent_ms)).div_ceil(1_000) {
            0 => Err(Undelivered::Expired),
            left_s => Ok(Lifetime {
                remaining_s: self.ttl_s.map(|_| left_s),
                expires_s: expires_ms.div_ceil(1_000),
            }),
        }
    }

    /// The body of the request to the provider.
    pub(super) fn render(&self, token: &str, lifetime: Lifetime) -> String {
        match &self.body {
            Body::Fcm(request) => fcm::render(request, token, lifetime),
            Body::Adm(request) => adm::render(request, lifetime),
            Body::Apns(notification) => notification.payload.clone(),
        }
    }

    /// What is shown of it when it is captured.
    pub fn to_json(&self, token: &str, lifetime: Lifetime) -> Value {
        let headers: Object = match &self.body {
            Body::Apns(notification) => {
                let headers = notification.headers(lifetime);
                headers.map(|(name, value)| (name.to_owned(), value.into())).collect()
            }
            Body::Fcm(_) | Body::Adm(_) => Object::new(),
        };
        json!({ "token": token, "text": self.render(token, lifetime), "attributes": headers })
    }
}

pub(super) fn parse_payload(payload: &str) -> Result<Object, String> {
    serde_json::from_str(payload).map_err(|_| "the payload must be a JSON object".to_owned())
}

/// The object `name` within `parent`. It is created if it is missing, or if it is something else.
pub(super) fn within<'o>(parent: &'o mut Object, name: &str) -> &'o mut Object {
    let child = parent.entry(name).or_insert(Value::Null);
    if !child.is_object() {
        *child = Value::Object(Object::new());
    }
    child.as_object_mut().expect("it was just made an object")
}

/// Turns the values of `data` into strings, which FCM and ADM require.
pub(super) fn stringify_data(message: &mut Object, bytes_max: usize) -> Result<(), String> {
    let Some(data) = message.get_mut("data") else { return Ok(()) };
    let mut bytes = 0;
    for (name, value) in data.as_object_mut().ok_or("data must be a JSON object")? {
        if !value.is_string() {
            *value = value.to_string().into();
        }
        bytes += name.len() + value.as_str().map_or(0, str::len);
    }
    check_size(bytes, bytes_max)
}

pub(super) fn check_size(bytes: usize, bytes_max: usize) -> Result<(), String> {
    if bytes > bytes_max {
        return Err(format!("Notification is too long; the limit is {bytes_max} bytes"));
    }
    Ok(())
}

/// The TTL in a payload: a number, or a string like `3600` or `3.5s`.
pub(super) fn seconds(name: &str, value: Option<&Value>) -> Result<Option<u64>, String> {
    let Some(value) = value else { return Ok(None) };
    let number = value.as_f64().or_else(|| value.as_str()?.trim_end_matches('s').parse().ok());
    let number = number.filter(|number| *number >= 0.0);
    Ok(Some(number.ok_or_else(|| format!("{name} must be a number of seconds"))?.ceil() as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(platform: &'static str, payload: &str, ttl: Option<&str>) -> Push {
        let name = format!("{PREFIX}{platform}.TTL");
        let attributes = ttl.map(|ttl| (&*name, ttl));
        Push::new(Platform(platform), Content::Payload(payload), attributes).expect("valid")
    }

    #[test]
    fn the_ttl_counts_from_the_publish() {
        let payload = r#"{"data": {}, "time_to_live": 100}"#;
        let left = |ttl, waited_ms: u64, is_retry| {
            let lifetime = push("GCM", payload, ttl).lifetime(5_000, 5_000 + waited_ms, is_retry);
            lifetime.ok().and_then(|lifetime| lifetime.remaining_s)
        };
        assert_eq!(left(None, 30_000, true), Some(70));
        assert_eq!(left(Some("40"), 30_000, true), Some(10));
        assert_eq!(left(Some("30"), 30_000, false), None);
        assert_eq!((left(Some("0"), 9, false), left(Some("0"), 9, true)), (Some(0), None));
        assert!(push("ADM", r#"{"data": {}}"#, Some("0")).lifetime(0, 0, false).is_err());
    }
}
