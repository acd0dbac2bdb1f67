//! Compares the definitions of an old broker with those of this one.
//!
//! `here`, `rabbitmq` and `activemq` each make an `inventory`, and `differences` compares two.
//! `report` describes the differences as the drift of moves, and `align` removes them for a cutover.

mod activemq;
pub(super) mod align;
mod connection;
mod differences;
mod here;
mod inventory;
mod rabbitmq;
mod report;
mod retries;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use isthmus_api::drift::Drift;
use isthmus_broker::Topology;
use isthmus_model::Destination;
use parking_lot::Mutex;
use tokio::time::Instant;

pub(super) use self::connection::OldConnection;
pub use self::differences::Side;
use self::differences::{Difference, How};
pub(super) use self::inventory::{BindingId, has_exact_arguments};
use self::inventory::{Id, Inventory, expires_ms};
pub(super) use self::rabbitmq::binding;
use self::retries::{Routes, Targets};
use super::survey::Management;
use crate::context::Context;
use crate::definition::{Input, Uri};
use crate::supervisor::Bridges;

/// How long a status is reused, so that a watching console does not load the old broker.
const FRESH_FOR: Duration = Duration::from_secs(5);

/// The most differences in a status, which every move repeats, and in a switch-off answer.
const STATUS_ITEMS_MAX: usize = 10;
const ANSWER_ITEMS_MAX: usize = 50;

/// A virtual host of this broker and one of the old broker, which the move `cx` reaches.
#[derive(Clone, Copy)]
pub(super) struct Pair<'a> {
    pub(super) cx: &'a Context,
    pub(super) vhost: &'a str,
    pub(super) old_vhost: &'a str,
}

impl<'a> Pair<'a> {
    /// The virtual hosts of the move itself.
    pub(super) fn of(cx: &'a Context) -> Pair<'a> {
        Pair {
            cx,
            vhost: &cx.vhost,
            old_vhost: cx.definition.uris().next().map_or("/", Uri::vhost),
        }
    }

    fn is_activemq(&self) -> bool {
        matches!(self.cx.definition.input, Input::OpenWire(..))
    }

    fn management(&self) -> Option<&'a Uri> {
        self.cx.definition.migration.as_ref()?.management.as_ref()
    }

    /// Whether the migration itself uses this user of the old broker.
    fn logs_in_as(&self, user: &str) -> bool {
        let mut uris = self.cx.definition.uris().chain(self.management());
        uris.any(|uri| uri.user.as_deref().unwrap_or("guest") == user)
    }

    fn origin(&self) -> String {
        self.cx.definition.uris().next().map(Uri::origin).unwrap_or_default()
    }

    fn key(&self) -> Key {
        (self.vhost.to_owned(), format!("{}/{}", self.origin(), self.old_vhost))
    }

    fn no_drift(&self) -> Drift {
        Drift { broker: self.origin(), vhost: self.vhost.to_owned(), ..Drift::default() }
    }

    fn unknown_drift(&self, problem: &str) -> Drift {
        Drift { error: Some(format!("the definitions: {problem}")), ..self.no_drift() }
    }
}

/// Both brokers at one moment.
struct Comparison {
    old: Inventory,
    here: Inventory,
    differences: Vec<Difference>,
    routes: Routes,
    /// Why users, permissions and policies are left out.
    settings_error: Option<String>,
}

impl Comparison {
    fn is_transient(&self, id: &Id) -> bool {
        self.old.is_transient(id) || self.here.is_transient(id)
    }
}

/// What the status of moves shows of a comparison.
#[derive(Default)]
pub(super) struct Summary {
    pub(super) drift: Drift,
    /// The timers that hold messages, in words.
    timers: Vec<(Destination, String, Targets)>,
}

impl Summary {
    fn of(pair: &Pair<'_>, compared: &Comparison) -> Summary {
        let busy = compared.routes.timers.values().filter(|timer| timer.messages > 0);
        let mut timers: Vec<_> = busy
            .map(|it| (it.holder.clone(), it.describe(it.messages), compared.routes.targets(it)))
            .collect();
        timers.sort_by(|a, b| a.0.cmp(&b.0));
        Summary { drift: compared.drift(pair, STATUS_ITEMS_MAX), timers }
    }

    /// The first retry queue or delayed exchange that still feeds `queue`, in words.
    pub(super) fn feeder(&self, queue: &str) -> Option<&str> {
        let own = Destination::Queue(queue.into());
        let mut feeders = self.timers.iter().filter(|it| it.0 != own && it.2.contains(queue));
        feeders.next().map(|(_, text, _)| text.as_str())
    }
}

/// The virtual host here, and what identifies the old one.
type Key = (String, String);

/// The latest results, on the leader.
#[derive(Default)]
pub(crate) struct Comparisons {
    summaries: Mutex<BTreeMap<Key, (Instant, Arc<Summary>)>>,
}

impl Comparisons {
    fn store(&self, pair: &Pair<'_>, summary: Summary) -> Arc<Summary> {
        let (mut all, summary) = (self.summaries.lock(), Arc::new(summary));
        all.retain(|_, (at, _)| at.elapsed() < FRESH_FOR);
        all.insert(pair.key(), (Instant::now(), Arc::clone(&summary)));
        summary
    }
}

