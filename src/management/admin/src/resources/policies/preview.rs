//! What a policy would apply to, before it is saved.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Json;
use axum::extract::{Path, Query, State};
use isthmus_api::common::Object;
use isthmus_api::policies::{Policy, PolicyMatch, PolicyMatches, PolicyPreview, PutPolicy};
use isthmus_api::previews::PolicyEffects;
use isthmus_broker::policy::{Effective, NamedPolicy};
use isthmus_definitions::PolicyChange;
use isthmus_definitions::objects::policy;
use isthmus_model::{SettingKey, SettingKind, Table, Value as ModelValue};
use serde::Deserialize;

use super::Kind;
use crate::api::body::{Body, WithSchema};
use crate::api::caller::Caller;
use crate::api::signature::Either;
use crate::api::view::{View, spawn_blocking};
use crate::api::{Api, ApiError, ApiState, request};

/// Names that are listed of each kind.
const LISTED_MAX: usize = 100;

/// How long names are compared with a pattern. One that backtracks can take a millisecond for each.
const TIME_MAX: Duration = Duration::from_secs(2);

/// A policy that is not there yet.
#[derive(Debug, Deserialize)]
pub(super) struct PreviewQuery {
    pattern: Option<String>,
    #[serde(rename = "apply-to")]
    apply_to: Option<String>,
    priority: Option<i64>,
    /// The policy that it is to replace, if it has a name already.
    name: Option<String>,
}

/// `policies/V/matches?pattern=…`: what such a policy would apply to. Without a pattern, `matches` is a
/// policy's name like any other.
pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    kind: Kind,
    Path((vhost, name)): Path<(String, String)>,
    Query(query): Query<PreviewQuery>,
) -> Result<Either<Json<Policy>, Json<PolicyPreview>>, ApiError> {
    match &query.pattern {
        Some(pattern) if name == "matches" => {
            caller.must_see(&api, &vhost).await?;
            let table = table(pattern, &query);
            let key = SettingKey::of_vhost(kind.0, &vhost, &query.name.unwrap_or_default());
            Ok(Either::Right(Json(preview(&api, key, Arc::new(table)).await?)))
        }
        _ => super::get(State(api), caller, kind, Path((vhost, name))).await.map(Either::Left),
    }
}

pub(super) async fn of_put(
    State(api): ApiState,
    caller: Caller,
    Kind(kind): Kind,
    Path((vhost, name)): Path<(String, String)>,
    WithSchema(body, _): WithSchema<Body<Object>, PutPolicy>,
) -> Result<Json<PolicyPreview>, ApiError> {
    caller.must_manage(&api, &vhost).await?;
    let (key, table) =
        (SettingKey::of_vhost(kind, &vhost, &name), Arc::new(policy::table(body.0?)));
    isthmus_broker::Policy::check_stream_keys(&table)
        .map_err(|error| ApiError::Invalid(error.to_string()))?;
    let matches = preview(&api, key.clone(), Arc::clone(&table)).await?;
    Ok(Json(PolicyPreview { effects: Some(effects(&api, (key, Some(table))).await?), ..matches }))
}

pub(super) async fn of_deletion(
    State(api): ApiState,
    caller: Caller,
    Kind(kind): Kind,
    Path((vhost, name)): Path<(String, String)>,
) -> Result<Json<PolicyEffects>, ApiError> {
    caller.must_manage(&api, &vhost).await?;
    let key = SettingKey::of_vhost(kind, &vhost, &name);
    api.settings().await?.get(&key).ok_or(ApiError::NotFound)?;
    Ok(Json(effects(&api, (key, None)).await?))
}

pub(crate) async fn effects(api: &Api, change: PolicyChange) -> Result<PolicyEffects, ApiError> {
    let (turn, definitions) = (Arc::clone(&api.matching).lock_owned().await, api.definitions()?);
    let comparing = request::spawn(async move {
        let _turn = turn;
        definitions.policy_effects(vec![change]).await
    });
    Ok(comparing.await.map_err(|_| ApiError::Unavailable)??)
}

/// The policy as a setting. What it would set does not matter.
fn table(pattern: &str, query: &PreviewQuery) -> Table {
    let text = |text: &str| ModelValue::String(text.to_owned());
    let setting = match query.apply_to.as_deref() {
        Some("topics") => {
            let target = ModelValue::Map(Table(vec![("queue".to_owned(), text("any"))]));
            ("forward-to".to_owned(), ModelValue::List(vec![target]))
        }
        // Streams have this key too.
        _ => ("max-length-bytes".to_owned(), ModelValue::Int(1)),
    };
    let definition = Table(vec![setting]);
    Table(vec![
        ("pattern".to_owned(), text(pattern)),
        ("apply-to".to_owned(), text(query.apply_to.as_deref().unwrap_or("all"))),
        ("priority".to_owned(), ModelValue::Int(query.priority.unwrap_or(0))),
        ("definition".to_owned(), ModelValue::Map(definition)),
    ])
}

