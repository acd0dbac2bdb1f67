//! Exchanges, with their bindings and retained messages.

pub(crate) mod bindings;
mod history;
pub(crate) mod retained;
mod routing;
pub(crate) mod search;

use std::borrow::Cow;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use isthmus_api::exchanges::{DeclareExchange, Exchange, ExchangeStats};
use isthmus_api::field;
use isthmus_broker::ExchangeCounters;
use isthmus_contract::Command;
use isthmus_definitions::objects::{exchange, to_object};
use isthmus_model::{ExchangeDef, TopologyChange};
use serde::Deserialize;
use serde_json::json;

use crate::api::body::Body;
use crate::api::caller::Caller;
use crate::api::fields::match_field;
use crate::api::pages::{Completed, Key, Part, Row, field_of};
use crate::api::routes::{Route, table};
use crate::api::signature::List;
use crate::api::view::{View, spawn_blocking};
use crate::api::{Api, ApiError, ApiState};
use crate::mirror::{History, Ranges};
use crate::resources::vhosts;

pub(super) const ROUTES: &[Route] = table! {
    get    "/api/queues/{vhost}/{name}/bindings" management bindings::list_of_queue "The bindings of a queue";
    get    "/api/exchanges" management list "All exchanges";
    get    "/api/exchanges/{vhost}" management list_of_vhost "The exchanges of a virtual host";
    get    "/api/exchanges/{vhost}/{name}" management get "An exchange";
    get    "/api/exchanges/{vhost}/{name}/history" management history::get "The last 10 minutes of an exchange";
    put    "/api/exchanges/{vhost}/{name}" management put "Declare an exchange";
    delete "/api/exchanges/{vhost}/{name}" management delete "Delete an exchange";
    get    "/api/exchanges/{vhost}/{name}/bindings/source" management bindings::list_from "The bindings from an exchange";
    get    "/api/exchanges/{vhost}/{name}/bindings/destination" management bindings::list_to "The bindings to an exchange";
    get    "/api/bindings" management bindings::list "All bindings";
    get    "/api/bindings/{vhost}" management bindings::list_of_vhost "The bindings of a virtual host";
    get    "/api/bindings/{vhost}/e/{source}/{kind}/{destination}" management bindings::list_between "The bindings between an exchange and a queue or exchange";
    post   "/api/bindings/{vhost}/e/{source}/{kind}/{destination}" management bindings::post "Bind a queue or exchange to an exchange";
    get    "/api/bindings/{vhost}/e/{source}/{kind}/{destination}/{properties}" management bindings::get "A binding";
    delete "/api/bindings/{vhost}/e/{source}/{kind}/{destination}/{properties}" management bindings::delete "Remove a binding";
    post   "/api/exchanges/{vhost}/{name}/route" management routing::route "Where a message would go, and why";
    get    "/api/retained/{vhost}/{exchange}" management retained::list "The retained messages of an exchange";
    delete "/api/retained/{vhost}/{exchange}/{routing_key}" management retained::delete "Delete a retained message";
};

/// Exchanges whose counters are read in one turn of the broker's core.
const SLICE: usize = 1_000;

const MESSAGE_STATS: &str = field!(Exchange, message_stats);

/// An exchange in a list.
#[derive(Clone)]
struct Listed {
    view: Arc<View>,
    vhost: Arc<str>,
    def: Arc<ExchangeDef>,
    ranges: Ranges,
    /// What came in and went out; `None` until it is read.
    counted: Option<(ExchangeCounters, History<2>)>,
}

impl Listed {
    /// As in RabbitMQ, there is no `message_stats` before anything was counted.
    fn stats(&self, ranges: &Ranges) -> Option<ExchangeStats> {
        let (counters, history) = self.counted.as_ref()?;
        (counters.published_in > 0).then(|| ExchangeStats {
            publish_in: counters.published_in,
            publish_in_details: history.details(0, ranges),
            publish_out: counters.published_out,
            publish_out_details: history.details(1, ranges),
            drop_unroutable: counters.unroutable,
        })
    }
}

impl Row for Listed {
    type Shown = Exchange;

    fn name(&self) -> Cow<'_, str> {
        Cow::Borrowed(&self.def.name)
    }

    fn key(&self, field: &str) -> Option<Key<'_>> {
        match field {
            "built_in" => {
                let name = &self.def.name;
                Some(Key::Other((name.is_empty() || name.starts_with("amq.")).into()))
            }
            "type" => Some(Key::Text(exchange::type_name(&self.def).into())),
            _ if field.starts_with(MESSAGE_STATS) => {
                Some(field_of(&json!({ MESSAGE_STATS: self.stats(&Ranges::default()) }), field))
            }
            _ => match_field!(field, Exchange {
                name => Key::Text(self.name()),
                vhost => Key::Text(Cow::Borrowed(&self.vhost)),
                internal => Key::Other(self.def.internal.into()),
            }),
        }
    }

    fn show(&self) -> Exchange {
        let Listed { view, vhost, def, ranges, .. } = self;
        let (policy, _) = view.policies.of_exchange(vhost, &def.name).names();
        Exchange {
            name: def.name.to_string(),
            vhost: vhost.to_string(),
            kind: exchange::type_name(def).into(),
            durable: def.durable,
            auto_delete: def.auto_delete,
            internal: def.internal,
            arguments: to_object(&def.arguments),
            policy: policy.as_deref().map(Into::into),
            message_stats: self.stats(ranges),
        }
    }
}

