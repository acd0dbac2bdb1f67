//! Compares the findings with the alerts that are firing, and publishes the differences.
//!
//! The firing alerts are stored, so that the next leader resolves them instead of repeating them.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_api::alerts::AlertTopic;
use isthmus_broker::{Environment, LeaderService};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::message::{Alert, AlertState};
use crate::api::findings::Report;
use crate::api::findings::finding::{About, Finding};
use crate::api::findings::list::parts;
use crate::api::{Api, ApiError, stored};

const STATE: &str = "alerts.firing";

const PERIOD: Duration = Duration::from_secs(2);

/// A finding that returns within this time has not ended.
const RESOLVE_AFTER: Duration = Duration::from_secs(10);

/// A new leader needs this long to observe trends, and to outlast grace periods.
const INHERITED_RESOLVE_AFTER: Duration = Duration::from_secs(360);

/// One cause can affect thousands of queues. One more alert stands for the rest.
const FIRING_PER_KIND_MAX: usize = 10;

const OUTBOX_MAX: usize = 1000;

#[derive(Serialize, Deserialize)]
struct Stored {
    target: AlertTopic,
    firing: Vec<Alert>,
}

/// The kind of a finding; the kind, virtual host and name of its object; and a subscription.
type Key<'f> = (&'f str, (&'f str, Option<&'f str>, Option<&'f str>), Option<&'f str>);

fn key_of(Alert { kind, about, .. }: &Alert) -> Key<'_> {
    (
        kind,
        (&about.kind, about.vhost.as_deref(), about.name.as_deref()),
        about.subscription.as_deref(),
    )
}

fn finding_key(Finding { kind, about, .. }: &Finding) -> Key<'_> {
    let subscription =
        if let About::Subscription(_, id) = about { Some(id.as_str()) } else { None };
    (kind.name(), parts(about), subscription)
}

#[derive(Default)]
struct Tracker {
    /// Each with the time at which it is resolved, unless its finding is seen again.
    firing: Vec<(Alert, Instant)>,
    outbox: VecDeque<Alert>,
}

impl Tracker {
    fn observe(&mut self, report: &Report, target: &AlertTopic, now: Instant) {
        let places: HashMap<Key<'_>, usize> =
            self.firing.iter().map(|(alert, _)| key_of(alert)).zip(0..).collect();
        let severe = report.findings.iter().filter(|it| it.0.severity <= target.severity);
        let (muted, severe): (Vec<_>, Vec<_>) =
            severe.partition(|(finding, _)| report.muted_until(finding).is_some());
        // Muted alerts stay firing, but leave room for others.
        let mut present: Vec<usize> =
            muted.iter().filter_map(|it| places.get(&finding_key(&it.0)).copied()).collect();
        let mut of_kind: HashMap<&str, usize> = HashMap::new();
        for (key, _) in places.iter().filter(|(_, place)| !present.contains(place)) {
            *of_kind.entry(key.0).or_default() += 1;
        }
        let (mut seen, mut changed) = (HashSet::new(), Vec::new());
        for (finding, since) in severe {
            let mut key = finding_key(finding);
            let count = of_kind.entry(key.0).or_default();
            let overflows = !places.contains_key(&key) && *count >= FIRING_PER_KIND_MAX;
            if overflows && !seen.contains(&key) {
                key = (key.0, parts(&About::Broker), None);
            }
            if !seen.insert(key) {
                continue;
            }
            let place = places.get(&key).copied();
            present.extend(place);
            if place.is_none_or(|place| finding.severity < self.firing[place].0.severity) {
                *count += usize::from(place.is_none());
                let alert = if overflows { Alert::overflow } else { Alert::new };
                changed.push((place, alert(finding, *since)));
            }
        }
        present.into_iter().for_each(|place| self.firing[place].1 = now + RESOLVE_AFTER);
        for (place, alert) in changed {
            self.outbox.push_back(alert.clone());
            match place {
                Some(place) => self.firing[place].0 = alert,
                None => self.firing.push((alert, now + RESOLVE_AFTER)),
            }
        }
        let ended = self.firing.extract_if(.., |(_, resolve_at)| *resolve_at <= now);
        self.outbox.extend(ended.map(|(alert, _)| Alert { state: AlertState::Resolved, ..alert }));
        self.outbox.drain(..self.outbox.len().saturating_sub(OUTBOX_MAX));
    }
}

struct Publisher(Arc<Api>);

