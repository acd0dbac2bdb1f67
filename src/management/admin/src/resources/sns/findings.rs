//! SNS deliveries, and the providers of SMS and mobile push.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use isthmus_api::aws::{ProviderFailures, SnsHealth, TopicFailures};

use crate::api::findings::finding::{About, Finding, GRACE, Kind, Name, Severity};
use crate::api::findings::trend::Increase;
use crate::api::findings::words::{counted, messages, quoted};

/// How long a failure is reported if no further attempt shows whether it persists.
const MEMORY: Duration = Duration::from_secs(15 * 60);

/// A drop stays urgent this long even if other messages are delivered.
const DROPPING: Duration = Duration::from_secs(120);

const BLOCKED_ADVICE: &str = "Restore the endpoint or the subscriber's permissions, subscribe the \
    endpoint again as another user, or delete the subscription, which drops its backlog and its \
    parked messages.";

/// Failures in a row that are the provider's fault rather than a message's.
const PROVIDER_FAILURES_MIN: u64 = 5;

#[derive(Debug, Default)]
pub(crate) struct Checks {
    /// Failed attempts.
    topics: HashMap<Name, Increase>,
    providers: HashMap<String, Increase>,
}

impl Checks {
    pub(crate) fn check(&mut self, deliveries: &SnsHealth, now: Instant) -> Vec<Finding> {
        let mut before = std::mem::take(self);
        let mut found = Vec::new();
        for topic in &deliveries.topics {
            let name: Name = (topic.vhost[..].into(), topic.name[..].into());
            let mut failed = before.topics.remove(&name).unwrap_or_default();
            let has_failed = failed.observe(topic.failed_attempts, MEMORY, now) > 0;
            found.extend(of_topic(topic, &name, has_failed));
            self.topics.insert(name, failed);
        }
        for provider in &deliveries.providers {
            let mut failed = before.providers.remove(&provider.name).unwrap_or_default();
            let has_failed = failed.observe(provider.failures_in_a_row, MEMORY, now) > 0;
            found.extend(of_provider(provider, has_failed));
            self.providers.insert(provider.name.clone(), failed);
        }
        found
    }
}

fn of_topic(topic: &TopicFailures, name: &Name, has_failed: bool) -> Option<Finding> {
    let dropped = topic.dropped;
    let is_dropping = topic.failing > 0 || topic.since_drop.is_some_and(|age| age < DROPPING);
    let advice =
        |otherwise: &'static str| if topic.is_blocked { BLOCKED_ADVICE } else { otherwise };
    let about = About::Topic(name.clone());
    let failing = match topic.failing {
        0 => "No subscription is known to be failing now.".to_owned(),
        count => format!("Deliveries to {} are failing.", counted(count, "subscription")),
    };
    let finding = match dropped {
        1.. => Finding::new(
            Kind::SnsDropped,
            about,
            format!("Topic {} dropped messages", topic.name),
            format!("{} dropped. {failing}", messages(dropped, "was", "were")),
            advice("Check the endpoint, and give the subscription a dead-letter queue."),
        )
        .graded(Severity::Note, !is_dropping),
        0 if topic.failing > 0 && (has_failed || topic.is_blocked) => Finding::new(
            Kind::SnsFailing,
            about,
            format!("Topic {} cannot deliver messages", topic.name),
            failing,
            advice(
                "Check the endpoint and the subscriber's permissions before the retries run out.",
            ),
        )
        .after(GRACE),
        0 => return None,
    };
    let subscription = |id: &String| About::Subscription(name.clone(), id.clone());
    Some(Finding {
        related: topic.failing_ids.iter().map(subscription).collect(),
        detail: topic.error.as_ref().map(|error| format!("Last error: {}", quoted(error))),
        ..finding
    })
}

fn of_provider(provider: &ProviderFailures, has_failed: bool) -> Option<Finding> {
    let ProviderFailures { name, failures_in_a_row: failures, .. } = provider;
    let about = About::Provider(name.clone());
    if let Some(error) = &provider.credentials_error {
        return Some(Finding::new(
            Kind::ProviderCredentials,
            about,
            format!("The credentials for {name} do not work"),
            format!("Deliveries are failing: {}", quoted(error)),
            "Set valid credentials. Waiting messages are retried for about six hours.",
        ));
    }
    let error = provider.error.as_ref()?;
    (has_failed && *failures >= PROVIDER_FAILURES_MIN).then(|| {
        Finding::new(
            Kind::ProviderFailing,
            about,
            format!("The provider for {name} is not accepting messages"),
            format!("The last {} failed: {}", counted(*failures, "request"), quoted(error)),
            "Check the provider's address, account and status. Rejected messages are not retried.",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drops_are_urgent_until_the_endpoint_recovers() {
        let (start, mut checks) = (Instant::now(), Checks::default());
        let mut at = |minutes: u64, failing, failed_attempts, dropped| {
            let topics = vec![TopicFailures {
                failing,
                failed_attempts,
                dropped,
                since_drop: (dropped > 0).then(|| Duration::from_secs((minutes - 1) * 60)),
                ..TopicFailures::default()
            }];
            let deliveries = SnsHealth { topics, ..SnsHealth::default() };
            let found = checks.check(&deliveries, start + Duration::from_secs(minutes * 60));
            found.first().map(|finding| (finding.kind, finding.severity))
        };
        assert_eq!(at(0, 1, 1, 0), Some((Kind::SnsFailing, Severity::Warning)));
        assert_eq!(at(1, 1, 4, 1), Some((Kind::SnsDropped, Severity::Urgent)));
        assert_eq!(at(2, 0, 4, 1), Some((Kind::SnsDropped, Severity::Urgent)));
        assert_eq!(at(3, 0, 4, 1), Some((Kind::SnsDropped, Severity::Note)));
        assert_eq!(at(20, 0, 4, 0), None);
    }
}
