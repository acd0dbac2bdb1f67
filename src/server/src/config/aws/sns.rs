//! `[aws.sns]`

use std::collections::BTreeMap;
use std::path::PathBuf;

use isthmus_aws::notify::parse_network;

use super::Url;
use crate::config::backends::Password;
use crate::config::declare::settings;
use crate::config::structured::Structured;
use crate::config::value::{Setting, Value};

settings! {
    /// Amazon SNS: see docs/reference/sns.md.
    struct Sns in "aws.sns" {
        /// Networks in which webhooks are allowed on any port, like ["10.2.0.0/16", "127.0.0.1"].
        /// Other loopback, link-local and private addresses are rejected, and the broker's own
        /// always are.
        targets: Vec<String> = [], check(|all| networks(all));
        /// The allowed ports of webhooks at public addresses.
        ports: Ports = ["80", "443"];
        /// Whether a queue gets notifications only if its policy allows SNS to send, as at AWS.
        /// Otherwise a queue without a policy gets those of its own account if the subscriber may
        /// write to it.
        require_queue_policy: bool = false;
        /// The CAs of webhooks, the mail relay, Lambda, the SMS gateway and the push providers, in
        /// PEM. Empty for the system's and outgoing.ca_file.
        ca_file: PathBuf = "";
        /// Whether the envelopes that queues get are signed. A signature costs about 1 ms of CPU
        /// per publish. "auto" selects the default.
        sign_for_queues: SignForQueues = true;
        /// The prefix of SigningCertURL, like "https://sns.eu-west-1.amazonaws.com" for the .NET
        /// SDK, which rejects envelopes that name another host. Empty for aws.url.
        certificate_url: Url = "";
        /// The maximum number of topics, across all virtual hosts. They are kept in memory on every
        /// node. Lowering the limit deletes nothing.
        topics_max: u32 = 100000, range(1..=1_000_000);
        /// The same for subscriptions.
        subscriptions_max: u32 = 100000, range(1..=12_500_000);
        mobile: super::mobile::Mobile = section;
        /// "smtps://HOST", "smtp+starttls://HOST" or, without TLS, "smtp://HOST"; a port may
        /// follow. Empty turns email off.
        mail_relay as "mail.relay": String = "";
        /// The sender's address.
        mail_from as "mail.from": String = "";
        /// The name in EHLO. Empty for this machine's name if it is fully qualified, or else the
        /// sender's domain.
        mail_hello_name as "mail.hello_name": String = "";
        /// The user name for the relay, if it requires a login.
        mail_user as "mail.user": String = "";
        /// That user's password.
        mail_password as "mail.password": Password = "";
        /// Where functions are invoked, like "https://lambda.eu-west-1.amazonaws.com". If empty,
        /// only the functions in `emulators` can be used.
        lambda_endpoint as "lambda.endpoint": Url = "";
        /// Functions that run behind AWS's Runtime Interface Emulator, by name, like
        /// { resize = "http://resize:8080" }. See docs/guides/local-functions.md.
        lambda_emulators as "lambda.emulators": Emulators = {};
        /// The region of `endpoint`. A function's ARN may name another.
        lambda_region as "lambda.region": String = "us-east-1";
        /// The credential source: "default", "environment", "profile:NAME", "web-identity",
        /// "container" or "instance". Empty sends unsigned requests.
        lambda_credentials as "lambda.credentials": String = "";
    }
}

/// Whether envelopes in queues are signed.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct SignForQueues(pub(crate) bool);

impl Setting for SignForQueues {
    fn read(value: &Value) -> Result<Self, String> {
        if String::read(value).is_ok_and(|text| text == "auto") {
            return Ok(Self(true));
        }
        Ok(Self(bool::read(value).map_err(|_| "must be true or false")?))
    }
}

/// The URLs of emulators, by the name of their function.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Emulators(pub(crate) BTreeMap<String, String>);

impl Setting for Emulators {
    fn read(value: &Value) -> Result<Self, String> {
        let Structured::<BTreeMap<String, String>>(all) = Structured::read(value)?;
        for (name, url) in &all {
            let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
            if name.is_empty() || !name.chars().all(is_plain) {
                return Err(format!("`{name}` is not the name of a function, like \"resize\""));
            }
            if Url::read(&Value::Given(url.clone()))?.0.is_empty() {
                return Err(format!("`{name}` needs a URL, like \"http://{name}:8080\""));
            }
        }
        Ok(Self(all))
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
