//! The health model: what is wrong, why, and what to do.
//!
//! The leader evaluates it every few seconds. The console and `isthmus status` read the result from
//! `/api/findings`, and the alert rules and the dashboard from `/metrics`, so all of them agree.
//! Each resource has its own checks, which keep what they need from earlier evaluations.

pub(crate) mod finding;
pub(crate) mod list;
mod metrics;
pub(crate) mod trend;
pub(crate) mod words;

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use isthmus_api::alerts::FindingMute;
use isthmus_model::now_ms;

use self::finding::{About, Finding, Kind};
pub(crate) use self::list::list;
use super::aws_streams::Usage;
use super::view::{View, spawn_blocking};
use super::{Api, ApiError};
use crate::resources::cluster::{self, nodes};
use crate::resources::federation::{self, buffers, links};
use crate::resources::messages::jobs;
use crate::resources::{
    alerts, backups, bridges, connections, encryption, firehose, kinesis, losses, mqtt, overview,
    queries, queues, sns, streams, users,
};

/// The time between evaluations while nobody asks.
const PERIOD: Duration = Duration::from_secs(5);

/// A large broker pauses this many times as long as an evaluation takes, up to the maximum.
const PAUSE_FACTOR: u32 = 20;
const PERIOD_MAX: Duration = Duration::from_secs(30);

/// How long requests share an evaluation.
const SHARED: Duration = Duration::from_secs(2);

/// The state of the health model.
#[derive(Debug, Default)]
pub(crate) struct Watch {
    /// Locked during an evaluation.
    state: tokio::sync::Mutex<State>,
    latest: parking_lot::Mutex<Arc<Report>>,
    pub(crate) mqtt_exchange: OnceLock<String>,
}

#[derive(Debug, Default)]
struct State {
    evaluated_at: Option<Instant>,
    requested_at: Option<Instant>,
    /// The nodes that were running at that request.
    running_nodes: Vec<String>,
    onsets: Onsets,
    node: cluster::node_findings::Checks,
    encryption: encryption::findings::Checks,
    queues: queues::findings::Checks,
    stranded: mqtt::findings::Stranded,
    bridges: bridges::findings::Checks,
    downstreams: federation::downstream_findings::Checks,
    sns: sns::findings::Checks,
    kinesis: kinesis::findings::Checks,
    firehose: firehose::findings::Checks,
    queries: queries::findings::Checks,
    streams: streams::findings::Checks,
    traffic: overview::findings::Checks,
}

/// The result of an evaluation.
#[derive(Clone, Debug, Default)]
pub(crate) struct Report {
    /// False if the evaluation has failed, as it does on a standby.
    pub(crate) is_valid: bool,
    /// The most severe first, each with its onset in milliseconds since 1970.
    pub(crate) findings: Vec<(Finding, u64)>,
    mutes: Vec<FindingMute>,
    bridges: bridges::findings::Totals,
    deliveries: firehose::findings::Totals,
    links: federation::findings::Totals,
    losses: losses::findings::Totals,
}

impl Report {
    pub(crate) fn muted_until(&self, finding: &Finding) -> Option<u64> {
        let mutes = self.mutes.iter().filter(|mute| alerts::mutes::covers(mute, finding));
        mutes.map(|mute| mute.until).max()
    }
}

/// Since when each condition has held without interruption.
#[derive(Debug, Default)]
struct Onsets(HashMap<(Kind, About), (Instant, u64)>);

impl Onsets {
    /// Those of the `found` conditions that have outlasted their grace period.
    fn confirm(&mut self, found: Vec<Finding>, now: Instant) -> Vec<(Finding, u64)> {
        let (before, now_ms) = (std::mem::take(&mut self.0), now_ms());
        let mut confirmed = Vec::new();
        for finding in found {
            let subject = (finding.kind, finding.about.clone());
            let (onset, onset_ms) = before.get(&subject).copied().unwrap_or((now, now_ms));
            self.0.insert(subject, (onset, onset_ms));
            if now.duration_since(onset) >= finding.grace {
                confirmed.push((finding, onset_ms));
            }
        }
        confirmed.sort_by_key(|(finding, _)| (finding.severity, finding.kind));
        confirmed
    }
}

impl Watch {
    /// Makes the next request evaluate the model again.
    pub(crate) async fn reset(&self) {
        self.state.lock().await.requested_at = None;
    }

    pub(crate) fn latest(&self) -> Arc<Report> {
        Arc::clone(&self.latest.lock())
    }
}

fn is_within(at: Option<Instant>, time: Duration) -> bool {
    at.is_some_and(|at| at.elapsed() < time)
}

