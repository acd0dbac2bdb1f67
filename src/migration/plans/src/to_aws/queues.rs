//! What each queue becomes.

use std::collections::BTreeSet;

use isthmus_api::connections::{Connection, Consumer};
use isthmus_api::frameworks::FRAMEWORKS_KEY;
use isthmus_api::queues::{DeliveryLimit, Queue as LocalQueue, QueueDetails};
use serde::Serialize;
use serde_json::{Map, Value};

use super::dead_letters::looks_like_delay_queue;
use super::names::{self, QUEUE_MAX, Wanted};
use super::{Attributes, Planner, Sample};
use crate::Outcome::{Changed, Manual, Unsupported};

const RETENTION: &str = "MessageRetentionPeriod";
const RETENTION_MAX_S: u64 = 14 * 24 * 3600;
const VISIBILITY: &str = "VisibilityTimeout";
const VISIBILITY_DEFAULT_S: u64 = 30;
const VISIBILITY_MAX_S: u64 = 12 * 3600;

/// For a queue that dead-letters without a delivery limit. SQS consumers cannot reject a message.
const DEFAULT_RECEIVES: u64 = 5;

/// The attributes that `main.tf` sets.
const COPIED: [&str; 7] = [
    RETENTION,
    VISIBILITY,
    "DelaySeconds",
    "ReceiveMessageWaitTimeSeconds",
    "ContentBasedDeduplication",
    "DeduplicationScope",
    "FifoThroughputLimit",
];

#[derive(Default, Serialize)]
pub(super) struct Queue {
    /// The queue of Isthmus that moves to it.
    source: Option<String>,
    attributes: Attributes,
    tags: Attributes,
    redrive: Option<Redrive>,
    large_messages: bool,
    /// For its move.
    options: Map<String, Value>,
}

#[derive(Serialize)]
struct Redrive {
    queue: String,
    receives: u64,
}

/// What a bridge could not deliver stays here.
fn is_of_bridge(queue: &LocalQueue) -> bool {
    queue.name.starts_with("bridge.") && queue.name.ends_with(".dead-letters")
}

/// Whether a queue can become an SQS queue.
pub fn is_candidate(queue: &LocalQueue) -> bool {
    let is_of_application = match queue.internal.as_deref() {
        Some("jms-subscription" | "stomp-subscription" | "mqtt-shared-subscription") => {
            queue.durable
        }
        class => class.is_none() && !is_of_bridge(queue),
    };
    is_of_application && !queue.exclusive && !queue.auto_delete && queue.kind != "stream"
}

/// The argument `x-KEY`, then the policy key.
fn values<'q>(queue: &'q LocalQueue, key: &str) -> [Option<&'q Value>; 2] {
    [queue.arguments.get(&format!("x-{key}")), queue.effective_policy_definition.get(key)]
}

pub(super) fn setting<'q>(queue: &'q LocalQueue, key: &str) -> Option<&'q Value> {
    values(queue, key).into_iter().flatten().next().filter(|value| value.as_bool() != Some(false))
}

pub(super) fn seconds(queue: &LocalQueue, key: &str) -> Option<u64> {
    let lowest = values(queue, key).into_iter().flatten().filter_map(Value::as_u64).min();
    lowest.map(|ms| ms.div_ceil(1000))
}

pub(super) fn dead_letters(queue: &LocalQueue) -> bool {
    queue.dead_letter_exchange.is_some() || queue.dead_letter_queue.is_some()
}

/// Whether an SQS client has created it.
fn is_of_sqs(details: &QueueDetails) -> bool {
    details.sqs.as_ref().is_some_and(|it| it.attributes.contains_key(RETENTION))
}

