//! A queue with its AWS attributes. SQS serves it, SNS delivers to it, and policies refer to it.

pub(crate) mod cache;
mod names;
mod redrive;
pub(crate) mod settings;

use std::borrow::Cow;
use std::sync::Arc;

use isthmus_iam::{Kind, Policy, Tags};
use isthmus_model::{
    Overflow, PublishRefusal, QueueDescription, QueueId, Table, Value, attributes,
};
use serde_json::json;

use self::redrive::RedriveAllow;
use self::settings::{
    BY_GROUP, CREATED, Given, KMS_KEY, KMS_REUSE, MODIFIED, POLICY, REDRIVE, REDRIVE_ALLOW,
    SQS_SSE, default_of, requested_key, settable, unknown,
};
use crate::common::address::arn;
use crate::common::encryption::Claims;
use crate::common::error::{Code, Error};

/// What the name of a tag's attribute begins with.
pub(crate) const TAG_PREFIX: &str = "Tag.";

/// Attributes that are computed.
const COMPUTED: [&str; 6] = [
    "ApproximateNumberOfMessages",
    "ApproximateNumberOfMessagesNotVisible",
    "ApproximateNumberOfMessagesDelayed",
    CREATED,
    MODIFIED,
    "QueueArn",
];

/// What ARNs are made with.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Naming<'n> {
    pub(crate) region: &'n str,
    pub(crate) account: &'n str,
}

impl Naming<'_> {
    pub(crate) fn arn(&self, name: &str) -> String {
        arn(self.region, self.account, name)
    }
}

/// A queue as the broker describes it, and what requests ask for most.
#[derive(Clone, Debug)]
pub(crate) struct Queue {
    pub(crate) id: QueueId,
    pub(crate) name: String,
    pub(crate) is_fifo: bool,
    pub(crate) visibility_s: u32,
    pub(crate) delay_s: u32,
    pub(crate) wait_s: u32,
    pub(crate) message_bytes_max: usize,
    /// Whether equal bodies are equal messages.
    pub(crate) by_content: bool,
    /// Whether equal messages are looked for in their group alone.
    pub(crate) by_group: bool,
    pub(crate) requests_encryption: bool,
    pub(crate) policy: Option<Arc<Policy>>,
    pub(crate) tags: Tags,
    description: QueueDescription,
}

impl Queue {
    pub(crate) fn new(name: &str, description: QueueDescription) -> Queue {
        let set = &description.attributes;
        let text = |name: &str| set.get(name).and_then(Value::as_str);
        let number = |name: &str| {
            let number = text(name).and_then(|text| text.parse::<u32>().ok());
            number.or_else(|| default_of(name)?.parse().ok()).unwrap_or_default()
        };
        let is_fifo = text(attributes::GROUPS) == Some("strict");
        Queue {
            id: description.id,
            name: name.to_owned(),
            is_fifo,
            visibility_s: number("VisibilityTimeout"),
            delay_s: number("DelaySeconds"),
            wait_s: number("ReceiveMessageWaitTimeSeconds"),
            message_bytes_max: number("MaximumMessageSize") as usize,
            by_content: text("ContentBasedDeduplication") == Some("true"),
            by_group: set.get(BY_GROUP) == Some(&Value::Bool(true)),
            requests_encryption: requested_key(set).is_some(),
            policy: text(POLICY).map(|text| Arc::new(Policy::stored(text, Kind::Resource))),
            tags: tags_among(set),
            description,
        }
    }

    /// What was set on it.
    pub(crate) fn attributes(&self) -> &Table {
        &self.description.attributes
    }

    /// What it was declared with.
    pub(crate) fn arguments(&self) -> &Table {
        &self.description.arguments
    }

    /// Its messages, whether they are ready, in flight or delayed.
    pub(crate) fn messages(&self) -> u64 {
        self.description.ready + self.description.taken + self.description.delayed
    }

    pub(crate) fn refuses_when_full(&self) -> bool {
        self.description.options.overflow != Overflow::DropHead
    }