impl Bridges {
    /// This broker's queues with `x-expires` that have consumers.
    async fn consumed_expiring_queues(&self, topology: &Topology, vhost: &str) -> Vec<Id> {
        let all = topology.queues(vhost).unwrap_or_default().into_iter();
        let expiring = all.filter(|it| expires_ms(&it.def.arguments).is_some());
        let mut queues: Vec<_> = expiring.map(|it| (it.id, Arc::clone(&it.def.name))).collect();
        let consumed = self.shared.broker.inspect(move |leader| {
            let dispatcher = leader.dispatcher();
            queues.retain(|it| dispatcher.receivers_of(it.0).is_some_and(|it| it.consumers > 0));
            queues
        });
        consumed.await.into_iter().flatten().map(|it| Id::Queue(it.1)).collect()
    }

    async fn compare(&self, pair: &Pair<'_>) -> Result<Comparison, String> {
        let Pair { cx, vhost, old_vhost } = *pair;
        let uri = pair.management().ok_or("the move has no management URL (--management)")?;
        let failed = |problem| format!("the management API at {uri}: {problem}");
        let api = Management::new(&cx.shared, &cx.vhost, uri).map_err(failed)?;
        // The queues with `x-expires` that have consumers at either broker.
        let mut consumed = BTreeSet::new();
        let (mut old, routes) = if pair.is_activemq() {
            (activemq::inventory(&api).await.map_err(failed)?, Routes::default())
        } else {
            let listed = rabbitmq::read(&api, old_vhost, true).await.map_err(failed)?;
            consumed.extend(rabbitmq::consumed_expiring_queues(&listed));
            (rabbitmq::inventory(&listed), Routes::of(&listed))
        };
        let settings = match pair.is_activemq() {
            true => None,
            false => Some(rabbitmq::add_settings(&mut old, &api, old_vhost).await),
        };
        let topology = super::topology(&cx.shared).await.map_err(|error| error.to_string())?;
        let mut here = here::inventory(&topology, vhost);
        consumed.extend(self.consumed_expiring_queues(&topology, vhost).await);
        old.remove_expiring_queues(&consumed);
        here.remove_expiring_queues(&consumed);
        match settings {
            None => here::keep_jms_queues(&mut here),
            Some(Ok(())) => {
                here::add_settings(&mut here, &cx.shared.broker.settings().borrow(), vhost);
            }
            Some(Err(_)) => {}
        }
        let dead_letters = Id::Queue(cx.definition.dead_letter_queue.as_str().into());
        if !old.0.contains_key(&dead_letters) {
            here.0.retain(|id, _| *id != dead_letters && !id.parents().contains(&dead_letters));
        }
        Ok(Comparison {
            differences: differences::between(&old, &here, |_| false),
            old,
            here,
            routes,
            settings_error: settings.and_then(Result::err).map(|problem| {
                format!("users, permissions and policies, which need an administrator: {problem}")
            }),
        })
    }

    /// A recent comparison of the brokers of the move `cx`.
    pub(super) async fn summary(&self, cx: &Context) -> Arc<Summary> {
        let (pair, cache) = (Pair::of(cx), &self.shared.comparisons);
        let cached = cache.summaries.lock().get(&pair.key()).cloned();
        if let Some((_, summary)) = cached.filter(|(at, _)| at.elapsed() < FRESH_FOR) {
            return summary;
        }
        let summary = match self.compare(&pair).await {
            Ok(compared) => Summary::of(&pair, &compared),
            Err(problem) => Summary { drift: pair.unknown_drift(&problem), ..Summary::default() },
        };
        cache.store(&pair, summary)
    }

    /// The drift as it is now.
    pub(super) async fn fresh_drift(&self, pair: &Pair<'_>) -> Drift {
        match self.compare(pair).await {
            Ok(compared) => compared.drift(pair, ANSWER_ITEMS_MAX),
            Err(problem) => pair.unknown_drift(&problem),
        }
    }

    /// Why RabbitMQ would still route messages to `queue` that do not reach it here.
    pub(super) async fn why_still_fed(&self, cx: &Context, queue: &str) -> Option<String> {
        let Comparison { differences, routes, .. } = match self.compare(&Pair::of(cx)).await {
            Ok(compared) => compared,
            Err(problem) => return Some(problem),
        };
        let upstream = routes.upstream(queue);
        let is_missing = |it: &&Difference| {
            it.how == How::OnlyAt(Side::Old)
                && matches!(&it.id, Id::Binding(binding) if upstream.contains(&binding.destination))
        };
        if let Some(missing) = differences.iter().find(is_missing) {
            return Some(format!("{}; create it here", missing.describe()));
        }
        let own = Destination::Queue(queue.into());
        let mut feeders: Vec<_> = routes.timers.values().filter(|it| it.holder != own).collect();
        feeders.retain(|timer| routes.targets(timer).contains(queue));
        if feeders.is_empty() {
            return None;
        }
        let (mut connection, mut reason) = (OldConnection::open(cx).await.ok(), None);
        for timer in feeders {
            let exact = match (&mut connection, &timer.holder) {
                (Some(connection), Destination::Queue(name)) => connection.count(name).await,
                _ => None,
            };
            if let messages @ 1.. = exact.unwrap_or(timer.messages) {
                reason = Some(timer.describe(messages));
                break;
            }
        }
        if let Some(connection) = connection {
            connection.close().await;
        }
        reason
    }
}
