//! A topic, its ARN and its attributes.

use std::sync::Arc;

use isthmus_broker::Environment;
use isthmus_iam::{Kind, Policy};
use isthmus_model::{Creator, SettingKey, SettingKind, Table};
use isthmus_notify::{DeliveryPolicy, SignatureVersion};
use serde_json::{Value, json};

use super::attributes::{self, Attributes, flag};
use super::fifo::Intake;
use super::metrics::TopicCounts;
use super::{archive, invalid, new_id};
use crate::common::address::is_account;
use crate::common::creator;
use crate::common::error::{Code, Error};
use crate::common::head::parse_uuid;
use crate::common::queue::settings::{FIFO, KMS_KEY, POLICY, is_fifo};

/// One more than AMQP 0-9-1 can carry in a routing key; its consumers get such a key truncated.
const NAME_BYTES_MAX: usize = 256;

/// The region of topics that are not created through SNS.
pub(super) const DEFAULT_REGION: &str = "us-east-1";

pub(super) const MESSAGE_BYTES: usize = 256 * 1024;

/// What a topic's default policy allows its own account, and what AddPermission may grant.
pub(super) const ACTIONS: [&str; 8] = [
    "GetTopicAttributes",
    "SetTopicAttributes",
    "AddPermission",
    "RemovePermission",
    "DeleteTopic",
    "Subscribe",
    "ListSubscriptionsByTopic",
    "Publish",
];

/// `arn:aws:sns:REGION:ACCOUNT:TOPIC`, and `:ID` behind it for a subscription.
#[derive(Clone, Copy, Debug)]
pub(super) struct Arn<'a> {
    pub(super) account: &'a str,
    pub(super) topic: &'a str,
    pub(super) subscription: Option<&'a str>,
}

impl<'a> Arn<'a> {
    /// Reads the value of `parameter`, which says whether it must name a subscription.
    pub(super) fn parse(text: &'a str, parameter: &str) -> Result<Arn<'a>, Error> {
        let parts: Vec<&str> = text.splitn(7, ':').collect();
        let expected = if parameter == "SubscriptionArn" { 7 } else { 6 };
        match parts[..] {
            ["arn", _, "sns", _, _, _, ..]
                if expected == 7 && parts.get(6).and_then(|id| parse_uuid(id)).is_none() =>
            {
                Err(invalid("SubscriptionId"))
            }
            ["arn", _, "sns", _, account, topic, ..]
                if parts.len() == expected && is_account(account) && text.len() <= 512 =>
            {
                Ok(Arn { account, topic, subscription: parts.get(6).copied() })
            }
            _ if parts.len() < 6 => Err(invalid(format!(
                "{parameter} Reason: An ARN must have at least 6 elements, not {}",
                parts.len()
            ))),
            _ => Err(invalid(parameter)),
        }
    }
}

pub(super) fn no_topic() -> Error {
    Error::new(Code::NOT_FOUND, "Topic does not exist")
}

#[derive(Clone)]
pub(super) struct Topic {
    pub(super) key: SettingKey,
    /// Tells it from an earlier topic of the same name.
    pub(super) id: String,
    /// With the region in which it was created.
    pub(super) arn: String,
    pub(super) creator: Creator,
    pub(super) attributes: Attributes,
    pub(super) tags: Attributes,
    pub(super) policy: Option<Arc<Policy>>,
    pub(super) delivery: DeliveryPolicy,
    /// Since when its archive is complete, apart from its retention.
    pub(super) archived_since_s: Option<i64>,
    /// The way into a FIFO topic while this node leads.
    pub(super) intake: Arc<Intake>,
    pub(super) counts: Arc<TopicCounts>,
}

impl Topic {
    pub(super) fn key(vhost: &str, name: &str) -> SettingKey {
        SettingKey::of_vhost(SettingKind::Topic, vhost, name)
    }

