//! What is wrong, why, and what to do: the first answer for whoever opens the console.
//!
//! Findings come from figures that exist, and are worked out once for all who ask within a few
//! seconds. What has to be seen for a while first is compared with earlier looks.

mod judge;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Json;
use axum::extract::State;
use isthmus_auth::RingState;
use serde_json::{Value, json};
use tokio::sync::Mutex;

use self::judge::{About, Finding, Logins, Sample, judge};
use super::caller::{Caller, Tag};
use super::view::apart;
use super::{Api, ApiError, ApiState, nodes, vhosts};
use crate::mirror::now_ms;

/// How long findings are shared.
const SHARED: Duration = Duration::from_secs(5);

/// Earlier looks that are remembered: those of five minutes, if somebody looks all the time.
const SAMPLES_MAX: usize = 60;

/// What was seen before.
#[derive(Debug, Default)]
pub(super) struct Watch(Mutex<Watched>);

#[derive(Debug, Default)]
struct Watched {
    samples: VecDeque<Sample>,
    findings: Arc<Vec<(Finding, u64)>>,
}

impl Watch {
    /// Forgets all samples, so that the next request sees a change at once.
    pub(super) async fn reset(&self) {
        self.0.lock().await.samples.clear();
    }
}

impl Api {
    /// Whether `name` is the only user.
    pub(crate) fn has_only_user(&self, name: &str) -> bool {
        let directory = self.directory.load();
        directory.user_count() == 1 && directory.user(name).is_some()
    }

    /// The findings, each with the time since when it holds, in milliseconds since 1970.
    async fn findings(&self) -> Result<Arc<Vec<(Finding, u64)>>, ApiError> {
        // Who comes meanwhile waits for the same answer.
        let mut watched = self.findings.0.lock().await;
        if watched.samples.back().is_some_and(|last| last.at.elapsed() < SHARED) {
            return Ok(Arc::clone(&watched.findings));
        }
        let sample = self.sample().await?;
        let found = judge(&watched.samples, &sample);
        let before: BTreeMap<_, u64> =
            watched.findings.iter().map(|(finding, since)| (finding.subject(), *since)).collect();
        let now = now_ms();
        let findings = found.into_iter().map(|finding| {
            let since = before.get(&finding.subject()).copied().unwrap_or(now);
            (finding, since)
        });
        let findings = Arc::new(findings.collect::<Vec<_>>());
        if watched.samples.len() == SAMPLES_MAX {
            watched.samples.pop_front();
        }
        watched.samples.push_back(sample);
        watched.findings = Arc::clone(&findings);
        Ok(findings)
    }

    async fn sample(&self) -> Result<Sample, ApiError> {
        let metrics = self.metrics.get().cloned();
        let mut known = self.mirror.queues(self.broker()?).await.ok_or(ApiError::Unavailable)?;
        let view = self.view().await?;
        let short_nodes = nodes::short(self).await;
        let logins = Logins {
            guest_is_local: self.directory.load().user("guest").map(|guest| guest.loopback_only),
            guest_is_alone: self.has_only_user("guest"),
            is_ring_locked: self.key_ring().state() == RingState::Locked,
            is_open: self.status.listeners().iter().any(|one| !one.address.ip().is_loopback()),
        };
        let refused = self.topics.get().map(|sns| sns.refused_credentials()).unwrap_or_default();
        let sample = move || {
            let figures = metrics.map(|metrics| metrics.snapshot()).unwrap_or_default();
            known.sort(&view.topology);
            let mut sample = Sample::new(Instant::now(), &figures, &view, &known, logins);
            sample.short_nodes = short_nodes;
            sample.refused_credentials = refused;
            sample
        };
        apart(sample).await
    }
}

pub(super) async fn list(State(api): ApiState, caller: Caller) -> Result<Json<Value>, ApiError> {
    let seen = vhosts::seen_by(&caller, &api).await?;
    let findings = api.findings().await?;
    let is_shown = |about: &About| match about {
        About::Queue { vhost, .. } => seen.iter().any(|seen| seen == vhost),
        About::User(_) | About::KeyRing | About::Provider(_) => caller.is(Tag::Administrator),
        About::Node | About::Exchanges | About::Connections => true,
    };
    let shown = findings.iter().filter(|(finding, _)| is_shown(&finding.about));
    let shown: Vec<Value> = shown.map(|(finding, since)| show(finding, *since)).collect();
    Ok(Json(json!({ "findings": shown })))
}

fn show(finding: &Finding, since: u64) -> Value {
    let about = match &finding.about {
        About::Node => json!({ "kind": "node" }),
        About::Exchanges => json!({ "kind": "exchange" }),
        About::Connections => json!({ "kind": "connection" }),
        About::User(name) => json!({ "kind": "user", "name": name }),
        About::Provider(_) => json!({ "kind": "provider" }),
        About::KeyRing => json!({ "kind": "key_ring" }),
        About::Queue { vhost, name } => {
            json!({ "kind": "queue", "vhost": &**vhost, "name": &**name })
        }
    };
    json!({
        "kind": finding.kind,
        "severity": finding.severity.name(),
        "title": finding.title,
        "reason": finding.reason,
        "advice": finding.advice,
        "about": about,
        "since": since,
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::World;
    use super::*;

    #[tokio::test]
    async fn findings_are_shared_for_a_moment() {
        let world = World::start();
        let first = world.get("findings").await.json;
        assert_eq!(first, json!({ "findings": [] }));
        assert_eq!(world.put("queues/%2F/q", &Value::Null).await, 201);
        assert_eq!(world.api.findings.0.lock().await.samples.len(), 1);
        assert_eq!(world.get("findings").await.json, first);
        assert_eq!(world.api.findings.0.lock().await.samples.len(), 1);
    }
}
