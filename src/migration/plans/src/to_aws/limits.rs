//! What SQS and SNS cannot do, by a queue's settings and a sample of its messages.

use std::collections::BTreeSet;

use isthmus_api::queues::QueueDetails;

use super::queues::setting;
use super::{Planner, Sample};
use crate::Outcome::{self, Changed, Manual, Unsupported};

const SNS_BYTES_MAX: usize = 256 << 10;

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

pub(super) fn is_attribute_name(name: &str) -> bool {
    let is_legal = |c: char| c.is_ascii_alphanumeric() || "_-".contains(c);
    name.len() <= 256
        && name.split('.').all(|part| !part.is_empty() && part.chars().all(is_legal))
        && !["aws.", "amazon."].iter().any(|it| name.to_ascii_lowercase().starts_with(it))
}

impl Planner<'_> {
    pub(super) fn limits(
        &mut self,
        subject: &str,
        details: &QueueDetails,
        sample: &Sample,
        is_jms: bool,
    ) {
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
        // The JMS library decodes them.
        if sample.has_binary && !is_jms {
            self.note(Manual, subject, "sampled bodies are binary; consumers must decode base64");
        }
        if sample.priorities.len() > 1 {
            let detail = "sampled messages have different priorities, which SQS ignores";
            self.note(Unsupported, subject, detail);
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

    /// A move keeps a group's order by sending one of its messages per request.
    pub(super) fn fifo_rate(&mut self, subject: &str, details: &QueueDetails, sample: &Sample) {
        let stats = details.queue.message_stats.as_ref().and_then(|it| it.publish_details.as_ref());
        // A trace skips messages if they come too fast.
        let seen = sample.published as f64 / self.inventory.observed.as_secs_f64().max(1.0);
        let rate = stats.map_or(seen, |it| it.rate.max(seen)) * sample.busiest_share();
        let latency = self.options.latency;
        let capacity = 1.0 / latency.as_secs_f64();
        let limit = format!(
            "a move carries about {capacity:.0} messages/s of each group at a latency of {} ms",
            latency.as_millis()
        );
        let (group, fix) = match sample.has_groups() {
            true => ("its busiest group gets", "use more groups"),
            false => ("without groups, one group gets", "set groups with the option dest-group"),
        };
        if rate > capacity {
            let detail = format!(
                "{group} {rate:.0} messages/s, but {limit}, so the backlog would grow; {fix}, or \
                 move its producers to AWS first"
            );
            self.note(Manual, subject, detail);
        } else if rate > 0.0 {
            self.note(Changed, subject, format!("{group} {rate:.1} messages/s; {limit}"));
        } else {
            self.note(Changed, subject, format!("its rate was not observed; {limit}"));
        }
    }
}