    /// A topic without attributes.
    pub(super) fn new(
        env: &Environment,
        key: SettingKey,
        region: &str,
        account: &str,
    ) -> Result<Topic, Error> {
        let is_plain = |text: &str| {
            !text.is_empty()
                && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b))
        };
        let name = &*key.name;
        if name.len() > NAME_BYTES_MAX || !is_plain(name.strip_suffix(FIFO).unwrap_or(name)) {
            return Err(invalid(format!(
                "Topic Name Reason: use 1 to {NAME_BYTES_MAX} letters, digits, hyphens and \
                 underscores"
            )));
        }
        if region.len() > 64 || !is_plain(region) {
            return Err(invalid("Region Reason: write it like eu-west-1"));
        }
        let arn = format!("arn:aws:sns:{region}:{account}:{name}");
        Ok(Topic::assemble(key, new_id(env), arn, Attributes::new(), Attributes::new()))
    }

    fn assemble(
        key: SettingKey,
        id: String,
        arn: String,
        set: Attributes,
        tags: Attributes,
    ) -> Topic {
        let policy = set.get(POLICY).and_then(|text| in_force(text, &arn)).map(Arc::new);
        let delivery =
            set.get("DeliveryPolicy").and_then(|text| DeliveryPolicy::of_topic(text).ok());
        let (delivery, intake) = (delivery.unwrap_or_default(), Arc::default());
        Topic {
            key,
            id,
            arn,
            creator: Creator::Unknown,
            attributes: set,
            tags,
            policy,
            delivery,
            archived_since_s: None,
            intake,
            counts: Arc::default(),
        }
    }

    pub(super) fn read(key: &SettingKey, table: &Table) -> Option<Topic> {
        let text = |name| table.get(name)?.as_str().map(str::to_owned);
        let map = |name| attributes::from_table(table, name);
        let topic = Topic::assemble(
            key.clone(),
            text("id")?,
            text("arn")?,
            map("attributes")?,
            map("tags")?,
        );
        let archived_since_s = text(archive::SINCE).and_then(|text| text.parse().ok());
        Some(Topic { archived_since_s, creator: creator::read(table), ..topic })
    }

    pub(super) fn table(&self) -> Table {
        let since = self.archived_since_s.map(|since_s| since_s.to_string());
        let mut texts = vec![("id", &*self.id), ("arn", &*self.arn)];
        texts.extend(creator::field(self.creator));
        texts.extend(since.as_deref().map(|since| (archive::SINCE, since)));
        attributes::to_table(&texts, &[("attributes", &self.attributes), ("tags", &self.tags)])
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.attributes.get(name).map(String::as_str)
    }

    /// The key that it requests encryption with.
    pub(super) fn requested_key(&self) -> Option<&str> {
        self.get(KMS_KEY)
    }

    /// Its attributes, without a key that encrypts nothing.
    pub(super) fn reported_attributes(&self, reports_encryption: bool) -> Attributes {
        let mut reported = self.attributes.clone();
        if !reports_encryption {
            reported.remove(KMS_KEY);
        }
        reported
    }

    pub(super) fn is_fifo(&self) -> bool {
        is_fifo(&self.key.name)
    }

    pub(super) fn region(&self) -> &str {
        self.arn.split(':').nth(3).unwrap_or_default()
    }

    pub(super) fn account(&self) -> &str {
        self.arn.split(':').nth(4).unwrap_or_default()
    }

    pub(super) fn message_bytes_max(&self) -> usize {
        self.get("MaximumMessageSize").and_then(|text| text.parse().ok()).unwrap_or(MESSAGE_BYTES)
    }

    pub(super) fn signature_version(&self) -> SignatureVersion {
        match self.get("SignatureVersion") {
            Some("2") => SignatureVersion::Sha256,
            _ => SignatureVersion::Sha1,
        }
    }

    /// The topic with other attributes.
    pub(super) fn with(&self, changes: &Attributes) -> Result<Topic, Error> {
        let set = attributes::changed(&self.attributes, changes, &|n, v| self.check(n, v))?;
        let Topic { key, id, arn, tags, creator, .. } = self.clone();
        Ok(Topic { creator, ..Topic::assemble(key, id, arn, set, tags) })
    }

    fn check(&self, name: &str, value: &str) -> Result<String, Error> {
        let must = |holds: bool, what: &str| match holds || value.is_empty() {
            true => Ok(value.to_owned()),
            false => Err(invalid(format!("{name}: {what}"))),
        };
        let is_within = |min, max| value.parse().is_ok_and(|n: u32| (min..=max).contains(&n));
        let is_line = |max| value.chars().count() <= max && !value.contains(char::is_control);
        let protocols = ["Application", "Firehose", "HTTP", "Lambda", "SQS"];
        let feedback = protocols.into_iter().find_map(|protocol| name.strip_prefix(protocol));
        match (name, feedback) {
            ("FifoTopic", _) => {
                let says_fifo = !flag(name, value)?.is_empty();
                let rule = "must be true if the name ends with .fifo, and only then";
                must(says_fifo == self.is_fifo(), rule).map(|_| String::new())
            }
            ("ContentBasedDeduplication", _) if self.is_fifo() || flag(name, value)?.is_empty() => {
                flag(name, value)
            }
            ("FifoThroughputScope", _) => must(
                self.is_fifo() && matches!(value, "Topic" | "MessageGroup"),
                "must be Topic or MessageGroup, on a FIFO topic",
            ),
            ("DisplayName", _) => must(is_line(100), "must be one line of up to 100 characters"),
            ("SignatureVersion", _) => {
                let what = format!("Invalid value '[{value}]'. Must be 1 or 2.");
                must(matches!(value, "1" | "2"), &what)
            }
            ("TracingConfig", _) => {
                must(matches!(value, "PassThrough" | "Active"), "must be PassThrough or Active")
            }
            ("MaximumMessageSize", _) => must(is_within(1_024, 1 << 20), "must be 1024 to 1048576"),
            (POLICY | "DeliveryPolicy", _) if value.is_empty() => Ok(String::new()),
            (POLICY, _) => match Policy::parse(value, Kind::Resource) {
                Ok(_) => Ok(value.to_owned()),
                Err(error) => Err(invalid(format!("Policy Error: {error}"))),
            },
            ("DeliveryPolicy", _) => match DeliveryPolicy::of_topic(value) {
                Ok(_) => Ok(value.to_owned()),
                Err(why) => must(false, &why),
            },
            (archive::POLICY, _) => match archive::days(value) {
                // Terraform sends an empty one before it deletes a topic.
                Ok(None) => Ok(String::new()),
                Ok(Some(_)) => must(self.is_fifo(), "only FIFO topics have an archive"),
                Err(why) => must(false, &why),
            },
            (KMS_KEY, _) | (_, Some("SuccessFeedbackRoleArn" | "FailureFeedbackRoleArn")) => {
                must(is_line(2_048), "must be one line of up to 2048 characters")
            }
            (_, Some("SuccessFeedbackSampleRate")) => must(is_within(0, 100), "must be 0 to 100"),
            _ => Err(invalid(format!("Unknown attribute {name}"))),
        }
    }

    /// Its policy, or the one that SNS shows for a topic without.
    pub(super) fn policy_text(&self) -> String {
        let default = || {
            let statements = [default_statement(&self.arn)];
            json!({ "Version": "2008-10-17", "Id": "__default_policy_ID", "Statement": statements })
        };
        self.get(POLICY).map_or_else(|| default().to_string(), str::to_owned)
    }

    /// What GetTopicAttributes answers, but for the counts of subscriptions.
    pub(super) fn shown(&self, reports_encryption: bool) -> Attributes {
        let mut shown = vec![
            ("TopicArn", self.arn.clone()),
            ("Owner", self.account().to_owned()),
            ("DisplayName", String::new()),
            (POLICY, self.policy_text()),
            ("EffectiveDeliveryPolicy", self.delivery.shown_for_topic()),
        ];
        if self.is_fifo() {
            shown.extend([
                ("FifoTopic", "true".into()),
                ("ContentBasedDeduplication", "false".into()),
            ]);
        }
        let shown = shown.into_iter().map(|(name, value)| (name.to_owned(), value));
        let mut shown: Attributes =
            shown.chain(self.reported_attributes(reports_encryption)).collect();
        if let Some((name, text)) = shown.remove_entry("DeliveryPolicy") {
            shown.extend(DeliveryPolicy::normalized_for_topic(&text).map(|text| (name, text)));
        }
        shown
    }
}

fn default_statement(arn: &str) -> Value {
    json!({
        "Sid": "__default_statement_ID",
        "Effect": "Allow",
        "Principal": { "AWS": "*" },
        "Action": ACTIONS.map(|action| format!("SNS:{action}")),
        "Resource": arn,
        "Condition": { "StringEquals": { "AWS:SourceOwner": arn.split(':').nth(4) } },
    })
}

/// A policy without the default statement. That is only shown: a tool that writes it back, or adds
/// to it, must not open the topic to users whom their own policies keep out.
fn in_force(text: &str, arn: &str) -> Option<Policy> {
    let mut policy: Value = serde_json::from_str(text).unwrap_or_default();
    let Some(Value::Array(statements)) = policy.get_mut("Statement") else {
        return Some(Policy::stored(text, Kind::Resource));
    };
    let default = default_statement(arn);
    // Terraform resets a policy to an older default, which has one more action.
    let mut older = default.clone();
    if let Some(actions) = older["Action"].as_array_mut() {
        actions.push(Value::from("SNS:Receive"));
    }
    statements.retain(|statement| *statement != default && *statement != older);
    (!statements.is_empty()).then(|| Policy::stored(&policy.to_string(), Kind::Resource))
}