impl<'a> Planner<'a> {
    pub(super) fn queues(&mut self) {
        let (inventory, mut planned, mut wanted) = (self.inventory, Vec::new(), Vec::new());
        for (details, sample) in &inventory.queues {
            let queue = &details.queue;
            if self.is_delay_queue(queue) && self.dead_letters.is_replaced(&queue.name) {
                let detail = "is not needed at AWS: it delays the retries of another queue, whose \
                              visibility timeout does that there. Its messages return to that queue";
                self.note(Changed, &format!("queue {}", queue.name), detail);
                continue;
            }
            if self.is_delay_queue(queue) {
                let detail = "stays here: with a TTL, a dead-letter exchange and no consumers it \
                              looks like a delay queue, and SQS does not dead-letter expired \
                              messages. --include plans it anyway";
                self.note(Unsupported, &format!("queue {}", queue.name), detail);
                continue;
            }
            let is_fifo = self.fifo_reason(details, sample).is_some();
            wanted.push(Wanted { kind: "queue", name: &queue.name, is_fifo });
            planned.push((details, sample));
        }
        let names = names::assign(&wanted, self.options.prefix, QUEUE_MAX);
        self.queue_names = wanted.iter().map(|each| each.name).zip(names).collect();
        for &(details, sample) in &planned {
            self.queue(details, sample);
        }
        self.share_bucket();
        self.note_unsampled(&planned);
        self.other_queues();
    }

    /// SQS moves pointers to a dead-letter queue, whose rollback must be able to follow them.
    fn share_bucket(&mut self) {
        let queues = &mut self.resources.queues;
        let target = |queue: &Queue| queue.redrive.as_ref().map(|it| it.queue.clone());
        let mut open =
            Vec::from_iter(queues.values().filter(|it| it.large_messages).filter_map(target));
        while let Some(name) = open.pop() {
            if let Some(queue) = queues.get_mut(&name).filter(|it| !it.large_messages) {
                queue.large_messages = true;
                open.extend(target(queue));
            }
        }
    }

    fn note_unsampled(&mut self, planned: &[(&QueueDetails, &Sample)]) {
        let redrives = self.resources.queues.values().filter_map(|it| it.redrive.as_ref());
        let targets = BTreeSet::from_iter(redrives.map(|it| it.queue.clone()));
        let seconds = self.inventory.observed.as_secs();
        for (details, _) in planned.iter().filter(|(_, sample)| sample.count == 0) {
            let name = &*details.queue.name;
            let (outcome, detail) = if targets.contains(&self.queue_names[name]) {
                (
                    Changed,
                    "no messages were seen; it is planned for its sources' dead letters".into(),
                )
            } else if is_of_sqs(details) {
                (Changed, "no messages were seen; it is planned by its SQS attributes".into())
            } else {
                let detail = format!(
                    "no messages were seen, in its backlog or in {seconds} s of live traffic, so \
                     their groups, sizes and format are unknown; plan again while its producers \
                     run, with a longer --duration, or check these yourself"
                );
                (Manual, detail)
            };
            self.note(outcome, &format!("queue {name}"), detail);
        }
    }

    /// Whether its consumers use JMS. Without any, its producers tell.
    fn is_jms(&self, details: &QueueDetails, sample: &Sample) -> bool {
        let speaks_jms = |connection: &Connection| {
            connection.protocol.starts_with("OpenWire")
                || connection.client_properties.get("product").is_some_and(|it| it == "QpidJMS")
        };
        let uses_jms = |consumer: &Consumer| {
            let name = consumer.channel_details.connection_name();
            self.inventory.connections.iter().any(|it| Some(&*it.name) == name && speaks_jms(it))
        };
        match &details.consumer_details[..] {
            [] => {
                sample.has_openwire || details.queue.internal.as_deref() == Some("jms-subscription")
            }
            consumers => consumers.iter().any(uses_jms),
        }
    }

    fn other_queues(&mut self) {
        let (inventory, mut has_sessions) = (self.inventory, false);
        for queue in inventory.others.iter().filter(|queue| !is_of_bridge(queue)) {
            let detail = match queue.internal.as_deref() {
                None if queue.kind == "stream" => {
                    "stays here: SQS cannot replay a stream; a bridge can copy it to Kinesis"
                }
                None | Some("temporary" | "jms-subscription" | "stomp-subscription") => {
                    "stays here: SQS has no temporary, exclusive or auto-delete queues"
                }
                Some(class) => {
                    has_sessions |= class.starts_with("mqtt");
                    continue;
                }
            };
            self.note(Unsupported, &format!("queue {}", queue.name), detail);
        }
        if has_sessions {
            self.note(Unsupported, "MQTT sessions", "stay here: SQS and SNS do not serve MQTT");
        }
    }