/// The exchange that a name in a path means: the default exchange has no name that a path could hold.
pub(crate) fn name_in_path(name: &str) -> &str {
    if name == "amq.default" { "" } else { name }
}

impl Completed for Listed {
    const FIELDS: &'static [&'static str] = &[MESSAGE_STATS];

    /// Reads what came in to the exchanges and went out.
    async fn complete(api: &Api, rows: &mut [Listed]) -> Result<(), ApiError> {
        for rows in rows.chunks_mut(SLICE) {
            let names: Vec<(Arc<str>, Arc<str>)> = rows
                .iter()
                .map(|row| (Arc::clone(&row.vhost), Arc::clone(&row.def.name)))
                .collect();
            let counters = api.inspect(move |leader| leader.dispatcher().exchange_counters(&names));
            let (counters, routing) = (counters.await?, api.mirror.routing().await);
            for (row, counters) in rows.iter_mut().zip(counters) {
                let name = (Arc::clone(&row.vhost), Arc::clone(&row.def.name));
                row.counted = Some((counters, routing.exchanges.get(&name)));
            }
        }
        Ok(())
    }
}

/// The requested part of the exchanges in the virtual hosts for which `sees` is true.
async fn listed(
    api: &Api,
    part: Part,
    ranges: Ranges,
    sees: impl Fn(&str) -> bool + Send + 'static,
) -> Result<List<Exchange>, ApiError> {
    ranges.check().map_err(ApiError::Invalid)?;
    let view = Arc::new(api.view().await?);
    let rows = spawn_blocking(move || {
        let mut rows = Vec::new();
        for vhost in view.topology.vhosts().into_iter().filter(|vhost| sees(vhost)) {
            let exchanges = view.topology.exchanges(vhost).unwrap_or_default();
            rows.extend(exchanges.into_iter().map(|def| Listed {
                view: Arc::clone(&view),
                vhost: Arc::clone(vhost),
                def: Arc::clone(def),
                ranges,
                counted: None,
            }));
        }
        rows
    })
    .await?;
    part.of_completed(api, rows).await
}

async fn list(
    State(api): ApiState,
    caller: Caller,
    part: Part,
    Query(ranges): Query<Ranges>,
) -> Result<List<Exchange>, ApiError> {
    let seen = vhosts::seen_by(&caller, &api).await?;
    listed(&api, part, ranges, move |vhost| seen.iter().any(|seen| &**seen == vhost)).await
}

async fn list_of_vhost(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
    part: Part,
    Query(ranges): Query<Ranges>,
) -> Result<List<Exchange>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    listed(&api, part, ranges, move |seen| seen == vhost).await
}

async fn get(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    Query(ranges): Query<Ranges>,
) -> Result<Json<Exchange>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    ranges.check().map_err(ApiError::Invalid)?;
    let view = Arc::new(api.view().await?);
    let def =
        view.topology.exchange(&vhost, name_in_path(&name)).map_err(|_| ApiError::NotFound)?;
    let def = Arc::clone(def);
    let mut row = Listed { view, vhost: vhost.into(), def, ranges, counted: None };
    Listed::complete(&api, std::slice::from_mut(&mut row)).await?;
    Ok(Json(row.show()))
}

async fn put(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    body: Body<DeclareExchange>,
) -> Result<StatusCode, ApiError> {
    let mut body = body.0?;
    let client = caller.client(&api, &vhost).await?;
    let asked = name.clone();
    let existing = api
        .inspect(move |leader| {
            leader.dispatcher().topology().exchange(&vhost, &asked).ok().map(|def| def.durable)
        })
        .await?;
    let is_new = existing.is_none();
    body.durable = body.durable.or(existing).or(Some(false));
    let change = TopologyChange::DeclareExchange(exchange::definition(name.into(), body)?);
    client.ask(|token| Command::Topology { token, change }).await?;
    Ok(if is_new { StatusCode::CREATED } else { StatusCode::NO_CONTENT })
}

#[derive(Debug, Default, Deserialize)]
struct Condition {
    #[serde(rename = "if-unused", default)]
    if_unused: bool,
}

async fn delete(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    Query(condition): Query<Condition>,
) -> Result<StatusCode, ApiError> {
    let client = caller.client(&api, &vhost).await?;
    let asked = name.clone();
    if api
        .inspect(move |leader| leader.dispatcher().topology().exchange(&vhost, &asked).is_err())
        .await?
    {
        return Err(ApiError::NotFound);
    }
    let if_unused = condition.if_unused;
    let change = TopologyChange::DeleteExchange { name: name.into(), if_unused };
    client.ask(|token| Command::Topology { token, change }).await?;
    Ok(StatusCode::NO_CONTENT)
}
