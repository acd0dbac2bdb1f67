//! The topics of an account.

use serde_json::json;

use super::query::{self, Client, Reply, Service::Sns};
use super::{Account, Texts, VHOST, kept, name_of, policy, subscriptions};
use crate::{Error, Outcome};

/// How SNS writes a map of attributes.
pub(super) const ATTRIBUTES: [&str; 3] = ["entry", "key", "value"];

/// Attributes that have the same effect on Isthmus.
const SETTINGS: [&str; 7] = [
    "ContentBasedDeduplication",
    "DeliveryPolicy",
    "DisplayName",
    "FifoThroughputScope",
    "FifoTopic",
    "MaximumMessageSize",
    "SignatureVersion",
];

/// Attributes that cannot be set.
const STATE: [&str; 7] = [
    "BeginningArchiveTime",
    "EffectiveDeliveryPolicy",
    "Owner",
    "SubscriptionsConfirmed",
    "SubscriptionsDeleted",
    "SubscriptionsPending",
    "TopicArn",
];

/// The ARNs of all topics.
pub(super) fn list(client: &dyn Client) -> Reply<Vec<String>> {
    query::list(client, (Sns, "ListTopics"), &[], "TopicArn", |arn| arn.text().map(str::to_owned))
}

pub(super) fn plan(account: &mut Account<'_>, arns: &[String]) -> Result<(), Error> {
    let client = account.client;
    let read = |arn: &String| {
        let attributes =
            query::call(client, (Sns, "GetTopicAttributes"), &[("TopicArn", arn)], |root| {
                query::texts(root, ATTRIBUTES)
            });
        let tags =
            query::call(client, (Sns, "ListTagsForResource"), &[("ResourceArn", arn)], |root| {
                query::texts(root, ["member", "Key", "Value"])
            });
        (attributes, tags, subscriptions::list(client, arn))
    };
    query::for_each(arns, read, |arn, (attributes, tags, listed)| {
        account.learn_id(arn);
        let subject = format!("topic {}", name_of(arn));
        let Some(attributes) = account.take(&subject, "sns:GetTopicAttributes", attributes)? else {
            return Ok(());
        };
        let tags = account.take(&format!("tags of {subject}"), "sns:ListTagsForResource", tags)?;
        plan_topic(account, arn, attributes, tags);
        let subject = format!("subscriptions of {subject}");
        let listed = account.take(&subject, "sns:ListSubscriptionsByTopic", listed)?;
        subscriptions::plan(account, name_of(arn), &listed.unwrap_or_default())
    })
}

/// `tags` is `None` if they cannot be read.
fn plan_topic(account: &mut Account<'_>, arn: &str, mut attributes: Texts, tags: Option<Texts>) {
    let subject = format!("topic {}", name_of(arn));
    attributes.retain(|name, value| {
        let mut note = |outcome, detail| {
            account.note(outcome, format!("{name} of {subject}"), detail);
            outcome != Outcome::Unsupported
        };
        match &**name {
            _ if value.is_empty() || STATE.contains(&&**name) => false,
            _ if SETTINGS.contains(&&**name) => true,
            "Policy" => {
                *value = policy::plan(account, &subject, value, tags.is_some());
                true
            }
            "KmsMasterKeyId" => {
                account.note_key(&subject);
                true
            }
            "ArchivePolicy" => note(Outcome::Changed, "the archive starts empty"),
            "TracingConfig" if value == "PassThrough" => true,
            "TracingConfig" => note(Outcome::Changed, "stored, but nothing is sent to X-Ray"),
            _ if name.ends_with("FeedbackSampleRate") && value == "0" => true,
            _ if name.ends_with("FeedbackSampleRate") || name.ends_with("FeedbackRoleArn") => note(
                Outcome::Changed,
                "stored, but deliveries are not logged to CloudWatch; use Isthmus's metrics",
            ),
            _ => note(Outcome::Unsupported, "Isthmus has no such attribute"),
        }
    });
    let tags = tags.unwrap_or_default();
    account.note(Outcome::Same, subject, kept(&attributes, &tags));
    // Exports have neither the type, which follows from the name, nor defaults.
    attributes.retain(|name, value| {
        name != "FifoTopic" && (&**name, &**value) != ("ContentBasedDeduplication", "false")
    });
    let topic = json!({
        "vhost": VHOST,
        "name": name_of(arn),
        "region": arn.split(':').nth(3),
        "attributes": attributes,
        "tags": tags,
    });
    account.plan.define("topics", topic);
}
