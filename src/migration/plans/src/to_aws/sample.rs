//! What a queue's backlog and live traffic show of its messages.

use std::collections::{BTreeSet, HashMap};

use isthmus_api::frameworks::Framework;
use isthmus_api::messages::{BrowsedMessage, MessageProperties, PayloadEncoding};
use isthmus_api::traces::{MessageEvent, MessageEventKind};
use serde_json::{Map, Value, json};

use super::limits::{DELAYS, is_attribute_name};
use crate::Outcome::{self, Manual, Unsupported};

const SQS_BYTES_MAX: usize = 1 << 20;

/// The attributes that a move adds, and the names and types of the others.
const OVERHEAD_BYTES: usize = 1024;

/// How many groups are counted. A busy one is among the first.
const GROUPS_MAX: usize = 10_000;

/// A message, whose body may be truncated.
struct Seen<'m> {
    exchange: &'m str,
    properties: &'m MessageProperties,
    group: Option<&'m str>,
    /// `None` if it is not UTF-8.
    text: Option<&'m str>,
    bytes: usize,
    /// That of its publisher.
    protocol: Option<&'m str>,
}

/// What the sampled messages of a queue need.
#[derive(Default)]
pub struct Sample {
    pub(super) count: usize,
    /// How many of them were published during the observation.
    pub(super) published: usize,
    /// An estimate for the largest message, as AWS counts it.
    pub(super) bytes_max: usize,
    pub(super) has_binary: bool,
    pub(super) has_openwire: bool,
    pub(super) priorities: BTreeSet<Option<u8>>,
    pub(super) framework: Option<Framework>,
    pub(super) findings: BTreeSet<(Outcome, &'static str)>,
    groups: HashMap<String, usize>,
    without_group: usize,
}

impl Sample {
    /// Adds a message of the backlog.
    pub fn add_browsed(&mut self, message: &BrowsedMessage) {
        let content = &message.content;
        self.add(&Seen {
            exchange: &content.exchange,
            properties: &content.properties,
            group: message.group_id.as_deref(),
            text: (content.payload_encoding == PayloadEncoding::String)
                .then_some(&*content.payload),
            bytes: content.payload_bytes,
            protocol: Some(&message.protocol),
        });
    }

    /// Adds an event of a trace with payloads. Deliveries stand in for what no client has published,
    /// such as dead letters.
    pub fn add_traced(&mut self, event: &MessageEvent) {
        let is_published = event.event == MessageEventKind::Publish;
        let is_new =
            is_published || event.event == MessageEventKind::Deliver && self.published == 0;
        let Some(properties) = event.properties.as_ref().filter(|_| is_new) else { return };
        self.published += usize::from(is_published);
        let is_text = event.payload_encoding == Some(PayloadEncoding::String);
        self.add(&Seen {
            exchange: event.exchange.as_deref().unwrap_or_default(),
            properties,
            group: event.group_id.as_deref(),
            text: event.payload.as_deref().filter(|_| is_text),
            bytes: event.payload_bytes.unwrap_or_default() as usize,
            protocol: event.protocol.as_deref().filter(|_| is_published),
        });
    }

    fn add(&mut self, message: &Seen<'_>) {
        let &Seen { exchange, properties, group, text, bytes, protocol } = message;
        let (all, none) = (json!(properties), Map::new());
        let headers = properties.headers.as_ref().and_then(Value::as_object).unwrap_or(&none);
        self.count += 1;
        self.add_group(group.or_else(|| headers.get("JMSXGroupID")?.as_str()));
        self.priorities.insert(properties.priority);
        self.has_openwire |= protocol.is_some_and(|it| it.eq_ignore_ascii_case("OpenWire"));
        if !protocol.is_some_and(|it| ["SQS", "SNS"].iter().any(|aws| it.eq_ignore_ascii_case(aws)))
        {
            let body = text.unwrap_or_default().as_bytes();
            self.framework = self.framework.or(Framework::of(|it| headers.contains_key(it), body));
        }
        let is_binary =
            text.is_none_or(|it| it.contains(|c: char| c < ' ' && !"\t\n\r".contains(c)));
        self.has_binary |= is_binary;
        let body = if is_binary { bytes.div_ceil(3) * 4 } else { bytes };
        self.bytes_max = self.bytes_max.max(body + all.to_string().len() + OVERHEAD_BYTES);
        let named = all.as_object().unwrap_or(&none).keys();
        let attributes = named.filter(|it| !matches!(&***it, "headers" | "delivery_mode")).count()
            + headers.len()
            + if exchange.is_empty() { 0 } else { 2 };
        let is_delayed = |name: &String| name == "x-delay" || name.starts_with("AMQ_SCHEDULED_");
        let checks = [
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

    fn add_group(&mut self, group: Option<&str>) {
        match group {
            None => self.without_group += 1,
            Some(group) if self.groups.len() < GROUPS_MAX || self.groups.contains_key(group) => {
                *self.groups.entry(group.to_owned()).or_default() += 1;
            }
            Some(_) => {}
        }
    }

    pub(super) fn has_groups(&self) -> bool {
        !self.groups.is_empty()
    }

    /// The largest group's share of the messages. Those without a group form one.
    pub(super) fn busiest_share(&self) -> f64 {
        let largest = self.groups.values().fold(self.without_group, |a, b| a.max(*b));
        if self.count == 0 { 1.0 } else { largest as f64 / self.count as f64 }
    }

    pub(super) fn needs_bucket(&self) -> bool {
        self.bytes_max > SQS_BYTES_MAX
    }
}
