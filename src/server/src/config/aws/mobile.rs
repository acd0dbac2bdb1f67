//! `aws.sns.capture` and `aws.sns.grants`, `[aws.sns.sms]` and `[aws.sns.push]`

use std::collections::BTreeMap;

use isthmus_aws::Grant;
use isthmus_aws::notify::push::{Provider, PushUrls};
use isthmus_aws::notify::sms::gateway_url;
use serde_json::{Map, Value};

use super::Url;
use crate::config::backends::Password;
use crate::config::declare::settings;
use crate::config::structured::Structured;
use crate::config::value::{self, Setting};

settings! {
    struct Mobile in "aws.sns" {
        /// For development: SMS, push notifications and email go to queues that the console shows,
        /// and are not sent (docs/reference/sns-mobile.md).
        capture: bool = false;
        /// Who may send SMS and push notifications. Names may end in "*". For example:
        ///   { users = ["shop"], vhosts = ["/"], sms = ["+49*"], push = ["GCM/shop", "APNS/shop"] }
        grants: Structured<Vec<Grant>> = [], check(grants);
        /// The maximum number of SMS messages in any minute, across all users and subscriptions.
        sms_per_minute as "sms.messages_per_minute": u32 = 1200, range(1..=1_000_000);
        /// The URL that SMS are posted to. A user and a password in it become Basic authentication.
        sms_gateway as "sms.gateway": Password = "", check(gateway);
        /// How the body is encoded: "json" or "form".
        sms_format as "sms.format": BodyFormat = "json";
        /// Its fields, like { To = "$to", Body = "$text", From = "+15555550100" }. Empty sends id,
        /// to, from, text, type, entity_id and template_id, where they have a value.
        sms_body as "sms.body": Structured<Map<String, Value>> = {};
        /// Further headers, like { Authorization = "Bearer TOKEN" }.
        sms_headers as "sms.headers": Structured<BTreeMap<String, String>> = {};
        /// Instead of a gateway: the region in which Amazon SNS sends them, like "eu-west-1".
        sms_region as "sms.region": String = "";
        /// Replaces the endpoint of that region.
        sms_endpoint as "sms.endpoint": Url = "";
        /// The source of AWS credentials; see aws.sns.lambda.credentials.
        sms_credentials as "sms.credentials": String = "default";
        /// The providers that the broker connects to: any of "fcm", "apns" and "adm". Their
        /// addresses are never taken from an application's credentials.
        push_providers as "push.providers": Providers = [];
        push_urls: PushUrls = section;
    }
}

settings! {
    impl PushUrls in "aws.sns.push" {
        /// FCM's API.
        fcm as "fcm_url": String = "https://fcm.googleapis.com", check(|url| provider_url(url));
        /// Google's token endpoint.
        fcm_token as "fcm_token_url": String = "https://oauth2.googleapis.com/token",
            check(|url| provider_url(url));
        /// APNs in production.
        apns as "apns_url": String = "https://api.push.apple.com", check(|url| provider_url(url));
        /// APNs for the sandbox platforms.
        apns_sandbox as "apns_sandbox_url": String = "https://api.sandbox.push.apple.com",
            check(|url| provider_url(url));
        /// ADM's API.
        adm as "adm_url": String = "https://api.amazon.com", check(|url| provider_url(url));
        /// Amazon's token endpoint.
        adm_token as "adm_token_url": String = "https://api.amazon.com/auth/O2/token",
            check(|url| provider_url(url));
    }
}

/// How a request to the SMS gateway is encoded.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum BodyFormat {
    Json,
    Form,
}

impl Setting for BodyFormat {
    fn read(value: &value::Value) -> Result<Self, String> {
        match &*String::read(value)? {
            "json" => Ok(Self::Json),
            "form" => Ok(Self::Form),
            other => Err(format!("must be \"json\" or \"form\", not `{other}`")),
        }
    }
}

/// The push providers that are enabled.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Providers(pub(crate) Vec<Provider>);

impl Setting for Providers {
    fn read(value: &value::Value) -> Result<Self, String> {
        let provider = |name: &String| {
            Provider::from_name(name).ok_or_else(|| format!("`{name}` is not fcm, apns or adm"))
        };
        Vec::<String>::read(value)?.iter().map(provider).collect::<Result<_, _>>().map(Self)
    }
}

fn grants(all: &Structured<Vec<Grant>>) -> Result<(), String> {
    all.0.iter().try_for_each(Grant::check)
}

fn gateway(url: &Password) -> Result<(), String> {
    match url.0.reveal() {
        "" => Ok(()),
        url => gateway_url(url).map(drop).map_err(str::to_owned),
    }
}

fn provider_url(url: &str) -> Result<(), String> {
    let uri = url.parse::<hyper::http::Uri>().ok();
    match uri.as_ref().and_then(|uri| uri.scheme_str()) {
        Some("http" | "https") if !url.contains(['@', '?']) => Ok(()),
        _ => Err("write a URL like \"https://push.example\"".to_owned()),
    }
}
