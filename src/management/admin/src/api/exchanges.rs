//! Exchanges.

use std::borrow::Cow;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::Response;
use isthmus_broker::ExchangeCounters;
use isthmus_contract::Command;
use isthmus_definitions::objects::exchange::{self, ExchangeBody};
use isthmus_model::{ExchangeDef, TopologyChange};
use serde::Deserialize;
use serde_json::{Value, json};

use super::body::Body;
use super::caller::Caller;
use super::pages::{Completed, Key, Part, Row, field_of};
use super::view::{View, spawn_blocking};
use super::{Api, ApiError, ApiState, vhosts};
use crate::mirror::{History, Ranges};

/// Exchanges whose counters are read in one turn of the broker's core.
const SLICE: usize = 1_000;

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
    fn add_stats(&self, shown: &mut Value, ranges: &Ranges) {
        if let Some((counters, history)) = &self.counted
            && counters.published_in > 0
        {
            shown["message_stats"] = json!({
                "publish_in": counters.published_in,
                "publish_in_details": history.details(0, ranges),
                "publish_out": counters.published_out,
                "publish_out_details": history.details(1, ranges),
                "drop_unroutable": counters.unroutable,
            });
        }
    }
}

impl Row for Listed {
    type Shown = Value;

    fn name(&self) -> Cow<'_, str> {
        Cow::Borrowed(&self.def.name)
    }

    fn key(&self, field: &str) -> Option<Key<'_>> {
        match field {
            "name" => Some(Key::Text(self.name())),
            "vhost" => Some(Key::Text(Cow::Borrowed(&self.vhost))),
            "built_in" => {
                let name = &self.def.name;
                Some(Key::Other((name.is_empty() || name.starts_with("amq.")).into()))
            }
            "type" => Some(Key::Text(exchange::type_name(&self.def).into())),
            "internal" => Some(Key::Other(self.def.internal.into())),
            _ => field.starts_with("message_stats").then(|| {
                let mut stats = json!({});
                self.add_stats(&mut stats, &Ranges::default());
                field_of(&stats, field)
            }),
        }
    }

    fn show(&self) -> Value {
        let mut shown = show(&self.view, &self.vhost, &self.def);
        self.add_stats(&mut shown, &self.ranges);
        shown
    }
}

/// The exchange that a name in a path means: the default exchange has no name that a path could hold.
pub(super) fn name_in_path(name: &str) -> &str {
    if name == "amq.default" { "" } else { name }
}

fn show(view: &View, vhost: &str, def: &ExchangeDef) -> Value {
    let mut shown = exchange::to_json(vhost, def);
    shown["policy"] = view.policies.of_exchange(vhost, &def.name).names().0.as_deref().into();
    shown
}

impl Completed for Listed {
    const FIELDS: &'static [&'static str] = &["message_stats"];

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
) -> Result<Response, ApiError> {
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
    part.old_of_completed(api, rows).await
}

pub(super) async fn list(
    State(api): ApiState,
    caller: Caller,
    part: Part,
    Query(ranges): Query<Ranges>,
) -> Result<Response, ApiError> {
    let seen = vhosts::seen_by(&caller, &api).await?;
    listed(&api, part, ranges, move |vhost| seen.iter().any(|seen| &**seen == vhost)).await
}

pub(super) async fn list_of_vhost(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
    part: Part,
    Query(ranges): Query<Ranges>,
) -> Result<Response, ApiError> {
    caller.must_see(&api, &vhost).await?;
    listed(&api, part, ranges, move |seen| seen == vhost).await
}

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    Query(ranges): Query<Ranges>,
) -> Result<Json<Value>, ApiError> {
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

pub(super) async fn put(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    body: Body<ExchangeBody>,
) -> Result<StatusCode, ApiError> {
    let body = body.0?;
    let client = caller.client(&api, &vhost).await?;
    let asked = name.clone();
    let is_new = api
        .inspect(move |shard| shard.dispatcher().topology().exchange(&vhost, &asked).is_err())
        .await?;
    let change = TopologyChange::DeclareExchange(exchange::definition(name.into(), body)?);
    client.ask(|token| Command::Topology { token, change }).await?;
    Ok(if is_new { StatusCode::CREATED } else { StatusCode::NO_CONTENT })
}

#[derive(Debug, Default, Deserialize)]
pub(super) struct Condition {
    #[serde(rename = "if-unused", default)]
    if_unused: bool,
}

pub(super) async fn delete(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    Query(condition): Query<Condition>,
) -> Result<StatusCode, ApiError> {
    let client = caller.client(&api, &vhost).await?;
    let asked = name.clone();
    if api
        .inspect(move |shard| shard.dispatcher().topology().exchange(&vhost, &asked).is_err())
        .await?
    {
        return Err(ApiError::NotFound);
    }
    let if_unused = condition.if_unused;
    let change = TopologyChange::DeleteExchange { name: name.into(), if_unused };
    client.ask(|token| Command::Topology { token, change }).await?;
    Ok(StatusCode::NO_CONTENT)
}
