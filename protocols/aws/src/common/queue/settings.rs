//! Attributes of queues by their names in SQS: what they allow, and where they are kept.
//!
//! They are kept with the queue as it was given, as text. What the broker itself acts on is beside
//! that under the broker's names ([`isthmus_model::attributes`]), and is what counts.

use std::borrow::Cow;

use isthmus_model::{Table, Value, attributes};

use super::redrive::{Redrive, RedriveAllow};
use crate::common::encryption::SERVICE_KEY;
use crate::common::error::{Code, Error};

/// The end of the names of FIFO queues.
pub(crate) const FIFO: &str = ".fifo";

/// When a queue was made by SQS, in seconds since 1970.
pub(crate) const CREATED: &str = attributes::CREATED;
/// When its attributes were changed last.
pub(crate) const MODIFIED: &str = attributes::MODIFIED;
pub(crate) const POLICY: &str = "Policy";
pub(crate) const RETENTION: &str = "MessageRetentionPeriod";
pub(crate) const REDRIVE: &str = "RedrivePolicy";
pub(crate) const REDRIVE_ALLOW: &str = "RedriveAllowPolicy";
pub(crate) const KMS_KEY: &str = "KmsMasterKeyId";
pub(crate) const KMS_REUSE: &str = "KmsDataKeyReusePeriodSeconds";
pub(crate) const SQS_SSE: &str = "SqsManagedSseEnabled";

/// Whether equal messages are looked for in their group alone. That is decided when a queue is
/// made: `DeduplicationScope` may be changed later, and changes nothing.
pub(crate) const BY_GROUP: &str = "deduplicates_by_group";

/// Bytes of a policy or another text at the most. Every node has them in its memory.
pub(crate) const TEXT_BYTES_MAX: usize = 64 * 1024;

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
    setting(RETENTION, Kind::Number(60, 1_209_600), Some("1209600")),
    setting("ReceiveMessageWaitTimeSeconds", Kind::Number(0, 20), Some("0")),
    setting("VisibilityTimeout", Kind::Number(0, 43_200), Some("30")),
    // The default depends on whether the broker is encrypted.
    setting(SQS_SSE, Kind::Flag, None),
    setting(KMS_KEY, Kind::Text, None),
    setting(KMS_REUSE, Kind::Number(60, 86_400), Some("300")),
    setting(POLICY, Kind::Text, None),
    setting(REDRIVE, Kind::Text, None),
    setting(REDRIVE_ALLOW, Kind::Text, None),
    of_fifo("FifoQueue", Kind::Flag, "true"),
    of_fifo("ContentBasedDeduplication", Kind::Flag, "false"),
    of_fifo("DeduplicationScope", Kind::Word(&["queue", "messageGroup"]), "queue"),
    of_fifo("FifoThroughputLimit", Kind::Word(&["perQueue", "perMessageGroupId"]), "perQueue"),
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

pub(crate) fn unknown(name: &str) -> Error {
    Error::new(Code::InvalidAttributeName, format!("Unknown Attribute {name}."))
        .explained(format!("there is no attribute '{name}'"))
}

pub(crate) fn wrong(name: &str, reason: &str) -> Error {
    let text = format!("Invalid value for the parameter {name}. Reason: {reason}");
    Error::new(Code::InvalidAttributeValue, text).explained(format!("{name} is invalid: {reason}"))
}

/// SQS does not say which values are `allowed`.
fn not_among(name: &str, allowed: &str) -> Error {
    Error::new(Code::InvalidAttributeValue, format!("Invalid value for the parameter {name}."))
        .explained(format!("{name} must be {allowed}"))
}

