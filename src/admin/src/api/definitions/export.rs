//! Exports definitions.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use isthmus_model::{BindingDef, Destination, Lifetime, QueueDef, SettingKind, Table};
use isthmus_model::{binding::MARK, json as convert};
use serde_json::{Value, json};

use super::super::caller::{Caller, Tag};
use super::super::view::{View, apart};
use super::super::{
    Api, ApiError, ApiState, behaviours, bindings, exchanges, iam, parameters, permissions,
    policies, users, vhost_properties, vhosts,
};
use super::{RESERVED_PREFIX, sns};

/// Queues whose attributes are looked up in one turn of the broker.
const SLICE: usize = 1_000;

pub(in crate::api) async fn export(
    State(api): ApiState,
    caller: Caller,
) -> Result<Json<Value>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let mut document = objects(&api, None).await?;
    let names = vhosts::names(&api).await?;
    document["product_name"] = "Isthmus".into();
    document["product_version"] = api.status.version().into();
    let settings = api.inspect(|shard| shard.ledger().settings().clone()).await?;
    let properties = |name: &str| settings.get(&vhost_properties::key(name)).map(|table| &**table);
    let shown =
        names.iter().map(|name| Value::Object(vhost_properties::shown(name, properties(name))));
    document["vhosts"] = shown.collect();
    document["users"] = users::all(&api).await?.into();
    for (section, kind) in
        [("iam_users", SettingKind::IdentityPolicy), ("iam_roles", SettingKind::Role)]
    {
        // Without these the document is what tools for RabbitMQ expect.
        if let all @ [_, ..] = &iam::all(&settings, kind)[..] {
            document[section] = all.into();
        }
    }
    if let disabled @ [_, ..] = &behaviours::disabled(&settings)[..] {
        document["behaviours"] = disabled.into();
    }
    document["permissions"] = permissions::all(&api, |_| true).await?.into();
    document["topic_permissions"] = permissions::all_topics(&api, |_| true).await?.into();
    document["parameters"] = parameters::all(&api).await?.into();
    document["global_parameters"] = parameters::all_global(&api).await?.into();
    document["policies"] = policies::all(&api, None, SettingKind::Policy).await?.into();
    sns::export(&api, None, &mut document).await?;
    Ok(Json(document))
}

pub(in crate::api) async fn export_vhost(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
) -> Result<Json<Value>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    caller.must_see(&api, &vhost).await?;
    let mut document = objects(&api, Some(&vhost)).await?;
    let mut parameters = parameters::all(&api).await?;
    parameters.retain(|parameter| parameter["vhost"] == *vhost);
    document["parameters"] = parameters.into();
    let mut policies = policies::all(&api, None, SettingKind::Policy).await?;
    policies.retain(|policy| policy["vhost"] == *vhost);
    document["policies"] = policies.into();
    sns::export(&api, Some(vhost), &mut document).await?;
    Ok(Json(document))
}

/// Exchanges, queues and bindings of a virtual host, or of all.
async fn objects(api: &Api, vhost: Option<&str>) -> Result<Value, ApiError> {
    let names = match vhost {
        Some(vhost) => vec![Arc::from(vhost)],
        None => vhosts::names(api).await?,
    };
    let view = api.view().await?;
    let [exchanges, mut queues, bindings] = apart(move || {
        let mut all = [Vec::new(), Vec::new(), Vec::new()];
        for name in names {
            for (all, found) in all.iter_mut().zip(objects_of(&view, &name)) {
                all.extend(found);
            }
        }
        all
    })
    .await?;
    for slice in queues.chunks_mut(SLICE) {
        add_attributes(api, slice).await?;
    }
    Ok(json!({ "exchanges": exchanges, "queues": queues, "bindings": bindings }))
}

/// Adds what was set on queues beside their arguments. Without it a FIFO queue of SQS would be
/// imported as a standard one, and without its policy.
async fn add_attributes(api: &Api, queues: &mut [Value]) -> Result<(), ApiError> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let names: Vec<_> =
        queues.iter().map(|queue| (text(&queue["vhost"]), text(&queue["name"]))).collect();
    let found = api.inspect(move |shard| {
        let attributes = |(vhost, name): &(String, String)| {
            let id = shard.dispatcher().topology().queue(vhost, name).ok()?.id;
            Some(Arc::clone(&shard.ledger().queue(id)?.attributes))
        };
        names.iter().map(attributes).collect::<Vec<_>>()
    });
    for (queue, found) in queues.iter_mut().zip(found.await?) {
        let attributes = without_state(found);
        if !attributes.is_empty() {
            queue["attributes"] = convert::object(&attributes);
        }
    }
    Ok(())
}

/// The attributes that define a queue. The others are work under way, which a copy must not resume.
pub(super) fn without_state(attributes: Option<Arc<Table>>) -> Table {
    let mut attributes = attributes.map(Arc::unwrap_or_clone).unwrap_or_default();
    attributes.0.retain(|(name, _)| name != "MoveTasks" && !name.starts_with(RESERVED_PREFIX));
    attributes
}

/// Whether a queue can be imported again. Queues of a connection end with it, and only the broker gives
/// names with the reserved prefix.
fn is_exported(def: &QueueDef) -> bool {
    !matches!(def.lifetime, Lifetime::Exclusive(_)) && !def.name.starts_with(RESERVED_PREFIX)
}

fn objects_of(view: &View, vhost: &str) -> [Vec<Value>; 3] {
    let topology = &view.topology;
    let mut exchanges = exchanges::of_vhost(view, vhost);
    exchanges.retain(|exchange| {
        let name = exchange["name"].as_str();
        name.is_some_and(|name| !name.is_empty() && !name.starts_with(RESERVED_PREFIX))
    });
    for exchange in &mut exchanges {
        if let Some(exchange) = exchange.as_object_mut() {
            exchange.remove("policy");
        }
    }
    let queues = topology.queues(vhost).unwrap_or_default();
    let queues = queues.into_iter().filter(|queue| is_exported(&queue.def)).map(|queue| {
        let def = &queue.def;
        json!({
            "name": &*def.name,
            "vhost": vhost,
            "durable": def.lifetime == Lifetime::Durable,
            "auto_delete": def.auto_delete,
            "arguments": convert::object(&def.arguments),
        })
    });
    let bindings = bindings::of_vhost(topology, vhost, false);
    let has_exported_ends = |binding: &&BindingDef| match &binding.destination {
        // It belongs to a subscription of SNS, and nobody else can make it.
        _ if binding.arguments.get(MARK).is_some() => false,
        Destination::Queue(name) => {
            topology.queue(vhost, name).is_ok_and(|queue| is_exported(&queue.def))
        }
        Destination::Exchange(_) => true,
    };
    let bindings = bindings.iter().filter(has_exported_ends).map(|binding| {
        let (destination, kind) = match &binding.destination {
            Destination::Queue(name) => (name, "queue"),
            Destination::Exchange(name) => (name, "exchange"),
        };
        json!({
            "source": &*binding.source,
            "vhost": vhost,
            "destination": &**destination,
            "destination_type": kind,
            "routing_key": &*binding.routing_key,
            "arguments": convert::object(&binding.arguments),
        })
    });
    [exchanges, queues.collect(), bindings.collect()]
}
