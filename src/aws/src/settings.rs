//! Attributes of queues by their names in SQS: what they allow, and where they are kept.
//!
//! They are kept with the queue as it was given, as text. What the broker itself acts on is beside
//! that under the broker's names ([`isthmus_model::attributes`]), and is what counts.

use std::borrow::Cow;

use isthmus_model::{QueueDescription, QueueId, Table, Value, attributes};
use serde_json::json;

use crate::address::{Address, arn};
use crate::error::{Code, Error};

/// The end of the names of FIFO queues.
pub(crate) const FIFO: &str = ".fifo";

/// When a queue was made by SQS, in seconds since 1970.
pub(crate) const CREATED: &str = "CreatedTimestamp";
/// When its attributes were changed last.
pub(crate) const MODIFIED: &str = "LastModifiedTimestamp";
pub(crate) const POLICY: &str = "Policy";
const REDRIVE: &str = "RedrivePolicy";
const REDRIVE_ALLOW: &str = "RedriveAllowPolicy";
const KMS_KEY: &str = "KmsMasterKeyId";
const KMS_REUSE: &str = "KmsDataKeyReusePeriodSeconds";
const SQS_SSE: &str = "SqsManagedSseEnabled";

/// Whether equal messages are looked for in their group alone. That is decided when a queue is
/// made: `DeduplicationScope` may be changed later, and changes nothing.
pub(crate) const BY_GROUP: &str = "deduplicates_by_group";

/// Bytes of a policy or another text at the most. Every node has them in its memory.
const TEXT_BYTES_MAX: usize = 64 * 1024;

/// Seconds that messages of a queue are kept that says nothing else.
const RETENTION_S: i64 = 345_600;

/// The values that a setting may have.
#[derive(Clone, Copy, Debug)]
enum Kind {
    /// Whole numbers.
    Number(i64, i64),
    /// `true` or `false`
    Flag,
    /// One of these.
    Word(&'static [&'static str]),
    /// Any text; an empty one removes it.
    Text,
}

/// An attribute that can be set.
#[derive(Clone, Copy, Debug)]
struct Setting {
    name: &'static str,
    kind: Kind,
    /// What holds where nothing was set; `None` if it is not shown then.
    default: Option<&'static str>,
    /// Whether only FIFO queues have it.
    is_of_fifo: bool,
}

const fn setting(name: &'static str, kind: Kind, default: Option<&'static str>) -> Setting {
    Setting { name, kind, default, is_of_fifo: false }
}

const fn of_fifo(name: &'static str, kind: Kind, default: &'static str) -> Setting {
    Setting { name, kind, default: Some(default), is_of_fifo: true }
}

static SETTINGS: [Setting; 15] = [
    setting("DelaySeconds", Kind::Number(0, 900), Some("0")),
    setting("MaximumMessageSize", Kind::Number(1_024, 1_048_576), Some("1048576")),
    setting("MessageRetentionPeriod", Kind::Number(60, 1_209_600), Some("1209600")),
    setting("ReceiveMessageWaitTimeSeconds", Kind::Number(0, 20), Some("0")),
    setting("VisibilityTimeout", Kind::Number(0, 43_200), Some("30")),
    setting(SQS_SSE, Kind::Flag, Some("true")),
    setting(KMS_KEY, Kind::Text, None),
    setting(KMS_REUSE, Kind::Number(60, 86_400), None),
    setting(POLICY, Kind::Text, None),
    setting(REDRIVE, Kind::Text, None),
    setting(REDRIVE_ALLOW, Kind::Text, None),
    of_fifo("FifoQueue", Kind::Flag, "true"),
    of_fifo("ContentBasedDeduplication", Kind::Flag, "false"),
    of_fifo("DeduplicationScope", Kind::Word(&["queue", "messageGroup"]), "queue"),
    of_fifo("FifoThroughputLimit", Kind::Word(&["perQueue", "perMessageGroupId"]), "perQueue"),
];

/// Attributes that are computed.
const COMPUTED: [&str; 6] = [
    "ApproximateNumberOfMessages",
    "ApproximateNumberOfMessagesNotVisible",
    "ApproximateNumberOfMessagesDelayed",
    CREATED,
    MODIFIED,
    "QueueArn",
];

/// Whether a queue of this name is a FIFO queue.
pub(crate) fn is_fifo(name: &str) -> bool {
    name.ends_with(FIFO)
}

/// Whether SQS could have made a queue of this name.
pub(crate) fn is_name(name: &str) -> bool {
    let stem = name.strip_suffix(FIFO).unwrap_or(name);
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    !stem.is_empty() && name.len() <= 80 && stem.bytes().all(is_plain)
}

fn unknown(name: &str) -> Error {
    Error::new(Code::InvalidAttributeName, format!("Unknown Attribute {name}."))
}

