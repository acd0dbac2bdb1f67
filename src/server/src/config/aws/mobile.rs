//! `aws.sns.capture` and `aws.sns.grants`, `[aws.sns.sms]` and `[aws.sns.push]`

use std::collections::BTreeMap;

use isthmus_aws::Grant;
use isthmus_aws::notify::push::{Provider, PushUrls};
use isthmus_aws::notify::sms::gateway_url;
use isthmus_ldap::Secret;
use serde_json::{Map, Value};

use super::Url;
use crate::config::backends::Password;
use crate::config::structured::Structured;
use crate::config::value::{self, Setting};

/// The settings of SMS and mobile push.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Mobile {
    pub(crate) capture: bool,
    pub(crate) grants: Structured<Vec<Grant>>,
    pub(crate) sms_per_minute: u32,
    /// A URL, which may have a password.
    pub(crate) sms_gateway: Password,
    pub(crate) sms_format: BodyFormat,
    pub(crate) sms_body: Structured<Map<String, Value>>,
    pub(crate) sms_headers: Structured<BTreeMap<String, String>>,
    /// The region of Amazon SNS; empty if SMS do not go there.
    pub(crate) sms_region: String,
    pub(crate) sms_endpoint: Url,
    pub(crate) sms_credentials: String,
    pub(crate) push_providers: Providers,
    pub(crate) push_urls: PushUrls,
}

impl Default for Mobile {
    fn default() -> Self {
        Self {
            capture: false,
            grants: Structured::default(),
            sms_per_minute: 1_200,
            sms_gateway: Password(Secret::new("")),
            sms_format: BodyFormat::Json,
            sms_body: Structured::default(),
            sms_headers: Structured::default(),
            sms_region: String::new(),
            sms_endpoint: Url::default(),
            sms_credentials: "default".to_owned(),
            push_providers: Providers(Vec::new()),
            push_urls: PushUrls::default(),
        }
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

pub(crate) fn grants(all: &Structured<Vec<Grant>>) -> Result<(), String> {
    all.0.iter().try_for_each(Grant::check)
}

pub(crate) fn gateway(url: &Password) -> Result<(), String> {
    match url.0.reveal() {
        "" => Ok(()),
        url => gateway_url(url).map(drop).map_err(str::to_owned),
    }
}

pub(crate) fn provider_url(url: &str) -> Result<(), String> {
    let uri = url.parse::<hyper::http::Uri>().ok();
    match uri.as_ref().and_then(|uri| uri.scheme_str()) {
        Some("http" | "https") if !url.contains(['@', '?']) => Ok(()),
        _ => Err("write a URL like \"https://push.example\"".to_owned()),
    }
}
