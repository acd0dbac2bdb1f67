//! `[aws.sns]`

use std::path::PathBuf;

use isthmus_aws::notify::parse_network;
use isthmus_ldap::Secret;

use super::Url;
use crate::config::backends::Password;
use crate::config::value::{Setting, Value};

/// `[aws.sns]`, with `[aws.sns.mail]` and `[aws.sns.lambda]`
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Sns {
    /// Networks in which web hooks are allowed, on any port.
    pub(crate) targets: Vec<String>,
    /// The ports of web hooks at public addresses.
    pub(crate) ports: Ports,
    /// The authorities of the servers that SNS connects to.
    pub(crate) ca_file: PathBuf,
    pub(crate) sign_for_queues: SignForQueues,
    /// What `SigningCertURL` begins with; empty for the broker's own URL.
    pub(crate) certificate_url: Url,
    pub(crate) topics_max: u32,
    pub(crate) subscriptions_max: u32,
    /// Whether a queue without a policy refuses notifications.
    pub(crate) require_queue_policy: bool,
    pub(crate) mobile: super::mobile::Mobile,
    pub(crate) mail_relay: String,
    pub(crate) mail_from: String,
    pub(crate) mail_hello_name: String,
    pub(crate) mail_user: String,
    pub(crate) mail_password: Password,
    pub(crate) lambda_endpoint: Url,
    pub(crate) lambda_region: String,
    /// Where the credentials for it come from; empty for unsigned requests.
    pub(crate) lambda_credentials: String,
}

impl Default for Sns {
    fn default() -> Self {
        Self {
            targets: Vec::new(),
            ports: Ports(vec![80, 443]),
            ca_file: PathBuf::new(),
            sign_for_queues: SignForQueues(None),
            certificate_url: Url::default(),
            topics_max: 100_000,
            subscriptions_max: 100_000,
            require_queue_policy: false,
            mobile: super::mobile::Mobile::default(),
            mail_relay: String::new(),
            mail_from: String::new(),
            mail_hello_name: String::new(),
            mail_user: String::new(),
            mail_password: Password(Secret::new("")),
            lambda_endpoint: Url::default(),
            lambda_region: "us-east-1".to_owned(),
            lambda_credentials: String::new(),
        }
    }
}

/// Whether envelopes in queues are signed. `None` ("auto") leaves it to the behaviour flag.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct SignForQueues(pub(crate) Option<bool>);

impl Setting for SignForQueues {
    fn read(value: &Value) -> Result<Self, String> {
        if String::read(value).is_ok_and(|text| text == "auto") {
            return Ok(Self(None));
        }
        let signs = bool::read(value).map_err(|_| "must be true, false or \"auto\"")?;
        Ok(Self(Some(signs)))
    }
}

/// TCP ports.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Ports(pub(crate) Vec<u16>);

impl Setting for Ports {
    fn read(value: &Value) -> Result<Self, String> {
        let port = |text: &String| text.parse().map_err(|_| format!("`{text}` is not a port"));
        Vec::<String>::read(value)?.iter().map(port).collect::<Result<_, _>>().map(Self)
    }
}

pub(crate) fn networks(all: &[String]) -> Result<(), String> {
    all.iter().try_for_each(|text| parse_network(text).map(drop))
}
