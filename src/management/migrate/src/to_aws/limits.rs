//! What SQS and SNS cannot do, by a queue's settings and a sample of its messages.

use std::collections::BTreeSet;

use isthmus_api::messages::{BrowsedMessage, PayloadEncoding};
use isthmus_api::queues::QueueDetails;
use serde_json::{Map, Value, json};

use super::Planner;
use super::queues::setting;
use crate::Outcome::{self, Changed, Manual, Unsupported};

const SQS_BYTES_MAX: usize = 1 << 20;
const SNS_BYTES_MAX: usize = 256 << 10;

/// The attributes that a move adds, and the names and types of the others.
const OVERHEAD_BYTES: usize = 1024;

pub(super) const DELAYS: &str = "SNS cannot delay messages, and SQS for at most 15 minutes. \
    Isthmus forwards them when they are due; producers at AWS need EventBridge Scheduler";

/// Arguments without their `x-`, or policy keys.
const SETTINGS: [(&[&str], Outcome, &str); 7] = [
    (
        &["max-priority", "prioritized-messages"],
        Unsupported,
        "SQS has no priorities; use a queue for each",
    ),
    (&["max-length", "max-length-bytes"], Unsupported, "SQS has no length limit"),
    (&["last-value-key", "last-value-queue"], Unsupported, "SQS has no last-value queues"),
    (&["expires", "expires-when-empty"], Changed, "SQS does not delete unused queues"),
    (
        &["delayed-retry-min"],
        Manual,
        "SQS has no retry delay; consumers must call ChangeMessageVisibility",
    ),
    (
        &["message-deduplication"],
        Manual,
        "producers at AWS must set MessageDeduplicationId, which SQS keeps for 5 minutes",
    ),
    (
        &["single-active-consumer", "exclusive-consumers"],
        Changed,
        "SQS has no single active consumer; consumers take turns within each message group",
    ),
];

/// What the first messages of a queue need.
#[derive(Default)]
pub struct Sample {
    pub(super) count: usize,
    pub(super) has_groups: bool,
    /// An estimate for the largest message, as AWS counts it.
    bytes_max: usize,
    findings: BTreeSet<(Outcome, &'static str)>,
}

impl Sample {
    /// Bodies may be truncated.
    pub fn of(messages: &[BrowsedMessage]) -> Sample {
        let mut sample = Sample { count: messages.len(), ..Sample::default() };
        messages.iter().for_each(|message| sample.add(message));
        let priorities: BTreeSet<_> =
            messages.iter().map(|message| message.content.properties.priority).collect();
        if priorities.len() > 1 {
            let detail = "sampled messages have different priorities, which SQS ignores";
            sample.findings.insert((Unsupported, detail));
        }
        sample
    }

    fn add(&mut self, message: &BrowsedMessage) {
        let (content, none) = (&message.content, Map::new());
        let (properties, all) = (&content.properties, json!(content.properties));
        let headers = properties.headers.as_ref().and_then(Value::as_object).unwrap_or(&none);
        self.has_groups |= message.group_id.is_some() || headers.contains_key("JMSXGroupID");
        let is_binary = matches!(content.payload_encoding, PayloadEncoding::Base64)
            || content.payload.contains(|c: char| c < ' ' && !"\t\n\r".contains(c));
        let bytes = content.payload_bytes;
        let body = if is_binary { bytes.div_ceil(3) * 4 } else { bytes };
        self.bytes_max = self.bytes_max.max(body + all.to_string().len() + OVERHEAD_BYTES);
        let named = all.as_object().unwrap_or(&none).keys();
        let attributes = named.filter(|it| !matches!(&***it, "headers" | "delivery_mode")).count()
            + headers.len()
            + if content.exchange.is_empty() { 0 } else { 2 };
        let is_delayed = |name: &String| name == "x-delay" || name.starts_with("AMQ_SCHEDULED_");
        let checks = [
            (is_binary, Manual, "sampled bodies are binary; consumers must decode base64"),
            (bytes == 0, Manual, "sampled bodies are empty; consumers receive '-'"),
            (
                attributes > 10 || !headers.keys().all(|name| is_attribute_name(name)),
                Manual,
                "sampled headers and properties may exceed ten attributes, or have names that SQS \
                 refuses; consumers find those in the attribute Isthmus.More",
            ),
            (
                properties.expiration.is_some(),
                Unsupported,
                "sampled messages have their own TTL; SQS delivers them after it has passed",
            ),
            (
                properties.reply_to.is_some(),
                Manual,
                "sampled messages have a reply address, which consumers cannot reach through SQS",
            ),
            (headers.keys().any(is_delayed), Unsupported, DELAYS),
        ];
        let found = checks.into_iter().filter(|(applies, ..)| *applies);
        self.findings.extend(found.map(|(_, outcome, detail)| (outcome, detail)));
    }

    pub(super) fn needs_bucket(&self) -> bool {
        self.bytes_max > SQS_BYTES_MAX
    }
}

pub(super) fn is_attribute_name(name: &str) -> bool {
    let is_legal = |c: char| c.is_ascii_alphanumeric() || "_-".contains(c);
    name.len() <= 256
        && name.split('.').all(|part| !part.is_empty() && part.chars().all(is_legal))
        && !["aws.", "amazon."].iter().any(|it| name.to_ascii_lowercase().starts_with(it))
}

impl Planner<'_> {
    pub(super) fn limits(&mut self, subject: &str, details: &QueueDetails, sample: &Sample) {
        for (keys, outcome, detail) in SETTINGS {
            if keys.iter().any(|key| setting(&details.queue, key).is_some()) {
                self.note(outcome, subject, detail);
            }
        }
        let consumers = details.consumer_details.iter();
        for selector in consumers.filter_map(|it| it.selector.as_ref()).collect::<BTreeSet<_>>() {
            let detail = format!("SQS has no selectors, and a consumer uses: {selector}");
            self.note(Unsupported, subject, detail);
        }
        if details.queue.internal.as_deref() == Some("stomp-subscription") {
            let detail = "a STOMP subscriber's selector is not stored; if it has one, add it to \
                          the filter policy, and to the move with the options filter and unselected=drop";
            self.note(Manual, subject, detail);
        }
        for (outcome, detail) in &sample.findings {
            self.note(*outcome, subject, *detail);
        }
        if sample.count == 0 {
            let detail = "not checked: it had no ready messages to sample for sizes, groups, \
                          priorities and headers";
            self.note(Changed, subject, detail);
        }
        let mut bindings = self.inventory.bindings.iter().filter(|it| !it.source.is_empty());
        if sample.needs_bucket() {
            let detail = "sampled messages reach SQS's limit of 1 MiB; larger bodies go to an S3 \
                          bucket, so applications need AWS's extended client";
            self.note(Manual, subject, detail);
        } else if sample.bytes_max > SNS_BYTES_MAX
            && bindings.any(|binding| binding.destination == details.queue.name)
        {
            let detail = "sampled messages reach SNS's default limit of 256 KiB, which affects \
                          producers that move to SNS";
            self.note(Manual, subject, detail);
        }
    }
}