    /// The queue that gets its dead letters, with the number of receives before.
    pub(crate) fn redrive(&self) -> Option<(&str, i64)> {
        let options = &*self.description.options;
        let queue = options.dead_letter_routing_key.as_deref();
        let is_by_name = options.dead_letter_exchange.as_deref() == Some("");
        let limit = i64::try_from(options.delivery_limit?).ok()?;
        Some((queue.filter(|_| is_by_name)?, limit.saturating_add(1)))
    }

    /// Whether the queue with the ARN `source` may send its dead letters here.
    pub(crate) fn takes_dead_letters_of(&self, source: &str) -> bool {
        let set = self.attributes().get(REDRIVE_ALLOW).and_then(Value::as_str);
        set.and_then(|text| RedriveAllow::read(text).ok()).is_none_or(|allow| allow.allows(source))
    }

    /// The value of an attribute as SQS shows it; `None` if it has none.
    fn shown(&self, name: &str, names: &Naming<'_>) -> Option<String> {
        let set = self.attributes();
        let text = |name: &str| set.get(name).and_then(Value::as_str).map(str::to_owned);
        match name {
            "ApproximateNumberOfMessages" => Some(self.description.ready.to_string()),
            "ApproximateNumberOfMessagesNotVisible" => Some(self.description.taken.to_string()),
            "ApproximateNumberOfMessagesDelayed" => Some(self.description.delayed.to_string()),
            // Of queues that others have declared it is not known.
            CREATED | MODIFIED => Some(text(name).unwrap_or_else(|| "0".to_owned())),
            "QueueArn" => Some(names.arn(&self.name)),
            // Others may have declared a queue with such a name, which is none.
            "FifoQueue" => Some(self.is_fifo.to_string()),
            REDRIVE => {
                let (queue, receives_max) = self.redrive()?;
                let arn = names.arn(queue);
                Some(
                    json!({ "deadLetterTargetArn": arn, "maxReceiveCount": receives_max })
                        .to_string(),
                )
            }
            "MessageRetentionPeriod" => {
                let ms = set.get(attributes::RETENTION_MS).and_then(Value::as_i64);
                ms.map(|ms| (ms / 1_000).to_string()).or_else(|| default_of(name))
            }
            KMS_REUSE if text(KMS_KEY).is_none() => None,
            _ => text(name).or_else(|| default_of(name)),
        }
    }

