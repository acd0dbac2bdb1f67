//! What a request would lose, for comparing it with what the user has confirmed.

use std::marker::PhantomData;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::{FromRequestParts, Path, Request};
use axum::http::request::Parts;
use isthmus_api::common::ErrorResponse;
use isthmus_api::previews::{PolicyEffects, QueueEffect, UnconfirmedLossResponse};
use isthmus_broker::topology::HOLDING_PREFIX;
use isthmus_broker::{Leader, QueueContents, QueueEntry, Topology};
use isthmus_definitions::objects::policy;
use isthmus_model::SettingKey;
use isthmus_model::internal::parking_queue;
use serde::Deserialize;

use super::reported::{self, Reported};
use super::{dead_letter_targets, names, query};
use crate::api::body::WithSchema;
use crate::api::caller::Caller;
use crate::api::routes::Route;
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, body};
use crate::resources::exchanges::bindings;
use crate::resources::{definitions, policies};

/// Queues whose messages are counted in one turn.
const SLICE: usize = 1_000;

/// The queues that an error's text names. Its `effects` have more.
const NAMED_MAX: usize = 5;

/// A change whose loss can be measured.
#[derive(Clone, Copy)]
pub(super) enum Change {
    PutPolicy,
    DeletePolicy,
    Import,
    Retention,
    Delete(Deleted),
    Reported(Reported),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Deleted {
    Queue,
    ReadyMessages,
    Exchange,
    Binding,
    Vhost,
}

#[derive(Deserialize)]
struct Named {
    vhost: String,
    #[serde(default)]
    name: String,
}

#[derive(Deserialize)]
struct Permanence {
    permanent: Option<bool>,
}

impl Change {
    pub(super) fn of(route: &Route) -> Option<Change> {
        Some(match (route.method, route.path) {
            (method, "/api/policies/{vhost}/{name}" | "/api/operator-policies/{vhost}/{name}") => {
                if method == "put" {
                    Change::PutPolicy
                } else {
                    Change::DeletePolicy
                }
            }
            ("put", "/api/queues/{vhost}/{name}" | "/api/queues/{vhost}/{name}/settings") => {
                Change::Retention
            }
            ("post", "/api/definitions" | "/api/definitions/{vhost}") => Change::Import,
            ("delete", reported::DATA_STREAM) => Change::Reported(Reported::DataStream),
            ("delete", reported::DELIVERY_STREAM) => Change::Reported(Reported::DeliveryStream),
            ("delete", reported::ERROR_RECORDS) => Change::Reported(Reported::ErrorRecords),
            ("post", reported::MESSAGES) => Change::Reported(Reported::Messages),
            ("delete", path) => Change::Delete(match path {
                "/api/queues/{vhost}/{name}" => Deleted::Queue,
                "/api/queues/{vhost}/{name}/contents" => Deleted::ReadyMessages,
                "/api/exchanges/{vhost}/{name}" => Deleted::Exchange,
                "/api/bindings/{vhost}/e/{source}/{kind}/{destination}/{properties}" => {
                    Deleted::Binding
                }
                "/api/vhosts/{vhost}" => Deleted::Vhost,
                _ => return None,
            }),
            _ => return None,
        })
    }

