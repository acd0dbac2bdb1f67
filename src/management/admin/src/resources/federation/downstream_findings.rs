//! The queues in which messages wait here for other brokers' exchange links.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use isthmus_broker::Policies;
use isthmus_model::Overflow;

use super::buffers::Buffer;
use super::findings::RELATED_MAX;
use super::summary::Outgoing;
use crate::api::findings::finding::{About, Finding, GRACE, Kind, Severity};
use crate::api::findings::trend::Growth;
use crate::api::findings::words::{bytes, counted, growing, messages};

/// The percentages of its limit at which a buffer is reported, and is urgent.
const NEARLY_FULL_PERCENT: u64 = 80;
const FULL_PERCENT: u64 = 95;

/// The growth of the backlog of each connected downstream broker, by virtual host and name.
#[derive(Debug, Default)]
pub(crate) struct Checks(HashMap<(Arc<str>, String), Growth>);

impl Checks {
    pub(crate) fn check(
        &mut self,
        buffers: &[Buffer],
        policies: &Policies,
        now: Instant,
    ) -> Vec<Finding> {
        let mut before = std::mem::take(&mut self.0);
        let mut found: Vec<_> = buffers.iter().filter_map(|one| full(one, policies)).collect();
        let groups = Outgoing::group(buffers, |buffer| {
            (&buffer.vhost, &buffer.downstream, buffer.stats.consumers > 0)
        });
        for ((vhost, downstream, is_connected), group) in groups {
            if !is_connected {
                found.extend(away(&group));
                continue;
            }
            let (key, backlog) = ((Arc::clone(vhost), downstream.clone()), group.backlog());
            let mut growth = before.remove(&key).unwrap_or_default();
            if let Some(rate) = growth.of_backlog(backlog, now) {
                let advice = "Check the network, and the links and queues at that broker.";
                let reason = growing(rate, backlog);
                found.extend(finding(
                    Kind::DownstreamBehind,
                    &group,
                    "is falling behind",
                    reason,
                    advice,
                ));
            }
            self.0.insert(key, growth);
        }
        found
    }
}

fn about(buffer: &Buffer) -> About {
    About::Queue((Arc::clone(&buffer.vhost), Arc::clone(&buffer.entry.def.name)))
}

fn noun(buffer: &Buffer) -> &'static str {
    if buffer.is_mesh { "Mesh member" } else { "Downstream broker" }
}

/// A finding about the first buffer of a downstream broker, which the others show too.
fn finding(
    kind: Kind,
    group: &Outgoing<'_>,
    what: &str,
    reason: String,
    advice: &'static str,
) -> Option<Finding> {
    let (first, others) = group.0.split_first()?;
    let title = format!("{} {} {what}", noun(first), first.downstream);
    let related = others.iter().take(RELATED_MAX).map(|buffer| about(buffer)).collect();
    Some(Finding { related, ..Finding::new(kind, about(first), title, reason, advice) })
}

fn away(group: &Outgoing<'_>) -> Option<Finding> {
    let queues = match &group.0[..] {
        [only] => format!("its queue '{}'", only.entry.def.name),
        all => format!(
            "its {}, such as '{}'",
            counted(all.len() as u64, "queue"),
            all.first()?.entry.def.name
        ),
    };
    let reason = format!("{} waiting in {queues}.", messages(group.backlog(), "is", "are"));
    let advice = "Check that broker and its links. If it was removed for good, delete its queues \
                  here, or they keep growing.";
    let found = finding(Kind::DownstreamAway, group, "is not consuming", reason, advice)?;
    Some(found.graded(Severity::Note, group.backlog() == 0).after(GRACE))
}

fn full(buffer: &Buffer, policies: &Policies) -> Option<Finding> {
    let (def, stats) = (&buffer.entry.def, &buffer.stats);
    if stats.ready == 0 {
        return None;
    }
    let options = policies.of_queue(&buffer.vhost, def).options(def);
    let percent = |used: u64, limit: Option<u64>| Some(used.saturating_mul(100) / limit?.max(1));
    let percent = percent(stats.ready_bytes, options.bytes_max)
        .max(percent(stats.ready, options.length_max))
        .filter(|percent| *percent >= NEARLY_FULL_PERCENT)?;
    let consequence = match options.overflow {
        Overflow::DropHead => "its oldest messages are dropped",
        Overflow::RejectPublish | Overflow::RejectPublishDlx => "publishers are refused",
    };
    let title = format!("Queue {} is {}% full", def.name, percent.min(100));
    let reason = format!(
        "{} {} is {}, and has a backlog of {}. At the limit, {consequence}.",
        noun(buffer),
        buffer.downstream,
        if stats.consumers == 0 { "not consuming" } else { "behind" },
        bytes(stats.ready_bytes),
    );
    let advice = "Check that broker and its links. If it was removed for good, delete this queue.";
    let finding = Finding::new(Kind::DownstreamFull, about(buffer), title, reason, advice);
    Some(finding.graded(Severity::Urgent, percent >= FULL_PERCENT))
}