    /// The attributes that a request asks for, in a fixed order.
    ///
    /// # Errors
    /// If a name is unknown.
    pub(crate) fn shown_all(
        &self,
        asked: &[Cow<'_, str>],
        names: &Naming<'_>,
        claims: Claims,
    ) -> Result<Vec<(&'static str, String)>, Error> {
        let known = || COMPUTED.into_iter().chain(settable(self.is_fifo));
        let all = || COMPUTED.into_iter().chain(settable(true));
        if let Some(other) = asked.iter().find(|name| **name != "All" && all().all(|n| n != **name))
        {
            return Err(unknown(other));
        }
        let is_asked = |name: &str| asked.iter().any(|asked| asked == "All" || asked == name);
        let shown = known().filter(|name| is_asked(name));
        let is_managed = claims == Claims::Everything && !self.requests_encryption;
        let value = |name| match (name, claims) {
            (KMS_KEY | KMS_REUSE, Claims::Nothing) => None,
            (SQS_SSE, Claims::Nothing) => Some(false.to_string()),
            (SQS_SSE, _) => self.shown(name, names).or_else(|| Some(is_managed.to_string())),
            _ => self.shown(name, names),
        };
        Ok(shown.filter_map(|name| Some((name, value(name)?))).collect())
    }
}

impl Given {
    /// The name of the first attribute whose value is another than that of an existing queue.
    pub(crate) fn difference(&self, queue: &Queue, names: &Naming<'_>) -> Option<&'static str> {
        let differs = |(name, value): &&(&'static str, String)| {
            let holds = match *name {
                // It holds without a key, too, and is not shown then.
                KMS_REUSE => {
                    let set = queue.attributes().get(KMS_REUSE).and_then(Value::as_str);
                    set.map(str::to_owned).or_else(|| default_of(KMS_REUSE)).unwrap_or_default()
                }
                // Programs may spell out the default, which changes when the broker is encrypted.
                SQS_SSE if queue.attributes().get(SQS_SSE).is_none() => {
                    return queue.requests_encryption && value == "true";
                }
                name => queue.shown(name, names).unwrap_or_default(),
            };
            *value != holds && !is_same_json(value, &holds)
        };
        self.0.iter().find(differs).map(|(name, _)| *name)
    }
}

pub(crate) fn is_same_json(one: &str, other: &str) -> bool {
    let read = |text| serde_json::from_str::<serde_json::Value>(text).ok();
    one.starts_with('{') && read(one).is_some_and(|value| Some(value) == read(other))
}

/// The tags among the attributes of a queue.
pub(crate) fn tags_among(attributes: &Table) -> Tags {
    let tag = |(name, value): &(String, Value)| {
        Some((name.strip_prefix(TAG_PREFIX)?.to_owned(), value.as_str()?.to_owned()))
    };
    attributes.0.iter().filter_map(tag).collect()
}

/// The error for a message that a queue has refused.
pub(crate) fn refusal(why: PublishRefusal) -> Error {
    match why {
        PublishRefusal::Full | PublishRefusal::Duplicate => Error::new(
            Code::RequestThrottled,
            "The queue is full. Try again once it has been read.",
        ),
        PublishRefusal::TooLarge => Error::new(
            Code::InvalidParameterValue,
            "The message exceeds the queue's MaximumMessageSize.",
        ),
        PublishRefusal::Forbidden => {
            Error::new(Code::AccessDenied, "Access to the queue is denied.")
        }
        PublishRefusal::Unroutable
        | PublishRefusal::NoExchange
        | PublishRefusal::InternalExchange => Error::no_queue(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::queue::settings::{TEXT_BYTES_MAX, is_fifo, is_name};

    const NAMES: Naming<'static> = Naming { region: "eu-west-1", account: "123456789012" };
    const DLQ: &str = "arn:aws:sqs:eu-west-1:123456789012:dlq";

    fn read(is_fifo: bool, given: &[(&str, &str)]) -> Result<Given, Error> {
        let given = given.iter().map(|(name, value)| ((*name).into(), (*value).into()));
        Given::read(is_fifo, given.collect())
    }

    /// A queue that was made with these attributes.
    fn queue(name: &str, given: &[(&str, &str)]) -> Queue {
        let given = read(is_fifo(name), given).expect("valid");
        let table = given.for_new_queue(is_fifo(name), 1_000).expect("valid");
        let mut options = isthmus_model::QueueOptions::default();
        if let Some(queue) = table.get(attributes::DEAD_LETTER_QUEUE).and_then(Value::as_str) {
            options.dead_letter_exchange = Some("".into());
            options.dead_letter_routing_key = Some(queue.into());
            let limit = table.get(attributes::DELIVERY_LIMIT).and_then(Value::as_i64);
            options.delivery_limit = limit.and_then(|limit| limit.try_into().ok());
        }
        let description = QueueDescription {
            id: QueueId(1),
            ready: 3,
            taken: 2,
            delayed: 1,
            attributes: table.into(),
            is_durable: true,
            is_exclusive: false,
            auto_delete: false,
            consumers: 0,
            arguments: Table::default(),
            options: Box::new(options),
        };
        Queue::new(name, description)
    }

    fn all(queue: &Queue) -> Vec<(&'static str, String)> {
        queue.shown_all(&["All".into()], &NAMES, Claims::Nothing).expect("known")
    }

    #[test]
    fn new_queues_have_the_attributes_that_aws_shows() {
        let standard = all(&queue("a", &[]));
        assert_eq!(standard.len(), 12, "{standard:?}");
        for (name, value) in [
            ("ApproximateNumberOfMessages", "3"),
            ("ApproximateNumberOfMessagesNotVisible", "2"),
            ("ApproximateNumberOfMessagesDelayed", "1"),
            ("CreatedTimestamp", "1000"),
            ("LastModifiedTimestamp", "1000"),
            ("QueueArn", "arn:aws:sqs:eu-west-1:123456789012:a"),
            ("MessageRetentionPeriod", "345600"),
            ("MaximumMessageSize", "1048576"),
            ("VisibilityTimeout", "30"),
            ("SqsManagedSseEnabled", "false"),
        ] {
            assert!(standard.contains(&(name, value.to_owned())), "{name}: {standard:?}");
        }
        let fifo = all(&queue("a.fifo", &[("FifoQueue", "true")]));
        assert_eq!(fifo.len(), 16, "{fifo:?}");
        assert!(fifo.contains(&("FifoQueue", "true".to_owned())));
    }

    #[test]
    fn wrong_attributes_are_refused_in_the_words_of_aws() {
        for (is_fifo, name, value, code, text) in [
            (false, "Foo", "1", Code::InvalidAttributeName, "Unknown Attribute Foo."),
            (
                false,
                "FifoQueue",
                "false",
                Code::InvalidAttributeName,
                "Unknown Attribute FifoQueue.",
            ),
            (
                true,
                "FifoQueue",
                "false",
                Code::InvalidAttributeValue,
                "Invalid value for the parameter FifoQueue. Reason: Modifying queue type is not \
                 supported.",
            ),
            (
                false,
                "DeduplicationScope",
                "queue",
                Code::InvalidAttributeName,
                "You can specify the DeduplicationScope only when FifoQueue is set to true.",
            ),
            (
                false,
                "VisibilityTimeout",
                "43201",
                Code::InvalidAttributeValue,
                "Invalid value for the parameter VisibilityTimeout.",
            ),
        ] {
            let error = read(is_fifo, &[(name, value)]).expect_err(text);
            assert_eq!((error.code, &*error.message), (code, text));
        }
        let long = "a".repeat(TEXT_BYTES_MAX + 1);
        let error = read(false, &[("KmsMasterKeyId", &long)]).expect_err("too long");
        assert!(error.message.contains("shorter than 65536"), "{error:?}");
        let both = [("SqsManagedSseEnabled", "true"), ("KmsMasterKeyId", "k")];
        assert_eq!(read(false, &both).expect_err("both").code, Code::InvalidAttributeName);
    }

    #[test]
    fn redrive_policies_are_read_and_shown() {
        let policy =
            |count: &str| format!(r#"{{"deadLetterTargetArn":"{DLQ}","maxReceiveCount":{count}}}"#);
        for count in ["4", "\"4\""] {
            let queue = queue("a", &[("RedrivePolicy", &policy(count))]);
            assert_eq!(queue.redrive(), Some(("dlq", 4)));
            assert_eq!(queue.attributes().get(attributes::DELIVERY_LIMIT), Some(&Value::Int(3)));
            assert!(all(&queue).contains(&("RedrivePolicy", policy("4"))), "{:?}", all(&queue));
            // However it is written, it is the same.
            let again = read(false, &[("RedrivePolicy", &policy("\"4\""))]).expect("valid");
            assert_eq!(again.difference(&queue, &NAMES), None);
            let other = read(false, &[("RedrivePolicy", &policy("5"))]).expect("valid");
            assert_eq!(other.difference(&queue, &NAMES), Some("RedrivePolicy"));
        }
        for (text, reason) in [
            ("x".to_owned(), "not a valid JSON map"),
            ("{}".to_owned(), "mandatory attribute: maxReceiveCount."),
            (r#"{"maxReceiveCount":1}"#.to_owned(), "mandatory attribute: deadLetterTargetArn."),
            (policy("0"), "maxReceiveCount: 0, valid values"),
            (policy("1001"), "from 1 to 1000"),
            (policy("1,\"x\":1"), "Only following attributes"),
            (policy("1").replace(DLQ, "dummy"), "Invalid value for deadLetterTargetArn."),
        ] {
            let error = read(false, &[("RedrivePolicy", &text)]).expect_err(reason);
            assert!(error.message.contains(reason), "{error:?}");
        }
        let removed = read(false, &[("RedrivePolicy", ""), ("Policy", "")]).expect("valid");
        let changes = removed.changes(1).expect("valid");
        for name in [attributes::DEAD_LETTER_QUEUE, attributes::DELIVERY_LIMIT, "Policy"] {
            assert_eq!(changes.get(name), Some(&Value::Null), "{name}");
        }
    }

    #[test]
    fn queues_choose_whose_dead_letters_they_take() {
        let source = "arn:aws:sqs:us-east-1:123456789012:a";
        let takes = |policy: &str| {
            queue("dlq", &[("RedriveAllowPolicy", policy)]).takes_dead_letters_of(source)
        };
        assert!(queue("dlq", &[]).takes_dead_letters_of(source));
        assert!(takes(r#"{"redrivePermission":"allowAll"}"#));
        assert!(!takes(r#"{"redrivePermission":"denyAll"}"#));
        let by_queue = |name: &str| {
            format!(
                r#"{{"redrivePermission":"byQueue","sourceQueueArns":["{}"]}}"#,
                NAMES.arn(name)
            )
        };
        assert!(takes(&by_queue("a")), "the region does not matter");
        assert!(!takes(&by_queue("b")));
        assert!(
            read(false, &[("RedriveAllowPolicy", r#"{"redrivePermission":"byQueue"}"#)]).is_err()
        );
    }

    #[test]
    fn one_encryption_ends_the_other() {
        let kms = [("KmsMasterKeyId", "k"), ("KmsDataKeyReusePeriodSeconds", "6000")];
        let names: Vec<_> =
            ["KmsMasterKeyId", "KmsDataKeyReusePeriodSeconds", "SqsManagedSseEnabled"]
                .map(Cow::Borrowed)
                .into();
        let shown = queue("a", &kms).shown_all(&names, &NAMES, Claims::Requests).expect("known");
        assert!(shown.contains(&("SqsManagedSseEnabled", "false".to_owned())), "{shown:?}");
        assert_eq!(shown.len(), 3);
        let shown = queue("a", &kms).shown_all(&names, &NAMES, Claims::Nothing).expect("known");
        assert_eq!(shown, [("SqsManagedSseEnabled", "false".to_owned())]);
        let reuse = [("KmsDataKeyReusePeriodSeconds", "300")];
        let shown = queue("a", &reuse).shown_all(&names, &NAMES, Claims::Requests).expect("known");
        assert_eq!(shown, [("SqsManagedSseEnabled", "false".to_owned())]);
        // Whoever makes the queue again finds it as he has described it.
        let again = |period| {
            let given = read(false, &[("KmsDataKeyReusePeriodSeconds", period)]).expect("valid");
            given.difference(&queue("a", &reuse), &NAMES)
        };
        assert_eq!((again("300"), again("60")), (None, Some("KmsDataKeyReusePeriodSeconds")));
    }

    #[test]
    fn only_an_encrypted_broker_and_test_mode_report_encryption() {
        let managed = |given| {
            [Claims::Nothing, Claims::Requests, Claims::Everything].map(|claims| {
                let shown = queue("a", given).shown_all(&[SQS_SSE.into()], &NAMES, claims);
                shown.expect("known").remove(0).1
            })
        };
        assert_eq!(managed(&[]), ["false", "false", "true"]);
        assert_eq!(managed(&[(SQS_SSE, "true")]), ["false", "true", "true"]);
        assert_eq!(managed(&[(SQS_SSE, "false")]), ["false"; 3]);
        assert_eq!(managed(&[(KMS_KEY, "k")]), ["false"; 3]);
    }

    #[test]
    fn names_are_those_of_sqs() {
        for name in ["a", "a-B_9", "a.fifo", &"a".repeat(80)] {
            assert!(is_name(name), "{name}");
        }
        for name in ["", ".fifo", "a.b", "a b", "a/b", "amq.topic", &"a".repeat(81)] {
            assert!(!is_name(name), "{name}");
        }
    }
}
