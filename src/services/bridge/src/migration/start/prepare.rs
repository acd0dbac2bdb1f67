//! Prepared moves forward to the old broker until they are started, so that applications can move
//! in any order.

use isthmus_contract::jms::binding_key;

use super::Starting;
use crate::migration::survey::{ADVISORY_PREFIX, Survey};
use crate::migration::{names, topics};

/// The JMS topics that have subscribers, without those that a wildcard among them covers.
fn subscribed_topics(survey: &Survey) -> Vec<String> {
    let all = survey.topics.iter().filter(|name| !name.starts_with(ADVISORY_PREFIX));
    let all: Vec<_> = all.map(|name| (name, binding_key(name))).collect();
    let is_covered =
        |key: &str| all.iter().any(|(_, other)| **other != *key && topics::covers(other, key));
    let widest = all.iter().filter(|(_, key)| !is_covered(key));
    widest.map(|(name, _)| format!("{}{name}", names::TOPIC)).collect()
}

impl Starting<'_> {
    /// The moves to start or to prepare. Subscribers at the old broker can be reached only through
    /// their topics.
    pub(super) fn chosen(&self, mut names: Vec<String>) -> Vec<String> {
        if self.request.prepare && self.request.all {
            names.retain(|name| !name.starts_with(names::CLIENT) && name != names::SCHEDULER);
            names.extend(self.survey.map(subscribed_topics).unwrap_or_default());
        }
        names
    }

    /// Why a request to prepare `name` does nothing.
    pub(super) async fn why_not_prepared(&self, name: &str) -> Option<&'static str> {
        if !self.request.prepare {
            None
        } else if self.acting.find(name).is_some_and(|found| !found.is_prepared()) {
            Some("its move has already started")
        } else if name.starts_with(names::CLIENT) || name == names::SCHEDULER {
            Some("it cannot be forwarded to the old broker; prepare its topics or queues")
        } else if matches!(self.local_queue(name).await, Ok(true)) {
            Some("a stream is not forwarded to the old broker; move its consumers first")
        } else {
            None
        }
    }
}