impl Api {
    /// The service that publishes alerts while this node leads.
    pub fn alert_publisher(self: Arc<Self>) -> impl LeaderService {
        Publisher(self)
    }
}

impl Publisher {
    fn target(&self) -> Option<AlertTopic> {
        stored::parameter(&self.0.recent_settings().ok()?, AlertTopic::PARAMETER)
    }

    /// Publishes until the target changes.
    async fn publish_to(&self, target: AlertTopic) -> Result<(), ApiError> {
        let api = &self.0;
        let stored =
            stored::state::<Stored>(&api.settings().await?, STATE).filter(|it| it.target == target);
        let resolve_at = Instant::now() + INHERITED_RESOLVE_AFTER;
        let firing = stored.into_iter().flat_map(|it| it.firing).map(|alert| (alert, resolve_at));
        let (mut tracker, mut is_stored) =
            (Tracker { firing: firing.collect(), ..Tracker::default() }, true);
        while self.target().as_ref() == Some(&target) {
            let report = api.findings.latest();
            if report.is_valid {
                tracker.observe(&report, &target, Instant::now());
            }
            is_stored &= tracker.outbox.is_empty();
            let error =
                self.flush(&target, &mut tracker.outbox).await.err().map(|error| error.to_string());
            let before = std::mem::replace(&mut *api.alerts.error.lock(), error.clone());
            if let (None, Some(error)) = (before, error) {
                tracing::warn!(topic = target.topic, error, "cannot publish alerts; retrying");
            }
            if !is_stored && tracker.outbox.is_empty() {
                let firing = tracker.firing.iter().map(|(alert, _)| alert.clone()).collect();
                is_stored =
                    api.set_state(STATE, Stored { target: target.clone(), firing }).await.is_ok();
            }
            sleep(PERIOD).await;
        }
        // Enabling the same topic again starts afresh.
        api.set_state(STATE, None::<Stored>).await
    }

    async fn flush(
        &self,
        target: &AlertTopic,
        outbox: &mut VecDeque<Alert>,
    ) -> Result<(), ApiError> {
        // Also while no alert is due, so that the finding comes before the emergency.
        self.0.must_have_subscriber(target).await?;
        while let Some(alert) = outbox.front() {
            self.0.publish_alert(target, alert).await?;
            outbox.pop_front();
        }
        Ok(())
    }
}

impl LeaderService for Publisher {
    fn name(&self) -> &'static str {
        "alerts"
    }

    fn lead<'a>(&'a mut self, _: &'a Environment) -> BoxFuture<'a, ()> {
        Box::pin(async {
            loop {
                if let Some(target) = self.target() {
                    self.publish_to(target).await.ok();
                    self.0.alerts.error.lock().take();
                }
                sleep(PERIOD).await;
            }
        })
    }

    fn step_down(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async { drop(self.0.alerts.error.lock().take()) })
    }
}

#[cfg(test)]
mod tests {
    use isthmus_api::health::FindingSeverity::{Urgent, Warning};

    use super::*;
    use crate::api::findings::finding::Kind;

    #[test]
    fn a_finding_is_published_when_it_begins_gets_worse_and_has_ended() {
        let target = AlertTopic { vhost: "/".into(), topic: "t".into(), severity: Warning };
        let (mut tracker, start) = (Tracker::default(), Instant::now());
        let mut published = |second, queues: usize, severity| {
            let finding = |queue: usize| {
                let about = About::Queue(("/".into(), queue.to_string().into()));
                (Finding::new(Kind::NoConsumer, about, "", "", "").graded(severity, true), 0)
            };
            let mut report = Report::default();
            report.findings.extend((0..queues).map(finding));
            tracker.observe(&report, &target, start + Duration::from_secs(second));
            Vec::from_iter(tracker.outbox.drain(..).map(|alert| (alert.state, alert.severity)))
        };
        assert_eq!(published(0, 1, Warning), [(AlertState::Firing, Warning)]);
        assert_eq!(published(5, 0, Warning), []);
        assert_eq!(published(9, 1, Warning), []);
        assert_eq!(published(10, 1, Urgent), [(AlertState::Firing, Urgent)]);
        assert_eq!(published(15, 1, Warning), []);
        assert_eq!(published(25, 0, Warning), [(AlertState::Resolved, Urgent)]);
        assert_eq!(published(30, 500, Warning).len(), FIRING_PER_KIND_MAX + 1);
        assert_eq!(published(35, 500, Warning), []);
    }
}
