//! The Apple Push Notification service.

use hyper::StatusCode;
use serde_json::{Value, json};

use super::Platform;
use super::message::{Content, Lifetime, check_size, parse_payload};
use crate::Undelivered;
use crate::undelivered::answered;

pub(super) const TOPIC: &str = "apns-topic";
const PRIORITY: &str = "apns-priority";
const PUSH_TYPE: &str = "apns-push-type";

pub(super) struct Notification {
    /// As it was published.
    pub(super) payload: String,
    headers: Vec<(&'static str, String)>,
}

impl Notification {
    /// `options` are the attributes `AWS.SNS.MOBILE.APNS.*` without that prefix.
    pub(super) fn new(
        platform: Platform,
        content: Content<'_>,
        options: &[(&str, &str)],
    ) -> Result<Notification, String> {
        let payload = match content {
            Content::Text(text) => json!({ "aps": { "alert": text } }).to_string(),
            Content::Payload(payload) => payload.to_owned(),
        };
        check_size(payload.len(), if platform.is_voip() { 5_120 } else { 4_096 })?;
        let aps = parse_payload(&payload)?.remove("aps").unwrap_or_default();
        let headers = options.iter().map(|(name, value)| header(name, value));
        let mut notification =
            Notification { payload, headers: headers.collect::<Result<_, _>>()? };
        if notification.get(PUSH_TYPE).is_none() {
            let is_silent = ["alert", "badge", "sound"].iter().all(|key| aps.get(key).is_none());
            let wakes = aps["content-available"] == 1 || aps["content-available"] == true;
            let kind = if is_silent && wakes { "background" } else { "alert" };
            let kind = if platform.is_voip() { "voip" } else { kind };
            notification.headers.push((PUSH_TYPE, kind.to_owned()));
        }
        if notification.get(PRIORITY).is_none() {
            // APNs refuses background notifications with priority 10.
            let priority = if notification.get(PUSH_TYPE) == Some("background") { 5 } else { 10 };
            notification.headers.push((PRIORITY, priority.to_string()));
        }
        Ok(notification)
    }

    pub(super) fn get(&self, header: &str) -> Option<&str> {
        self.headers.iter().find(|(name, _)| *name == header).map(|(_, value)| &**value)
    }

    pub(super) fn headers(
        &self,
        lifetime: Lifetime,
    ) -> impl Iterator<Item = (&'static str, String)> {
        self.headers.iter().cloned().chain([("apns-expiration", lifetime.expires_s.to_string())])
    }
}

fn header(option: &str, value: &str) -> Result<(&'static str, String), String> {
    let is_line = |bytes_max| value.len() <= bytes_max && !value.contains(char::is_control);
    let (header, is_valid) = match option {
        "COLLAPSE_ID" => ("apns-collapse-id", is_line(64)),
        "PRIORITY" => (PRIORITY, value.parse().is_ok_and(|n: u8| (1..=10).contains(&n))),
        "PUSH_TYPE" => (PUSH_TYPE, is_line(32) && value.chars().all(|c| c.is_ascii_lowercase())),
        "TOPIC" => (TOPIC, is_line(255)),
        _ => return Err(format!("the attribute AWS.SNS.MOBILE.APNS.{option} is not supported")),
    };
    if !is_valid {
        return Err(format!("the attribute AWS.SNS.MOBILE.APNS.{option} has an invalid value"));
    }
    Ok((header, value.to_owned()))
}

pub(super) fn failure(status: StatusCode, body: &Value) -> Undelivered {
    let reason = body["reason"].as_str();
    let why = answered("APNs", status, reason);
    match reason {
        Some("BadDeviceToken" | "Unregistered" | "ExpiredToken") => Undelivered::Gone(why),
        Some("IdleTimeout") => Undelivered::Temporary(why),
        _ => Undelivered::of_status(status, why),
    }
}