async fn preview(api: &Api, key: SettingKey, table: Arc<Table>) -> Result<PolicyPreview, ApiError> {
    isthmus_broker::Policy::parse(key.kind, &table)
        .map_err(|error| ApiError::Invalid(error.to_string()))?;
    let turn = Arc::clone(&api.matching).lock_owned().await;
    let view = api.view().await?;
    let compared = move || {
        // Held to the end, even if the client has left.
        let _turn = turn;
        compare(&view, &key, &table, Instant::now() + TIME_MAX)
    };
    spawn_blocking(compared).await?
}

/// What the policy `key` would apply to if it were `table`.
fn compare(
    view: &View,
    key: &SettingKey,
    table: &Arc<Table>,
    until: Instant,
) -> Result<PolicyPreview, ApiError> {
    let View { topology, policies: now, .. } = view;
    let (mut alone, mut then) = (now.emptied(), now.clone());
    alone.set(key, Some(table));
    then.set(key, Some(table));
    let of = |effective: Effective| {
        let [policy, operator] = [effective.policy, effective.operator];
        if key.kind == SettingKind::OperatorPolicy { operator } else { policy }
    };
    let is_late = || Instant::now() >= until;
    let queues = topology.queues(&key.vhost).unwrap_or_default().into_iter();
    let queues = queues.take_while(|_| !is_late()).filter_map(|queue| {
        of(alone.of_queue(&key.vhost, &queue.def))?;
        let [now, then] = [now, &then].map(|all| of(all.of_queue(&key.vhost, &queue.def)));
        Some(matched(&queue.def.name, key, now, then))
    });
    let exchanges = topology.exchanges(&key.vhost).unwrap_or_default().into_iter();
    let exchanges = exchanges.filter(|exchange| !exchange.name.is_empty());
    let exchanges = exchanges.take_while(|_| !is_late()).filter_map(|exchange| {
        of(alone.of_exchange(&key.vhost, &exchange.name))?;
        let [now, then] = [now, &then].map(|all| of(all.of_exchange(&key.vhost, &exchange.name)));
        Some(matched(&exchange.name, key, now, then))
    });
    let found =
        PolicyPreview { queues: listed(queues), exchanges: listed(exchanges), effects: None };
    if is_late() {
        let why = "pattern: matching it against all names takes too long. Patterns without \
             look-around and back-references are faster";
        return Err(ApiError::Invalid(why.to_owned()));
    }
    Ok(found)
}

/// A queue or exchange whose name matches: whether the policy would hold for it, and which one does now
/// or would instead.
fn matched(
    name: &str,
    key: &SettingKey,
    now: Option<Arc<NamedPolicy>>,
    then: Option<Arc<NamedPolicy>>,
) -> (bool, PolicyMatch) {
    let applies = then.as_ref().is_some_and(|then| then.name == key.name);
    let other = if applies { now.filter(|now| now.name != key.name) } else { then };
    let other = other.map(|other| other.name.to_string());
    let (replaces, overridden_by) = if applies { (other, None) } else { (None, other) };
    (applies, PolicyMatch { name: name.to_owned(), replaces, overridden_by })
}

/// The first names, and how many there are in all.
fn listed(all: impl Iterator<Item = (bool, PolicyMatch)>) -> PolicyMatches {
    let mut matches = PolicyMatches::default();
    for (applies, item) in all {
        matches.matching += 1;
        matches.applies_to += u64::from(applies);
        if matches.items.len() < LISTED_MAX {
            matches.items.push(item);
        }
    }
    matches
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::api::tests::World;

    #[tokio::test]
    async fn preview_tells_which_policy_would_hold() {
        let world = World::start();
        for name in ["orders", "orders.eu", "bills"] {
            world.create_queue(&format!("queues/%2F/{name}")).await;
        }
        let policy = |pattern: &str, priority: i64| json!({ "pattern": pattern, "priority": priority, "definition": { "max-length": 5 } });
        assert_eq!(world.put("policies/%2F/low", &policy("^orders$", 1)).await, 201);
        assert_eq!(world.put("policies/%2F/high", &policy("eu$", 9)).await, 201);
        let query = "policies/%2F/matches?pattern=%5Eorders&priority=5&apply-to=queues";
        let found = world.get(query).await.json;
        assert_eq!(
            (&found["queues"]["matching"], &found["queues"]["applies_to"]),
            (&json!(2), &json!(1))
        );
        assert_eq!(
            found["queues"]["items"],
            json!([
                { "name": "orders", "replaces": "low", "overridden_by": null },
                { "name": "orders.eu", "replaces": null, "overridden_by": "high" },
            ])
        );
        assert_eq!(found["exchanges"]["matching"], 0);
        let key = SettingKey::of_vhost(SettingKind::Policy, "/", "new");
        let query = PreviewQuery { pattern: None, apply_to: None, priority: None, name: None };
        let (view, table) = (world.api.view().await.expect("it leads"), table("a", &query));
        let late = compare(&view, &key, &Arc::new(table), Instant::now());
        assert!(matches!(late, Err(ApiError::Invalid(_))), "a part is no answer");
        assert_eq!(world.get("policies/%2F/matches?pattern=(").await.status, 400);
        assert_eq!(world.get("policies/%2F/matches").await.status, 404, "no policy is called so");
        assert_eq!(world.put("policies/%2F/matches", &policy("x", 0)).await, 201);
        assert_eq!(world.get("policies/%2F/matches").await.json["pattern"], "x");
    }
}