impl Api {
    /// Evaluates the health model for as long as the future is polled. `mqtt_exchange` is the
    /// exchange that MQTT clients publish to.
    #[inline(never)]
    pub fn watch_health(self: Arc<Self>, mqtt_exchange: &str) -> BoxFuture<'static, ()> {
        self.findings.mqtt_exchange.set(mqtt_exchange.to_owned()).ok();
        Box::pin(async move {
            self.refresh_node_report().await.ok();
            let mut pause = PERIOD;
            loop {
                tokio::time::sleep(pause).await;
                let mut state = self.findings.state.lock().await;
                if !is_within(state.evaluated_at, SHARED) {
                    let started = Instant::now();
                    // It fails on a node that does not lead, which has nothing to report.
                    let took = self.evaluate(&mut state).await.map(|()| started.elapsed());
                    pause = (took.unwrap_or_default() * PAUSE_FACTOR).clamp(PERIOD, PERIOD_MAX);
                }
            }
        })
    }

    /// A recent report. Concurrent requests wait for the same evaluation.
    async fn report(self: Arc<Self>) -> Result<Arc<Report>, ApiError> {
        // In its own task, so that a client that disconnects does not cut an evaluation short.
        let evaluation = isthmus_tasks::reported("api-request", async move {
            let mut state = self.findings.state.lock().await;
            // `/api/nodes` is never cached, and is shown beside the findings.
            let running_nodes = self.running_node_names();
            if !is_within(state.requested_at, SHARED) || state.running_nodes != running_nodes {
                self.evaluate(&mut state).await?;
                (state.requested_at, state.running_nodes) = (state.evaluated_at, running_nodes);
            }
            Ok(self.findings.latest())
        })
        .spawn();
        evaluation.await.map_err(|_| ApiError::Unavailable)?
    }

    async fn evaluate(&self, state: &mut State) -> Result<(), ApiError> {
        // Some checks wait for a commit or for the disk.
        let checked = tokio::select! {
            biased;
            checked = self.check(state) => Some(checked),
            () = self.stalled() => None,
        };
        let (report, result) = match checked.unwrap_or_else(|| self.check_progress(state)) {
            Ok(report) => {
                let mutes = alerts::mutes::active(&self.recent_settings()?);
                (Report { is_valid: true, mutes, ..report }, Ok(()))
            }
            Err(error) => {
                // All counters but those of SNS restart with the next term.
                *state = State { sns: std::mem::take(&mut state.sns), ..State::default() };
                (Report::default(), Err(error))
            }
        };
        *self.findings.latest.lock() = Arc::new(report);
        state.evaluated_at = Some(Instant::now());
        result
    }

    /// Completes if the log or the disk makes no progress.
    async fn stalled(&self) {
        loop {
            tokio::time::sleep(SHARED).await;
            let progress = self.broker().map(isthmus_broker::Broker::progress).unwrap_or_default();
            if progress.is_stalled || progress.has_hanging_disk {
                return;
            }
        }
    }

    /// The latest report, with current findings about the stall.
    fn check_progress(&self, state: &mut State) -> Result<Report, ApiError> {
        let latest = Report::clone(&self.findings.latest());
        let mut found = Vec::from_iter(latest.findings.into_iter().map(|(finding, _)| finding));
        found.retain(|finding| !cluster::progress_findings::KINDS.contains(&finding.kind));
        found.extend(cluster::progress_findings::check(self.broker()?));
        Ok(Report { findings: state.onsets.confirm(found, Instant::now()), ..latest })
    }

    async fn check(&self, state: &mut State) -> Result<Report, ApiError> {
        // First, because the rest fails on a standby.
        let node_report = self.refresh_node_report().await?;
        let view = self.view().await?;
        let (metrics, topics) = (self.metrics.get().cloned(), self.topics.get().cloned());
        let (snapshot, deliveries) = spawn_blocking(move || {
            let snapshot = metrics.map(|metrics| metrics.snapshot()).unwrap_or_default();
            let deliveries = topics.map(|sns| sns.health()).unwrap_or_default();
            (snapshot, deliveries)
        })
        .await?;
        let all_bridges = bridges::summaries(self).await?;
        let Usage { shards, deliveries: delivery_streams } = self.stream_usage(None).await?;
        let all_queries = queries::of_vhosts(self, |_| true).await.unwrap_or_default();
        let lost = self.losses().await?;
        let members = nodes::members(self).await;
        let now = Instant::now();

        let mut found = state.node.check(&snapshot, now);
        found.extend(cluster::findings::check(&members));
        if !snapshot.alarms.disk {
            found.extend(cluster::findings::blocked_by(&self.blocking_node_names()));
        }
        found.extend(cluster::progress_findings::check(self.broker()?));
        found.extend(cluster::clock::check(self.broker()?));
        found.extend(cluster::damage_findings::check(self));
        found.extend(cluster::security_findings::check(self));
        found.extend(users::backend_findings::check(self));
        found.extend(cluster::volume_findings::check(self));
        found.extend(cluster::report_findings::check(self, &node_report)?);
        found.extend(backups::findings(self, &view.settings));
        found.extend(alerts::finding(self));
        found.extend(state.encryption.check(self, &members, now).await?);
        found.extend(state.bridges.check(&all_bridges, snapshot.is_paused_after_restore, now));
        found.extend(bridges::cutover::finding(self));
        found.extend(state.queries.check(&all_queries, &view.settings, now));
        found.extend(state.sns.check(&deliveries, now));
        let is_paused = snapshot.is_paused_after_restore;
        found.extend(state.firehose.check(&delivery_streams, is_paused, (now, now_ms())));
        found.extend(state.kinesis.check_blocking(shards, view.topology.clone(), now).await?);
        found.extend(state.traffic.check(self, &view, &snapshot, now).await?);
        found.extend(connections::advisory_findings::check(self).await?);
        found.extend(mqtt::findings::check(self).await?);
        found.extend(state.stranded.check(self, now).await?);
        found.extend(connections::certificate_findings::check(self).await?);
        found.extend(state.streams.check(self, view.clone(), now).await?);
        let mut roles = bridges::findings::queue_roles(&all_bridges);
        let (of_links, links) = self.check_federation(state, view.clone(), now).await?;
        found.extend(of_links);
        roles.dead_letter_queues.extend(deliveries.dead_letter_queues);
        found.extend(queues::parked::findings(self).await?);
        found.extend(jobs::findings::check(self, &view.topology, now_ms()));
        found.extend(queues::memory_findings::check(self.broker()?).await);
        found.extend(crate::resources::storage_quota::findings(self.broker()?).await);
        found.extend(state.queues.check(self, view, roles, now).await?);
        losses::findings::add(&mut found, &lost, &self.broker()?.vhost_names(), now_ms());

        let findings = state.onsets.confirm(found, now);
        let (bridges, deliveries) = (
            bridges::findings::Totals::of(&all_bridges),
            firehose::findings::Totals::of(&delivery_streams),
        );
        let losses = losses::findings::Totals::of(&lost);
        Ok(Report { findings, bridges, deliveries, links, losses, ..Report::default() })
    }

    async fn check_federation(
        &self,
        state: &mut State,
        view: View,
        now: Instant,
    ) -> Result<(Vec<Finding>, federation::findings::Totals), ApiError> {
        let links = links::all(self).await?;
        let buffers = buffers::all(self, view.topology.clone(), None).await?;
        let mut downstreams = std::mem::take(&mut state.downstreams);
        let (downstreams, result) = spawn_blocking(move || {
            let mut found = federation::findings::check(&links, &view.settings, now_ms());
            found.extend(downstreams.check(&buffers, &view.policies, now));
            let buffered = buffers.iter().map(|buffer| buffer.stats.ready).sum();
            (downstreams, (found, federation::findings::Totals::of(&links, buffered)))
        })
        .await?;
        state.downstreams = downstreams;
        Ok(result)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::api::tests::World;

    #[tokio::test]
    async fn requests_share_an_evaluation() {
        let world = World::start();
        assert_eq!(world.get("findings").await.json, json!({ "findings": [], "omitted": 0 }));
        let first = world.api.findings.state.lock().await.evaluated_at;
        world.get("findings").await;
        let second = world.api.findings.state.lock().await.evaluated_at;
        assert!(first.is_some() && (first == second || !is_within(first, SHARED)));
    }

    #[test]
    fn a_condition_must_outlast_its_grace_period_without_interruption() {
        let (start, mut onsets) = (Instant::now(), Onsets::default());
        let finding = |kind| Finding::new(kind, About::Broker, "", "", "");
        let mut kinds = |seconds, found| {
            let confirmed = onsets.confirm(found, start + Duration::from_secs(seconds));
            confirmed.iter().map(|(finding, _)| finding.kind).collect::<Vec<_>>()
        };
        let slow = || finding(Kind::NoConsumer).after(Duration::from_secs(10));
        assert_eq!(kinds(0, vec![slow()]), []);
        assert_eq!(kinds(5, vec![]), []);
        assert_eq!(kinds(10, vec![slow()]), []);
        let both = vec![slow(), finding(Kind::DiskAlarm)];
        assert_eq!(kinds(20, both), [Kind::DiskAlarm, Kind::NoConsumer]);
    }
}