    fn is_delay_queue(&self, queue: &LocalQueue) -> bool {
        // Outside a loop, a queue with a TTL and a dead-letter queue is usually a work queue.
        (looks_like_delay_queue(queue) && queue.dead_letter_exchange.is_some()
            || self.dead_letters.is_replaced(&queue.name))
            && !self.options.include.contains(&queue.name)
    }

    fn fifo_reason(&self, details: &QueueDetails, sample: &Sample) -> Option<&'static str> {
        let queue = &details.queue;
        let has = |key: &str| setting(queue, key).is_some();
        let has_one_consumer = has("single-active-consumer")
            || has("exclusive-consumers")
            || details.consumer_details.iter().any(|consumer| consumer.exclusive);
        let reasons = [
            (queue.fifo, "it is one here"),
            (self.options.fifo.contains(&queue.name), "--fifo names it"),
            (has_one_consumer, "it has one active consumer"),
            (has("message-deduplication"), "it deduplicates"),
            // In a standard queue that an SQS client created, groups only ask for fairness.
            (sample.has_groups() && !is_of_sqs(details), "its messages have groups"),
        ];
        reasons.into_iter().find(|(applies, _)| *applies).map(|(_, reason)| reason)
    }

    fn queue(&mut self, details: &'a QueueDetails, sample: &Sample) {
        let queue = &details.queue;
        let (subject, name) =
            (format!("queue {}", queue.name), self.queue_names[&*queue.name].clone());
        let attributes = self.attributes(&subject, details);
        let redrive = self.redrive(&subject, queue, names::is_fifo(&name));
        let mut parts = vec![match self.fifo_reason(details, sample) {
            Some(reason) => format!("FIFO queue {name}, because {reason}"),
            None => format!("standard queue {name}, which may reorder and duplicate messages"),
        }];
        parts.extend(attributes.get(VISIBILITY).map(|s| format!("visibility timeout {s} s")));
        parts.extend(attributes.get(RETENTION).map(|s| format!("retention {s} s")));
        parts.extend(redrive.iter().map(|Redrive { queue, receives }| {
            format!("dead-letter queue {queue} after {receives} receives")
        }));
        parts.push(format!("{} sampled", sample.count));
        self.note(Changed, &subject, parts.join("; "));
        let tags = details.sqs.as_ref().map(|sqs| sqs.tags.clone()).unwrap_or_default();
        let mut planned = Queue { attributes, tags, redrive, ..Queue::default() };
        if let Some(framework) = sample.framework {
            if !self.options.include.contains(&queue.name) {
                let detail = format!(
                    "is created, but gets no move: {}. If your consumers read the format that is \
                     used here, --include moves it anyway",
                    framework.refusal()
                );
                self.note(Unsupported, &subject, detail);
                self.resources.queues.insert(name, planned);
                return;
            }
            planned.options.insert(FRAMEWORKS_KEY.to_owned(), "forward".into());
            let detail = format!("its consumers must read the format that {framework} uses here");
            self.note(Changed, &subject, detail);
        }
        let is_jms = self.is_jms(details, sample);
        if is_jms {
            planned.options.insert("dest-jms".to_owned(), true.into());
            let detail = "its move sets dest-jms, for consumers with the Amazon SQS Java Messaging \
                          Library, which has only text, bytes and object messages";
            self.note(Changed, &subject, detail);
        }
        if names::is_fifo(&name) {
            self.fifo_rate(&subject, details, sample);
        }
        self.limits(&subject, details, sample, is_jms);
        (planned.source, planned.large_messages) =
            (Some(queue.name.clone()), sample.needs_bucket());
        self.resources.queues.insert(name, planned);
    }

    fn attributes(&mut self, subject: &str, details: &QueueDetails) -> Attributes {
        let queue = &details.queue;
        let mut all = details.sqs.as_ref().map(|sqs| sqs.attributes.clone()).unwrap_or_default();
        for name in ["Policy", "KmsMasterKeyId", "RedriveAllowPolicy"] {
            if all.contains_key(name) {
                self.note(Manual, subject, format!("its {name} is not copied; add it to main.tf"));
            }
        }
        if all.get("MaximumMessageSize").is_some_and(|bytes| bytes != "1048576") {
            self.note(Changed, subject, "its maximum message size becomes 1 MiB");
        }
        if all.get("DelaySeconds").is_some_and(|delay| delay != "0") {
            self.note(Changed, subject, "forwarded messages are delayed here and again at AWS");
        }
        all.retain(|name, _| COPIED.contains(&name.as_str()));
        if let Some(timeout) = seconds(queue, "consumer-timeout") {
            all.insert(VISIBILITY.to_owned(), timeout.min(VISIBILITY_MAX_S).to_string());
        }
        if let Some(delay) = self.dead_letters.retry_delay(&queue.name) {
            // It is also the time that a consumer has for a message, so it never gets shorter.
            let own = all.get(VISIBILITY).and_then(|it| it.parse().ok());
            let timeout = delay.max(own.unwrap_or(VISIBILITY_DEFAULT_S)).min(VISIBILITY_MAX_S);
            all.insert(VISIBILITY.to_owned(), timeout.to_string());
            let detail = format!(
                "its retry loop with a delay of {delay} s becomes a visibility timeout of \
                 {timeout} s; consumers retry a message by not deleting it"
            );
            self.note(if delay > timeout { Unsupported } else { Changed }, subject, detail);
        }
        let retention = match seconds(queue, "message-ttl") {
            Some(_) if dead_letters(queue) || setting(queue, "expiry-queue").is_some() => {
                let detail = "SQS cannot dead-letter expired messages, so the TTL is not copied";
                self.note(Unsupported, subject, detail);
                all.remove(RETENTION);
                RETENTION_MAX_S
            }
            Some(ttl) if !(60..=RETENTION_MAX_S).contains(&ttl) => {
                self.note(Unsupported, subject, "its TTL is outside SQS's 1 minute to 14 days");
                all.remove(RETENTION);
                ttl.clamp(60, RETENTION_MAX_S)
            }
            ttl => ttl.unwrap_or(RETENTION_MAX_S),
        };
        all.entry(RETENTION.to_owned()).or_insert_with(|| retention.to_string());
        all
    }

    fn redrive(&mut self, subject: &str, queue: &'a LocalQueue, is_fifo: bool) -> Option<Redrive> {
        let receives = match queue.delivery_limit {
            Some(DeliveryLimit::Count(limit)) => limit.min(999) + 1,
            _ if dead_letters(queue) => DEFAULT_RECEIVES,
            _ => return None,
        };
        let target = self.dead_letters.target_of(&queue.name);
        let target = target.and_then(|target| self.queue_names.get(target));
        if let Some(name) = target.filter(|name| names::is_fifo(name) == is_fifo) {
            return Some(Redrive { queue: name.clone(), receives });
        }
        if self.dead_letters.is_looping(&queue.name) {
            let detail = "its dead letters return to it here, which SQS cannot do. They go to a new \
                          queue, which needs a consumer or an alarm";
            self.note(Manual, subject, detail);
        } else if dead_letters(queue) {
            let detail = "its dead letters go to a new queue, which needs a consumer or an alarm: \
                          SQS requires exactly one dead-letter queue, of the same type";
            self.note(Manual, subject, detail);
        }
        let wanted = Wanted { kind: "dead letters", name: &queue.name, is_fifo };
        let name = wanted.hashed(self.options.prefix, "-dlq", QUEUE_MAX);
        let attributes = [(RETENTION.to_owned(), RETENTION_MAX_S.to_string())].into();
        self.resources.queues.insert(name.clone(), Queue { attributes, ..Queue::default() });
        Some(Redrive { queue: name, receives })
    }
}
