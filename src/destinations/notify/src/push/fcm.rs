//! Firebase Cloud Messaging, HTTP v1.

use hyper::StatusCode;
use serde_json::{Value, json};

use super::message::{Content, Lifetime, Object, parse_payload, seconds, stringify_data, within};
use crate::Undelivered;
use crate::undelivered::answered;

const DATA_BYTES_MAX: usize = 4_096;

const ANDROID: &str = "android.notification";
const APS: &str = "apns.payload.aps";
const ALERT: &str = "apns.payload.aps.alert";

/// The fields of a legacy `notification`, each with an object and a name that it has in v1.
const NOTIFICATION: [(&str, &str, &str); 21] = [
    ("title", "notification", "title"),
    ("body", "notification", "body"),
    ("image", "notification", "image"),
    ("android_channel_id", ANDROID, "channel_id"),
    ("icon", ANDROID, "icon"),
    ("color", ANDROID, "color"),
    ("tag", ANDROID, "tag"),
    ("sound", ANDROID, "sound"),
    ("click_action", ANDROID, "click_action"),
    ("title_loc_key", ANDROID, "title_loc_key"),
    ("title_loc_args", ANDROID, "title_loc_args"),
    ("body_loc_key", ANDROID, "body_loc_key"),
    ("body_loc_args", ANDROID, "body_loc_args"),
    ("sound", APS, "sound"),
    ("badge", APS, "badge"),
    ("click_action", APS, "category"),
    ("subtitle", ALERT, "subtitle"),
    ("title_loc_key", ALERT, "title-loc-key"),
    ("title_loc_args", ALERT, "title-loc-args"),
    ("body_loc_key", ALERT, "loc-key"),
    ("body_loc_args", ALERT, "loc-args"),
];

/// The request without a token, and the TTL in its payload.
pub(super) fn request(content: Content<'_>) -> Result<(Object, Option<u64>), String> {
    let mut payload = match content {
        Content::Text(text) => Object::from_iter([("data".into(), json!({ "default": text }))]),
        Content::Payload(payload) => parse_payload(payload)?,
    };
    let mut request = match payload.remove("fcmV1Message") {
        Some(Value::Object(request)) if request.get("message").is_some_and(Value::is_object) => {
            request
        }
        Some(_) => return Err("fcmV1Message must have the object message".into()),
        None => from_legacy(payload)?,
    };
    let message = within(&mut request, "message");
    if message.contains_key("topic") || message.contains_key("condition") {
        return Err("the message must not have a topic or a condition".into());
    }
    stringify_data(message, DATA_BYTES_MAX)?;
    let ttl_s = seconds("the TTL", message.get("android").and_then(|android| android.get("ttl")))?;
    Ok((request, ttl_s))
}

fn set(message: &mut Object, path: &str, name: &str, value: impl Into<Value>) {
    path.split('.').fold(message, within).insert(name.to_owned(), value.into());
}

/// Translates a payload of the legacy HTTP API. Like that API, it ignores unknown fields.
fn from_legacy(mut legacy: Object) -> Result<Object, String> {
    legacy.retain(|_, value| !value.is_null());
    if !legacy.contains_key("data") && !legacy.contains_key("notification") {
        return Err("data, notification or fcmV1Message is expected in the JSON message".into());
    }
    let mut message = Object::from_iter(legacy.remove_entry("data"));
    if let Some(notification) = legacy.get("notification") {
        let notification = notification.as_object().ok_or("notification must be a JSON object")?;
        for (field, path, name) in NOTIFICATION {
            let Some(value) = notification.get(field) else { continue };
            // The legacy API had these lists and this number in strings.
            let is_json = field == "badge" || field.ends_with("_args");
            let json = value.as_str().filter(|_| is_json);
            let parsed = json.and_then(|json| serde_json::from_str::<Value>(json).ok());
            set(&mut message, path, name, parsed.unwrap_or_else(|| value.clone()));
        }
    }
    for (field, value) in &legacy {
        let is_true = *value == true || *value == "true" || *value == 1;
        match &**field {
            "collapse_key" | "restricted_package_name" => {
                set(&mut message, "android", field, value.clone());
            }
            "time_to_live" => set(&mut message, "android", "ttl", value.clone()),
            "priority" => {
                let is_high = value.as_str().is_some_and(|text| text.eq_ignore_ascii_case("high"));
                let (android, apns) = if is_high { ("high", "10") } else { ("normal", "5") };
                set(&mut message, "android", "priority", android);
                set(&mut message, "apns.headers", "apns-priority", apns);
            }
            "content_available" if is_true => set(&mut message, APS, "content-available", 1),
            "mutable_content" if is_true => set(&mut message, APS, "mutable-content", 1),
            _ => {}
        }
    }
    let dry_run = legacy.remove("dry_run").map(|flag| ("validate_only".to_owned(), flag));
    Ok([("message".to_owned(), message.into())].into_iter().chain(dry_run).collect())
}

pub(super) fn render(request: &Object, token: &str, lifetime: Lifetime) -> String {
    let mut request = request.clone();
    let message = within(&mut request, "message");
    message.insert("token".to_owned(), token.into());
    if let Some(remaining_s) = lifetime.remaining_s {
        set(message, "android", "ttl", format!("{remaining_s}s"));
        // The token may be that of an Apple device or of a browser.
        for (path, name, seconds) in [
            ("apns.headers", "apns-expiration", lifetime.expires_s),
            ("webpush.headers", "TTL", remaining_s),
        ] {
            let headers = path.split('.').fold(&mut *message, within);
            headers.entry(name).or_insert_with(|| seconds.to_string().into());
        }
    }
    Value::Object(request).to_string()
}

pub(super) fn failure(status: StatusCode, body: &Value) -> Undelivered {
    let details = || body["error"]["details"].as_array().into_iter().flatten();
    let code = details().find_map(|detail| detail["errorCode"].as_str());
    let mut violations = details().filter_map(|one| one["fieldViolations"].as_array()).flatten();
    let is_about_token = violations.any(|violation| violation["field"] == "message.token")
        || body["error"]["message"]
            .as_str()
            .is_some_and(|text| text.contains("registration token"));
    let why = answered("FCM", status, code.or(body["error"]["status"].as_str()));
    // The status alone does not tell: a wrong project has 403 or 404, too.
    match code {
        Some("UNREGISTERED" | "SENDER_ID_MISMATCH") => Undelivered::Gone(why),
        _ if status == StatusCode::BAD_REQUEST && is_about_token => Undelivered::Gone(why),
        _ => Undelivered::of_status(status, why),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_legacy_payload_becomes_a_v1_message() {
        let legacy = json!({
            "notification": { "title": "t", "badge": "2", "android_channel_id": "c" },
            "data": { "n": 1, "o": { "a": true } },
            "priority": "high",
            "time_to_live": 60,
            "to": "another device",
        });
        let (request, ttl_s) = request(Content::Payload(&legacy.to_string())).expect("valid");
        let expected = json!({ "message": {
            "notification": { "title": "t" },
            "data": { "n": "1", "o": r#"{"a":true}"# },
            "android": { "notification": { "channel_id": "c" }, "priority": "high", "ttl": 60 },
            "apns": { "headers": { "apns-priority": "10" }, "payload": { "aps": { "badge": 2 } } },
        }});
        assert_eq!((Value::Object(request), ttl_s), (expected, Some(60)));
    }
}
