//! Where a message would go, and why: nothing is published.

mod forwarding;

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use isthmus_api::routing::{RouteExplanation, RouteStep, TestRoute};
use isthmus_broker::filtering::Routed;
use isthmus_broker::policy::Forwarded;
use isthmus_broker::topology::{self, Rule, Step};
use isthmus_model::{CommandError, Destination, Table, json as convert};
use serde_json::{Map, Value};

use super::bindings::show;
use crate::api::body::Body;
use crate::api::caller::Caller;
use crate::api::view::spawn_blocking;
use crate::api::{ApiError, ApiState};
use crate::resources::messages::publish;

/// What routing reads of the message.
struct Properties<'m> {
    /// The message as filters see it, if it could be published.
    message: Option<Routed<'m>>,
    headers: Table,
    others: Map<String, Value>,
}

impl topology::Properties for Properties<'_> {
    fn follows(&mut self, rule: &Rule) -> bool {
        self.message.as_mut().is_some_and(|message| topology::Properties::follows(message, rule))
    }

    fn headers(&mut self) -> Table {
        self.headers.clone()
    }

    fn property(&mut self, name: &str) -> Option<String> {
        match self.others.get(name)? {
            Value::String(text) => Some(text.clone()),
            value => Some(value.to_string()),
        }
    }
}

pub(super) async fn route(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, exchange)): Path<(String, String)>,
    body: Body<TestRoute>,
) -> Result<Json<RouteExplanation>, ApiError> {
    let TestRoute { routing_key: key, properties, payload } = body.0?;
    caller.must_see(&api, &vhost).await?;
    let view = api.view().await?;
    let readers = api.broker()?.readers();
    let explained = spawn_blocking(move || {
        let headers = convert::table(properties.headers);
        let exchange = super::name_in_path(&exchange);
        let mut neutral = publish::properties(&properties.others).unwrap_or_default();
        neutral.headers = headers.clone();
        let batch = publish::batch(readers.encodings, exchange, &key, &neutral, payload.as_bytes());
        let message = batch.as_ref().ok().map(|batch| readers.message(batch, 0));
        let mut properties = Properties { message, headers, others: properties.others };
        let steps = view.topology.explain(&vhost, exchange, &key, &mut properties)?;
        let forwarded = forwarding::explain(&view, &vhost, &key, &steps, &mut properties);
        Ok::<_, CommandError>(explanation(&vhost, &key, &steps, &forwarded))
    });
    Ok(Json(explained.await??))
}

/// The queues that the bindings of `steps` lead to.
fn queues_of(steps: &[Step]) -> Vec<Arc<str>> {
    let reached = steps.iter().flat_map(|step| &step.bindings);
    let queues = reached.filter_map(|binding| match &binding.destination {
        Destination::Queue(name) => Some(Arc::clone(name)),
        Destination::Exchange(_) => None,
    });
    queues.collect()
}

fn explanation(
    vhost: &str,
    key: &str,
    steps: &[Step],
    forwarded: &Forwarded<Arc<str>>,
) -> RouteExplanation {
    let mut queues: Vec<_> = forwarded.queues.iter().map(|(name, _)| Arc::clone(name)).collect();
    queues.sort_unstable();
    queues.dedup();
    let is_refused = steps.first().is_some_and(|step| step.exchange.internal);
    let reason = match forwarded.hops.first().filter(|_| queues.is_empty() && !is_refused) {
        Some(hop) => Some(format!("no target of policy '{}' accepts it", hop.policy.name)),
        None => reason(key, steps, queues.is_empty(), is_refused),
    };
    let step = |step: &Step| RouteStep {
        exchange: Arc::clone(&step.exchange.name),
        kind: if step.exchange.delayed { "x-delayed-message" } else { step.exchange.kind.name() },
        bindings_total: step.bindings_total,
        bindings: step.bindings.iter().map(|binding| show(vhost, binding)).collect(),
        random: step.exchange.kind.is_random(),
        alternate: step.alternate.clone(),
        delay_ms: step.delay_ms,
    };
    RouteExplanation {
        routed: !queues.is_empty() && !is_refused,
        queues,
        steps: steps.iter().map(step).collect(),
        forwarding: forwarded.hops.iter().map(forwarding::show).collect(),
        reason,
    }
}

/// Why the message reaches no queue; `None` if it does.
fn reason(key: &str, steps: &[Step], is_lost: bool, is_refused: bool) -> Option<String> {
    let named = |step: &Step| match &*step.exchange.name {
        "" => "the default exchange".to_owned(),
        name => format!("exchange '{name}'"),
    };
    if is_refused {
        let text = format!("{} is internal: clients may not publish to it", named(steps.first()?));
        return Some(text);
    }
    if !is_lost {
        return None;
    }
    let dead_ends = steps.iter().filter(|step| step.bindings.is_empty());
    let reasons = dead_ends.map(|step| {
        let end = match (&*step.exchange.name, step.bindings_total) {
            ("", _) => format!("there is no queue '{key}'"),
            (_, 0) => format!("nothing is bound to {}", named(step)),
            (_, 1) => format!("the binding of {} does not match", named(step)),
            (_, total) => format!("none of the {total} bindings of {} matches", named(step)),
        };
        match &step.alternate {
            Some(alternate) if !steps.iter().any(|s| s.exchange.name == *alternate) => {
                format!("{end}, and its alternate exchange '{alternate}' does not exist")
            }
            _ => end,
        }
    });
    Some(reasons.collect::<Vec<_>>().join("; "))
}

#[cfg(test)]
mod tests {
    use axum::http::Method;
    use serde_json::json;

    use crate::api::tests::World;

    #[tokio::test]
    async fn answer_tells_the_queues_or_why_there_are_none() {
        let world = World::start();
        world.create_queue("queues/%2F/eu").await;
        let bind = json!({ "routing_key": "eu.*" });
        let bound = world.ask(Method::POST, "bindings/%2F/e/amq.topic/q/eu", &bind).await;
        assert_eq!(bound.status, 201);
        let route = async |exchange: &str, key: &str| {
            let body = json!({ "routing_key": key, "properties": { "headers": { "a": 1 } } });
            world.ask(Method::POST, &format!("exchanges/%2F/{exchange}/route"), &body).await
        };
        let there = route("amq.topic", "eu.new").await.json;
        assert_eq!((&there["routed"], &there["queues"]), (&json!(true), &json!(["eu"])));
        assert_eq!(there["steps"][0]["bindings"][0]["routing_key"], "eu.*");
        let lost = route("amq.topic", "us.new").await.json;
        let why = "the binding of exchange 'amq.topic' does not match";
        assert_eq!((&lost["routed"], &lost["reason"]), (&json!(false), &json!(why)));
        assert_eq!(route("amq.default", "eu").await.json["queues"], json!(["eu"]));
        let lost = route("amq.default", "us").await.json;
        assert_eq!(lost["reason"], "there is no queue 'us'");
        assert_eq!(route("missing", "").await.status, 404);
    }
}