/// Attributes that a request sets, as they are kept.
#[derive(Clone, Debug, Default)]
pub(crate) struct Given(pub(crate) Vec<(&'static str, String)>);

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
                }
                .explained(format!("{name} is only for FIFO queues, whose names end in .fifo")));
            }
            let value = setting.canonical(&value)?;
            if setting.name == "FifoQueue" && value != "true" {
                return Err(wrong("FifoQueue", "Modifying queue type is not supported."));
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

    /// The key that these attributes request encryption with.
    pub(crate) fn requested_key(&self) -> Option<&str> {
        key_among(|name| self.get(name))
    }

    /// Refuses a throughput limit that does not fit the deduplication scope, which is `scope` unless
    /// one is given.
    pub(crate) fn check_throughput_limit(&self, scope: Option<&str>) -> Result<(), Error> {
        const LIMIT: &str = "FifoThroughputLimit";
        let is_by_group = self.get("DeduplicationScope").or(scope) == Some("messageGroup");
        if self.get(LIMIT) != Some("perMessageGroupId") || is_by_group {
            return Ok(());
        }
        let reason = "To set FifoThroughputLimit to perMessageGroupId, the \
                      DeduplicationScope must be messageGroup.";
        Err(wrong(LIMIT, reason))
    }

    /// The redrive policy, if one is given: `Some(None)` removes it.
    pub(crate) fn redrive(&self) -> Result<Option<Option<Redrive>>, Error> {
        match self.get(REDRIVE) {
            None => Ok(None),
            Some("") => Ok(Some(None)),
            Some(text) => Redrive::read(text).map(|redrive| Some(Some(redrive))),
        }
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
                RETENTION => {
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

impl Setting {
    /// A value as it is kept.
    fn canonical(&self, value: &str) -> Result<String, Error> {
        let name = self.name;
        match self.kind {
            Kind::Number(min, max) => {
                let number = value.trim().parse::<i64>().ok();
                let number = number.filter(|number| (min..=max).contains(number));
                let refusal = || not_among(name, &format!("a whole number from {min} to {max}"));
                number.map(|number| number.to_string()).ok_or_else(refusal)
            }
            Kind::Flag => {
                let value = value.trim().to_ascii_lowercase();
                if ["true", "false"].contains(&&*value) {
                    Ok(value)
                } else {
                    Err(not_among(name, "true or false"))
                }
            }
            Kind::Word(words) => {
                let word = words.iter().find(|word| **word == value);
                word.map(|word| (*word).to_owned())
                    .ok_or_else(|| not_among(name, &words.join(" or ")))
            }
            Kind::Text if value.len() > TEXT_BYTES_MAX => {
                let reason = format!("It must be shorter than {TEXT_BYTES_MAX} bytes.");
                Err(wrong(name, &reason))
            }
            Kind::Text => match name {
                REDRIVE if !value.is_empty() => Redrive::read(value).map(|redrive| redrive.text()),
                POLICY if !value.is_empty() => {
                    crate::common::policy::check(value).map(|()| value.to_owned())
                }
                REDRIVE_ALLOW if !value.is_empty() => {
                    RedriveAllow::read(value).map(|_| value.to_owned())
                }
                _ => Ok(value.to_owned()),
            },
        }
    }
}

/// The key that a queue with these stored attributes requests encryption with.
pub(crate) fn requested_key(attributes: &Table) -> Option<&str> {
    key_among(|name| attributes.get(name)?.as_str())
}

fn key_among<'a>(get: impl Fn(&str) -> Option<&'a str>) -> Option<&'a str> {
    let managed = || (get(SQS_SSE) == Some("true")).then_some(SERVICE_KEY);
    get(KMS_KEY).filter(|key| !key.is_empty()).or_else(managed)
}

/// The value of an attribute that was not set.
pub(crate) fn default_of(name: &str) -> Option<String> {
    let setting = SETTINGS.iter().find(|setting| setting.name == name)?;
    setting.default.map(str::to_owned)
}

/// The names of the attributes that can be set on a queue of this type.
pub(crate) fn settable(is_fifo: bool) -> impl Iterator<Item = &'static str> {
    SETTINGS
        .iter()
        .filter(move |setting| is_fifo || !setting.is_of_fifo)
        .map(|setting| setting.name)
}