fn wrong(name: &str, reason: &str) -> Error {
    let text = format!("Invalid value for the parameter {name}.{reason}");
    Error::new(Code::InvalidAttributeValue, text)
}

/// Attributes that a request sets, as they are kept.
#[derive(Clone, Debug, Default)]
pub(crate) struct Given(Vec<(&'static str, String)>);

impl Given {
    /// Reads them for a queue that is a FIFO queue or not.
    ///
    /// # Errors
    /// If one is unknown, or has a wrong value.
    pub(crate) fn read(
        is_fifo: bool,
        given: Vec<(Cow<'_, str>, Cow<'_, str>)>,
    ) -> Result<Given, Error> {
        let mut read: Vec<(&'static str, String)> = Vec::with_capacity(given.len());
        for (name, value) in given {
            let setting = SETTINGS.iter().find(|setting| *setting.name == *name);
            let setting = setting.ok_or_else(|| unknown(&name))?;
            if setting.is_of_fifo && !is_fifo {
                return Err(match setting.name {
                    "DeduplicationScope" | "FifoThroughputLimit" => {
                        let text = format!(
                            "You can specify the {name} only when FifoQueue is set to true."
                        );
                        Error::new(Code::InvalidAttributeName, text)
                    }
                    name => unknown(name),
                });
            }
            let value = setting.canonical(&value)?;
            if setting.name == "FifoQueue" && value != "true" {
                return Err(wrong("FifoQueue", " Reason: Modifying queue type is not supported."));
            }
            read.retain(|(known, _)| *known != setting.name);
            read.push((setting.name, value));
        }
        let given = Given(read);
        if given.get(SQS_SSE) == Some("true")
            && given.get(KMS_KEY).is_some_and(|key| !key.is_empty())
        {
            let text = "You can use one type of server-side encryption (SSE) at one time. You can \
                        either enable KMS SSE or SQS SSE.";
            return Err(Error::new(Code::InvalidAttributeName, text));
        }
        Ok(given)
    }

    /// What is given under a name.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(known, _)| *known == name).map(|(_, value)| value.as_str())
    }

    /// The redrive policy, if one is given: `Some(None)` removes it.
    pub(crate) fn redrive(&self) -> Result<Option<Option<Redrive>>, Error> {
        match self.get(REDRIVE) {
            None => Ok(None),
            Some("") => Ok(Some(None)),
            Some(text) => Redrive::read(text).map(|redrive| Some(Some(redrive))),
        }
    }

    /// The name of the first attribute whose value is another than that of an existing queue.
    pub(crate) fn difference(&self, queue: &Queue, names: &Naming<'_>) -> Option<&'static str> {
        let differs = |(name, value): &&(&'static str, String)| {
            let holds = match *name {
                // It holds without a key, too, and is not shown then.
                KMS_REUSE => {
                    let set = queue.attributes().get(KMS_REUSE).and_then(Value::as_str);
                    set.unwrap_or("300").to_owned()
                }
                name => queue.shown(name, names).unwrap_or_default(),
            };
            *value != holds && !is_same_json(value, &holds)
        };
        self.0.iter().find(differs).map(|(name, _)| *name)
    }

    /// What is to be set on the queue.
    pub(crate) fn changes(&self, now_s: u64) -> Result<Table, Error> {
        let mut table = Vec::new();
        let mut set = |name: &str, value| table.push((name.to_owned(), value));
        for (name, value) in &self.0 {
            let value = match value.as_str() {
                "" => Value::Null,
                value => Value::String(value.to_owned()),
            };
            match *name {
                // Those of the broker count.
                REDRIVE | "FifoQueue" => {}
                "MessageRetentionPeriod" => {
                    let seconds = value.as_str().and_then(|text| text.parse::<i64>().ok());
                    let seconds = seconds.unwrap_or(RETENTION_S);
                    set(attributes::RETENTION_MS, Value::Int(seconds * 1_000));
                }
                // One kind of encryption ends the other.
                KMS_KEY => {
                    if value != Value::Null {
                        set(SQS_SSE, Value::String("false".to_owned()));
                    }
                    set(KMS_KEY, value);
                }
                SQS_SSE => {
                    if value.as_str() == Some("true") {
                        set(KMS_KEY, Value::Null);
                        set(KMS_REUSE, Value::Null);
                    }
                    set(SQS_SSE, value);
                }
                name => set(name, value),
            }
        }
        if let Some(redrive) = self.redrive()? {
            let (queue, limit) = match redrive {
                // So many failed deliveries are allowed, and one more is made.
                Some(Redrive { queue, receives_max, .. }) => {
                    (Value::String(queue), Value::Int(receives_max - 1))
                }
                None => (Value::Null, Value::Null),
            };
            set(attributes::DEAD_LETTER_QUEUE, queue);
            set(attributes::DELIVERY_LIMIT, limit);
        }
        set(MODIFIED, Value::String(now_s.to_string()));
        Ok(Table(table))
    }

    /// What a new queue has from the beginning.
    pub(crate) fn for_new_queue(&self, is_fifo: bool, now_s: u64) -> Result<Table, Error> {
        let mut table = self.changes(now_s)?;
        table.0.retain(|(_, value)| *value != Value::Null);
        let mut set = |name: &str, value| {
            if table.get(name).is_none() {
                table.0.push((name.to_owned(), value));
            }
        };
        set(CREATED, Value::String(now_s.to_string()));
        set(attributes::RETENTION_MS, Value::Int(RETENTION_S * 1_000));
        if is_fifo {
            set(attributes::GROUPS, Value::String("strict".to_owned()));
            set(BY_GROUP, Value::Bool(self.get("DeduplicationScope") == Some("messageGroup")));
        }
        Ok(table)
    }
}

fn is_same_json(one: &str, other: &str) -> bool {
    let read = |text| serde_json::from_str::<serde_json::Value>(text).ok();
    one.starts_with('{') && read(one).is_some_and(|value| Some(value) == read(other))
}

impl Setting {
    /// A value as it is kept.
    fn canonical(&self, value: &str) -> Result<String, Error> {
        let name = self.name;
        match self.kind {
            Kind::Number(min, max) => {
                let number = value.trim().parse::<i64>().ok();
                let number = number.filter(|number| (min..=max).contains(number));
                number.map(|number| number.to_string()).ok_or_else(|| wrong(name, ""))
            }
            Kind::Flag => {
                let value = value.trim().to_ascii_lowercase();
                if ["true", "false"].contains(&&*value) { Ok(value) } else { Err(wrong(name, "")) }
            }
            Kind::Word(words) => {
                let word = words.iter().find(|word| **word == value);
                word.map(|word| (*word).to_owned()).ok_or_else(|| wrong(name, ""))
            }
            Kind::Text if value.len() > TEXT_BYTES_MAX => {
                let reason = format!(" Reason: It must be shorter than {TEXT_BYTES_MAX} bytes.");
                Err(wrong(name, &reason))
            }
            Kind::Text => match name {
                REDRIVE if !value.is_empty() => Redrive::read(value).map(|redrive| redrive.text()),
                REDRIVE_ALLOW if !value.is_empty() => {
                    RedriveAllow::read(value).map(|_| value.to_owned())
                }
                _ => Ok(value.to_owned()),
            },
        }
    }
}

/// Where messages go that were received too often.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Redrive {
    /// The queue's ARN, as it was given.
    pub(crate) arn: String,
    /// Its name.
    pub(crate) queue: String,
    /// Its account.
    pub(crate) account: String,
    /// How often a message is received.
    receives_max: i64,
}

impl Redrive {
    /// Reads a redrive policy.
    fn read(text: &str) -> Result<Redrive, Error> {
        let invalid = |reason: &str| Error::value(text, REDRIVE, reason);
        let Ok(serde_json::Value::Object(fields)) = serde_json::from_str(text) else {
            return Err(wrong(REDRIVE, " Reason: Redrive policy is not a valid JSON map."));
        };
        let field = |name: &str| {
            fields.get(name).ok_or_else(|| {
                invalid(&format!("Redrive policy does not contain mandatory attribute: {name}."))
            })
        };
        let (count, target) = (field("maxReceiveCount")?, field("deadLetterTargetArn")?);
        if fields.len() > 2 {
            return Err(invalid(
                "Only following attributes are supported: [deadLetterTargetArn, maxReceiveCount].",
            ));
        }
        let arn = target.as_str().unwrap_or_default();
        let address = Address::of_arn(arn);
        let (Some(queue), Some(account)) = (
            address.as_ref().map(|address| address.name.to_string()),
            address.as_ref().and_then(|address| address.account.as_deref()),
        ) else {
            return Err(invalid("Invalid value for deadLetterTargetArn."));
        };
        // Some clients write it as a text.
        let count = count.as_str().map_or_else(|| count.to_string(), str::to_owned);
        let receives_max = count.trim().parse().ok().filter(|count| (1..=1_000).contains(count));
        let receives_max = receives_max.ok_or_else(|| {
            invalid(&format!(
                "Invalid value for maxReceiveCount: {count}, valid values are from 1 to 1000 both \
                 inclusive."
            ))
        })?;
        Ok(Redrive { arn: arn.to_owned(), queue, account: account.to_owned(), receives_max })
    }

    /// It as SQS shows it.
    fn text(&self) -> String {
        json!({ "deadLetterTargetArn": self.arn, "maxReceiveCount": self.receives_max }).to_string()
    }
}

/// Which queues may send their dead letters to a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
enum RedriveAllow {
    All,
    None,
    /// Those with these ARNs.
    Queues(Vec<String>),
}

impl RedriveAllow {
    fn read(text: &str) -> Result<RedriveAllow, Error> {
        let invalid = |reason: &str| Error::value(text, REDRIVE_ALLOW, reason);
        let Ok(serde_json::Value::Object(fields)) = serde_json::from_str(text) else {
            return Err(invalid("It must be a JSON object."));
        };
        let arns = fields.get("sourceQueueArns").and_then(|arns| arns.as_array());
        let arns = arns.map(|arns| {
            arns.iter().filter_map(|arn| arn.as_str().map(str::to_owned)).collect::<Vec<_>>()
        });
        match (fields.get("redrivePermission").and_then(|word| word.as_str()), arns) {
            (Some("allowAll"), None) => Ok(RedriveAllow::All),
            (Some("denyAll"), None) => Ok(RedriveAllow::None),
            (Some("byQueue"), Some(arns)) if (1..=10).contains(&arns.len()) => {
                Ok(RedriveAllow::Queues(arns))
            }
            (Some("byQueue"), _) => Err(invalid("sourceQueueArns must have 1 to 10 ARNs.")),
            (Some("allowAll" | "denyAll"), Some(_)) => {
                Err(invalid("sourceQueueArns goes with the redrivePermission byQueue only."))
            }
            _ => Err(invalid("redrivePermission must be allowAll, denyAll or byQueue.")),
        }
    }

    fn allows(&self, source: &str) -> bool {
        match self {
            RedriveAllow::All => true,
            RedriveAllow::None => false,
            // The region of a request is in every ARN, and means nothing here.
            RedriveAllow::Queues(arns) => {
                let source = Address::of_arn(source);
                source.is_some() && arns.iter().any(|arn| Address::of_arn(arn) == source)
            }
        }
    }
}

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
    description: QueueDescription,
}

impl Queue {
    pub(crate) fn new(name: &str, description: QueueDescription) -> Queue {
        let set = &description.attributes;
        let text = |name: &str| set.get(name).and_then(Value::as_str);
        let number = |name: &str| {
            let default = SETTINGS.iter().find(|setting| setting.name == name);
            let default = default.and_then(|setting| setting.default);
            let number = text(name).and_then(|text| text.parse::<u32>().ok());
            number.or_else(|| default?.parse().ok()).unwrap_or_default()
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
            description,
        }
    }

    /// What was set on it.
    pub(crate) fn attributes(&self) -> &Table {
        &self.description.attributes
    }

    /// Messages that wait for a consumer.
    pub(crate) fn ready(&self) -> u64 {
        self.description.ready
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
    ) -> Result<Vec<(&'static str, String)>, Error> {
        let known = || {
            let settings = SETTINGS.iter().filter(|setting| !setting.is_of_fifo || self.is_fifo);
            COMPUTED.into_iter().chain(settings.map(|setting| setting.name))
        };
        let all = || COMPUTED.into_iter().chain(SETTINGS.iter().map(|setting| setting.name));
        if let Some(other) = asked.iter().find(|name| **name != "All" && all().all(|n| n != **name))
        {
            return Err(unknown(other));
        }
        let is_asked = |name: &str| asked.iter().any(|asked| asked == "All" || asked == name);
        let shown = known().filter(|name| is_asked(name));
        Ok(shown.filter_map(|name| Some((name, self.shown(name, names)?))).collect())
    }
}

fn default_of(name: &str) -> Option<String> {
    let setting = SETTINGS.iter().find(|setting| setting.name == name)?;
    setting.default.map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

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
        queue.shown_all(&["All".into()], &NAMES).expect("known")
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
            ("SqsManagedSseEnabled", "true"),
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
        let shown = queue("a", &kms).shown_all(&names, &NAMES).expect("known");
        assert!(shown.contains(&("SqsManagedSseEnabled", "false".to_owned())), "{shown:?}");
        assert_eq!(shown.len(), 3);
        let reuse = [("KmsDataKeyReusePeriodSeconds", "300")];
        let shown = queue("a", &reuse).shown_all(&names, &NAMES).expect("known");
        assert_eq!(shown, [("SqsManagedSseEnabled", "true".to_owned())]);
        // Whoever makes the queue again finds it as he has described it.
        let again = |period| {
            let given = read(false, &[("KmsDataKeyReusePeriodSeconds", period)]).expect("valid");
            given.difference(&queue("a", &reuse), &NAMES)
        };
        assert_eq!((again("300"), again("60")), (None, Some("KmsDataKeyReusePeriodSeconds")));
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
