//! The queues of an account.

use percent_encoding::percent_decode_str;
use serde_json::Value;

use super::query::{self, Client, Reply, Service::Sqs};
use super::queue::Queue;
use super::{Account, Texts, kept, name_of, policy};
use crate::{Error, Outcome};

/// Attributes that are stored as they are.
const TEXTS: [&str; 8] = [
    "ContentBasedDeduplication",
    "CreatedTimestamp",
    "DeduplicationScope",
    "FifoThroughputLimit",
    "KmsMasterKeyId",
    "LastModifiedTimestamp",
    "RedriveAllowPolicy",
    "SqsManagedSseEnabled",
];

/// The URLs of all queues.
pub(super) fn list(client: &dyn Client) -> Reply<Vec<String>> {
    // Without MaxResults, SQS returns the first 1,000 and no token.
    query::list(client, (Sqs, "ListQueues"), &[("MaxResults", "1000")], "QueueUrl", |url| {
        url.text().map(str::to_owned)
    })
}

pub(super) fn plan(account: &mut Account<'_>, urls: &[String]) -> Result<(), Error> {
    let client = account.client;
    let read = |url: &String| {
        let parameters = [("QueueUrl", &**url), ("AttributeName.1", "All")];
        let attributes = query::call(client, (Sqs, "GetQueueAttributes"), &parameters, |root| {
            query::texts(root, ["Attribute", "Name", "Value"])
        });
        let tags = query::call(client, (Sqs, "ListQueueTags"), &parameters[..1], |root| {
            query::texts(root, ["Tag", "Key", "Value"])
        });
        (attributes, tags)
    };
    query::for_each(urls, read, |url, (attributes, tags)| {
        let name = percent_decode_str(name_of(url)).decode_utf8_lossy();
        let subject = format!("queue {name}");
        if let Some(attributes) = account.take(&subject, "sqs:GetQueueAttributes", attributes)? {
            let tags = account.take(&format!("tags of {subject}"), "sqs:ListQueueTags", tags)?;
            plan_queue(account, &name, attributes, tags.as_ref());
        }
        Ok(())
    })
}

/// `tags` is `None` if they cannot be read.
fn plan_queue(account: &mut Account<'_>, name: &str, mut given: Texts, tags: Option<&Texts>) {
    let subject = format!("queue {name}");
    given.retain(|_, value| !value.is_empty());
    let is = |attribute: &str, value: &str| given.get(attribute).is_some_and(|text| text == value);
    let mut queue = Queue::new(name, is("FifoQueue", "true"));
    if is("DeduplicationScope", "messageGroup") {
        queue.set("deduplicates_by_group", true);
    }
    if given.contains_key("KmsMasterKeyId") {
        account.note_key(&subject);
    } else if is("SqsManagedSseEnabled", "true") {
        let detail = "Isthmus encrypts data at rest only if it has a master key \
                      (docs/guides/encryption.md)";
        account.note(Outcome::Changed, format!("encryption of {subject}"), detail);
    }
    note_backlog(account, &subject, &mut given);
    if let Some(arn) = given.remove("QueueArn") {
        account.learn_id(&arn);
        account.queues.insert(arn, given.contains_key("Policy"));
    }
    given.retain(|attribute, value| {
        let result = match &**attribute {
            "FifoQueue" => Ok(()),
            "Policy" => {
                queue.set(attribute, policy::plan(account, &subject, value, tags.is_some()));
                Ok(())
            }
            _ => set(&mut queue, attribute, value),
        };
        if let Err((outcome, detail)) = &result {
            account.note(*outcome, format!("{attribute} of {subject}"), detail);
        }
        result.is_ok()
    });
    tags.into_iter().flatten().for_each(|(key, value)| queue.tag(key, value));
    account.note(Outcome::Same, subject, kept(&given, tags.unwrap_or(&Texts::new())));
    account.plan.define("queues", queue.definition());
}

/// Fails with the item for an attribute that does not stay the same.
fn set(queue: &mut Queue, attribute: &str, value: &str) -> Result<(), (Outcome, String)> {
    let invalid = || (Outcome::Manual, "its value is invalid; set it after the import".to_owned());
    let (given, allowed) = if TEXTS.contains(&attribute) {
        queue.set(attribute, value);
        return Ok(());
    } else if Queue::is_number(attribute) {
        let number = value.parse().map_err(|_| invalid())?;
        (number, queue.set_number(attribute, number))
    } else if attribute == "RedrivePolicy" {
        let (target, receives) = redrive(value).ok_or_else(invalid)?;
        (receives, queue.set_redrive(name_of(&target), receives))
    } else {
        return Err((Outcome::Unsupported, "Isthmus has no such attribute".to_owned()));
    };
    match given == allowed {
        true => Ok(()),
        false => Err((Outcome::Changed, format!("{given} is out of range, and becomes {allowed}"))),
    }
}

/// The dead-letter queue's ARN, and `maxReceiveCount`, which may be text.
fn redrive(policy: &str) -> Option<(String, u64)> {
    let policy: Value = serde_json::from_str(policy).ok()?;
    let count = &policy["maxReceiveCount"];
    let count = count.as_u64().or_else(|| count.as_str()?.parse().ok())?;
    Some((policy["deadLetterTargetArn"].as_str()?.to_owned(), count))
}

/// Takes the message counts out of `attributes`.
fn note_backlog(account: &mut Account<'_>, subject: &str, attributes: &mut Texts) {
    let counts = attributes.extract_if(.., |name, _| name.starts_with("ApproximateNumberOf"));
    let count = counts.filter_map(|(_, count)| count.parse().ok()).fold(0, u64::saturating_add);
    if count > 0 {
        let detail = "messages stay at the source until `isthmus migrate move` transfers them";
        account.note(Outcome::Changed, format!("backlog of {subject}: {count}"), detail);
    }
}