    pub(super) async fn effects(
        self,
        api: &Arc<Api>,
        parts: &mut Parts,
        body: Bytes,
    ) -> Result<PolicyEffects, ApiError> {
        let caller = Caller::from_request_parts(parts, api).await?;
        let table = match self {
            Change::Delete(deleted) => return deleted.effects(api, &caller, parts).await,
            Change::Reported(reported) => {
                return Ok(PolicyEffects::of(vec![reported.effect(api, parts, &body).await?]));
            }
            Change::Retention => return retention(api, &caller, names(parts).await?, &body).await,
            Change::Import => {
                let vhost = names::<Vec<String>>(parts).await?.pop();
                let body = WithSchema(Request::from_parts(parts.clone(), body.into()), PhantomData);
                return Ok(definitions::preview_of(api, &caller, vhost, body).await?.effects);
            }
            Change::PutPolicy => Some(Arc::new(policy::table(body::read(&body)?))),
            Change::DeletePolicy => None,
        };
        let Named { vhost, name } = names(parts).await?;
        caller.must_manage(api, &vhost).await?;
        let Ok(policies::Kind(kind)) = policies::Kind::from_request_parts(parts, api).await;
        if let Some(table) = &table {
            // An invalid policy would count as deleted.
            let parsed = isthmus_broker::Policy::parse(kind, table);
            parsed.map_err(|error| ApiError::Invalid(error.to_string()))?;
        }
        policies::preview::effects(api, (SettingKey::of_vhost(kind, &vhost, &name), table)).await
    }
}

/// The messages that are older than the retention period in a queue's new attributes.
async fn retention(
    api: &Api,
    caller: &Caller,
    Named { vhost, name }: Named,
    body: &[u8],
) -> Result<PolicyEffects, ApiError> {
    caller.must_see(api, &vhost).await?;
    let given = &body::read::<serde_json::Value>(body)?["attributes"]["MessageRetentionPeriod"];
    let seconds = given.as_u64().or_else(|| given.as_str()?.parse().ok());
    // The handler refuses a shorter period.
    let seconds = seconds.and_then(|it| u32::try_from(it).ok()).filter(|it| *it >= 60);
    let found = api.inspect(move |leader| {
        let age = std::time::Duration::from_secs(seconds?.into());
        isthmus_definitions::retention_effect(leader, vhost, name, age)
    });
    Ok(PolicyEffects::of(Vec::from_iter(found.await?)))
}

impl Deleted {
    /// A deletion that cannot succeed loses nothing, and its handler says why it fails.
    async fn effects(
        self,
        api: &Api,
        caller: &Caller,
        parts: &mut Parts,
    ) -> Result<PolicyEffects, ApiError> {
        let Named { vhost, name } = names(parts).await?;
        caller.must_see(api, &vhost).await?;
        let binding = match self {
            Deleted::Binding => Some(bindings::find(api, Path(names(parts).await?)).await?.1),
            _ => None,
        };
        // With `permanent=false`, the request fails unless the trash keeps the messages.
        let is_kept = query::<Permanence>(parts)?.permanent == Some(false);
        let view = api.view().await?;
        let (index, shown) = (api.queue_index(&view).await?, vhost.clone());
        let topics = api.topics.get().filter(|_| self == Deleted::Queue).cloned();
        let (mut effects, emptied) = spawn_blocking(move || {
            let mut after = view.topology.clone();
            let is_rerouted = match (self, binding) {
                (Deleted::Queue, _) => after.delete_queue(&vhost, &name).is_ok(),
                (Deleted::Exchange, _) => after.delete_exchange(&vhost, &name, false).is_ok(),
                (_, Some(binding)) => after.unbind(&vhost, &binding).is_ok(),
                _ => false,
            };
            let sources = is_rerouted.then(|| {
                let outboxes = topics.iter().flat_map(|it| it.dead_letter_sources(&vhost, &name));
                let mut all = dead_letter_targets::lost(&view, &index, &vhost, &after);
                all.extend(outboxes.map(|outbox| QueueEffect {
                    vhost: vhost.clone(),
                    name: outbox,
                    lost_targets: vec![name.clone()],
                    ..QueueEffect::default()
                }));
                all
            });
            let emptied = (!is_kept).then(|| self.emptied(&view.topology, &vhost, &name));
            (sources.unwrap_or_default(), emptied.unwrap_or_default())
        })
        .await?;
        for slice in emptied.chunks(SLICE) {
            let (slice, vhost) = (slice.to_vec(), shown.clone());
            let counting = api.inspect(move |leader| {
                Vec::from_iter(slice.iter().filter_map(|queue| {
                    let discarded = self.count(leader, queue).filter(|count| *count > 0)?;
                    let (vhost, name) = (vhost.clone(), queue.def.name.to_string());
                    Some(QueueEffect { vhost, name, discarded, ..QueueEffect::default() })
                }))
            });
            effects.extend(counting.await?);
        }
        Ok(PolicyEffects::of(effects))
    }

    /// The messages that one of the [emptied](Deleted::emptied) queues loses.
    fn count(self, leader: &Leader<'_>, queue: &QueueEntry) -> Option<u64> {
        let (dispatcher, ledger) = (leader.dispatcher(), leader.ledger());
        // Statistics do not include the messages that an exchange or the scheduler holds.
        if queue.def.name.starts_with(HOLDING_PREFIX) {
            let mut pending = vec![(queue.id, QueueContents::default())];
            let (_, contents) = dispatcher.measure_contents(ledger, &mut pending).pop()?;
            let stored = ledger.queue(queue.id).map_or(0, |stored| stored.runs.len());
            return Some(stored + contents.transient);
        }
        let (_, stats) = dispatcher.stats_of(&[queue.id]).pop()?;
        Some(if self == Deleted::ReadyMessages { stats.ready } else { stats.messages() })
    }

    /// The queues whose messages are deleted.
    fn emptied(self, topology: &Topology, vhost: &str, name: &str) -> Vec<QueueEntry> {
        let names = match self {
            Deleted::Queue => vec![name.to_owned(), parking_queue(name).to_string()],
            Deleted::ReadyMessages => vec![name.to_owned()],
            Deleted::Exchange => vec![format!("{HOLDING_PREFIX}{name}")],
            Deleted::Binding => Vec::new(),
            Deleted::Vhost => {
                let all = topology.queues_with_holding(vhost).unwrap_or_default();
                return all.into_iter().cloned().collect();
            }
        };
        names.iter().filter_map(|name| topology.queue(vhost, name).ok()).cloned().collect()
    }
}

pub(super) fn refusal(effects: PolicyEffects) -> UnconfirmedLossResponse {
    let sources = effects.queues.iter().filter(|queue| queue.loses_target()).take(NAMED_MAX);
    let sources = Vec::from_iter(sources.map(|queue| format!("'{}'", queue.name)));
    let mut reason =
        format!("nothing was changed, because it would {}", effects.harms().join(" and "));
    if !sources.is_empty() {
        let more = if effects.stop_dead_lettering > sources.len() as u64 { ", ..." } else { "" };
        reason += &format!(" ({}{more})", sources.join(", "));
    }
    reason += ", which is more than was confirmed";
    let body = ErrorResponse { error: "conflict".to_owned(), reason };
    UnconfirmedLossResponse { body, effects }
}
