//! An SQS queue as definitions have it: SQS's attributes as text, beside the broker's own.

use serde_json::{Map, Value, json};

use super::VHOST;

pub(crate) const FIFO: &str = ".fifo";

/// The attributes that are numbers, with their limits. The import does not check these.
const NUMBERS: [(&str, u64, u64); 6] = [
    ("DelaySeconds", 0, 900),
    ("KmsDataKeyReusePeriodSeconds", 60, 86_400),
    ("MaximumMessageSize", 1_024, 1_048_576),
    ("MessageRetentionPeriod", 60, 1_209_600),
    ("ReceiveMessageWaitTimeSeconds", 0, 20),
    ("VisibilityTimeout", 0, 43_200),
];

const RECEIVES_MAX: u64 = 1_000;

pub(crate) struct Queue {
    pub(crate) name: String,
    attributes: Map<String, Value>,
}

impl Queue {
    pub(crate) fn new(name: &str, is_fifo: bool) -> Queue {
        let mut queue = Queue { name: name.to_owned(), attributes: Map::new() };
        // Marks it as an SQS queue, which stores every message. 0 means that the time is unknown.
        queue.set("CreatedTimestamp", "0");
        if is_fifo {
            queue.set("groups", "strict");
            queue.set("deduplicates_by_group", false);
        }
        queue
    }

    pub(crate) fn set(&mut self, name: &str, value: impl Into<Value>) {
        self.attributes.insert(name.to_owned(), value.into());
    }

    pub(crate) fn is_number(name: &str) -> bool {
        NUMBERS.iter().any(|(known, ..)| *known == name)
    }

    /// Sets the nearest value that SQS allows, and returns it.
    pub(crate) fn set_number(&mut self, name: &str, value: u64) -> u64 {
        let limits = NUMBERS.iter().find(|(known, ..)| *known == name);
        let value = limits.map_or(value, |(_, min, max)| value.clamp(*min, *max));
        match name {
            "MessageRetentionPeriod" => self.set("retention_ms", value * 1_000),
            _ => self.set(name, value.to_string()),
        }
        value
    }

    /// Sets the nearest `maxReceiveCount` that SQS allows, and returns it.
    pub(crate) fn set_redrive(&mut self, dead_letter_queue: &str, receives: u64) -> u64 {
        let receives = receives.clamp(1, RECEIVES_MAX);
        self.set("dead_letter_queue", dead_letter_queue);
        self.set("delivery_limit", receives - 1);
        receives
    }

    pub(crate) fn tag(&mut self, name: &str, value: &str) {
        self.set(&format!("Tag.{name}"), value);
    }

    pub(crate) fn definition(self) -> Value {
        json!({
            "vhost": VHOST,
            "name": self.name,
            "durable": true,
            "auto_delete": false,
            "arguments": {},
            "attributes": self.attributes,
        })
    }
}
