//! Observes who consumes at the old broker.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_api::migrations::following::Attention;
use isthmus_api::migrations::{OldClientRole, OldSubscription};
use isthmus_contract::jms::{binding_key, is_pattern};
use isthmus_model::federation::PURPOSE;
use isthmus_model::internal::Internal;
use serde_json::Value as Json;

use super::limits::{self, ConnectionLimit};
use super::stored::Migration;
use crate::migration::survey::{self, ADVISORY_PREFIX, Management, Survey, rabbitmq};
use crate::migration::{names, topics};
use crate::stored::Key;
use crate::supervisor::Shared;

/// How the consumer tags of moves begin.
const OWN_TAGS: [&str; 2] = ["isthmus-move-", "bridge.move."];

const QUEUES: &str = "queues?columns=vhost,name,type,messages,exclusive,auto_delete,arguments,\
                      effective_policy_definition,message_stats.get,message_stats.get_no_ack,\
                      message_stats.get_empty";

const BINDINGS: &str = "bindings?columns=vhost,source,destination,destination_type";

/// The policy keys by which a queue drops or rejects messages. Its arguments begin with `x-`.
const LIMITS: [&str; 4] = ["message-ttl", "expires", "max-length", "max-length-bytes"];

/// A queue, or the durable subscriptions of a client ID.
#[derive(Default)]
pub(super) struct OldSource {
    pub(super) consumers: u32,
    /// Whether one of them looks like the AMQP 1.0 link of a move. RabbitMQ lists such links
    /// without their connections.
    pub(super) has_anonymous_link: bool,
    pub(super) messages: Option<u64>,
    /// How often it was polled.
    pub(super) polls: u64,
    /// Whether it has a TTL, an expiry or a length limit.
    pub(super) is_limited: bool,
    pub(super) attention: BTreeSet<Attention>,
}

/// The old broker at one moment.
#[derive(Default)]
pub(super) struct OldBroker {
    /// By the virtual hosts and names of their moves.
    pub(super) sources: BTreeMap<Key, OldSource>,
    pub(super) subscriptions: Vec<OldSubscription>,
    /// ActiveMQ's topics and wildcards that have subscribers.
    pub(super) topics: BTreeSet<String>,
    /// RabbitMQ's, which have no moves.
    pub(super) auto_delete_queues: BTreeSet<String>,
    pub(super) exclusive_queues: BTreeSet<Key>,
    pub(super) has_jobs: bool,
    pub(super) limits: Vec<ConnectionLimit>,
    /// Why its limits could not be read.
    pub(super) limits_problem: Option<String>,
}

impl Migration {
    pub(super) async fn observe(&self, shared: &Shared) -> Result<OldBroker, String> {
        let uri = self.management_uri()?;
        let observed = async {
            let api = Management::new(shared, &self.vhost, &uri)?;
            if self.is_activemq {
                let survey = survey::activemq::survey(&api).await?;
                let limits = Vec::from_iter(limits::of_activemq(self, &survey.connectors));
                return Ok(OldBroker { limits, ..of_activemq(&self.vhost, survey) });
            }
            let (queues, consumers) =
                tokio::try_join!(rabbitmq::list(&api, QUEUES), rabbitmq::list(&api, "consumers"))?;
            let (limits, limits_problem) = limits::of_rabbitmq(self, &api).await;
            Ok::<_, String>(OldBroker {
                limits,
                limits_problem,
                ..of_rabbitmq(&queues, &consumers)
            })
        };
        observed.await.map_err(|problem| format!("the management API at {uri}: {problem}"))
    }

    /// The exchanges that RabbitMQ's exclusive queues are bound to.
    pub(super) async fn exclusively_bound(
        &self,
        shared: &Shared,
        old: &OldBroker,
    ) -> Result<BTreeSet<String>, String> {
        if old.exclusive_queues.is_empty() {
            return Ok(BTreeSet::new());
        }
        let uri = self.management_uri()?;
        let api = Management::new(shared, &self.vhost, &uri)?;
        let bindings = rabbitmq::list(&api, BINDINGS).await;
        let exchange = |binding: &Json| {
            let queue = Key::new(binding["vhost"].as_str()?, binding["destination"].as_str()?);
            let source = binding["source"].as_str().filter(|it| !it.is_empty())?;
            (binding["destination_type"] == "queue" && old.exclusive_queues.contains(&queue))
                .then(|| source.to_owned())
        };
        let bindings =
            bindings.map_err(|problem| format!("the management API at {uri}: {problem}"))?;
        Ok(bindings.iter().filter_map(exchange).collect())
    }

    /// The old broker's virtual hosts. Fails unless the management user sees all of them.
    pub(super) async fn old_vhosts(&self, shared: &Shared) -> Result<Vec<String>, String> {
        if self.is_activemq {
            return Ok(vec![self.vhost.clone()]);
        }
        let uri = self.management_uri()?;
        let api = Management::new(shared, &self.vhost, &uri)?;
        let (user, vhosts) = tokio::try_join!(
            api.ask("api", "whoami", None),
            rabbitmq::list(&api, "vhosts?columns=name")
        )
        .map_err(|problem| format!("the management API at {uri}: {problem}"))?;
        let is_administrator = match &user["tags"] {
            Json::Array(tags) => tags.iter().any(|tag| tag == "administrator"),
            // Before RabbitMQ 3.9.
            tags => tags.as_str().unwrap_or_default().split(',').any(|tag| tag == "administrator"),
        };
        if !is_administrator {
            return Err("the management user needs the tag administrator to see all queues".into());
        }
        Ok(vhosts.iter().filter_map(|it| Some(it["name"].as_str()?.to_owned())).collect())
    }
}

fn key_of(queue: &Json) -> Option<Key> {
    Some(Key::new(queue["vhost"].as_str()?, queue["name"].as_str()?))
}

fn of_rabbitmq(queues: &[Json], consumers: &[Json]) -> OldBroker {
    let mut old = OldBroker::default();
    for queue in queues {
        let Some(key) = key_of(queue) else { continue };
        let arguments = &queue["arguments"];
        if queue["auto_delete"] == true && Internal::of_name(&key.name).is_none() {
            old.auto_delete_queues.insert(key.name.to_string());
        }
        if queue["exclusive"] == true && arguments[PURPOSE].is_null() {
            old.exclusive_queues.insert(key.clone());
        }
        if queue["exclusive"] == true
            || queue["auto_delete"] == true
            || !arguments[PURPOSE].is_null()
            || Internal::of_name(&key.name).is_some()
        {
            continue;
        }
        let counters = ["get", "get_no_ack", "get_empty"].map(|it| &queue["message_stats"][it]);
        let polls = counters.iter().filter_map(|it| it.as_u64()).fold(0, u64::saturating_add);
        let attention = [
            (polls > 0, Attention::Polling),
            (arguments["x-single-active-consumer"] == true, Attention::SingleActive),
            (queue["type"] == "stream", Attention::Stream),
        ];
        let has_limit = |key: &&str| {
            !arguments[format!("x-{key}")].is_null()
                || !queue["effective_policy_definition"][*key].is_null()
        };
        let source = OldSource {
            is_limited: LIMITS.iter().any(has_limit),
            messages: queue["messages"].as_u64(),
            polls,
            attention: attention.into_iter().filter(|it| it.0).map(|it| it.1).collect(),
            ..OldSource::default()
        };
        old.sources.insert(key, source);
    }
    for consumer in consumers {
        let tag = consumer["consumer_tag"].as_str().unwrap_or_default();
        let source = key_of(&consumer["queue"]).and_then(|key| old.sources.get_mut(&key));
        let Some(source) = source.filter(|_| !OWN_TAGS.iter().any(|own| tag.starts_with(own)))
        else {
            continue;
        };
        source.consumers += 1;
        // The tag of a link is its handle.
        source.has_anonymous_link |= tag == "0" && consumer["channel_details"]["name"].is_null();
        source.attention.extend((consumer["exclusive"] == true).then_some(Attention::Exclusive));
    }
    old
}

fn of_activemq(vhost: &str, survey: Survey) -> OldBroker {
    let mut sources = BTreeMap::new();
    let queues = survey.queues.iter().filter(|(name, _)| !is_pattern(name) && !name.contains(','));
    for (name, queue) in queues {
        let attention = survey.grouped.contains(name).then_some(Attention::Grouped);
        let (messages, attention) = (queue.messages, attention.into_iter().collect());
        sources.insert(
            Key::new(vhost, name),
            OldSource { messages, attention, ..OldSource::default() },
        );
    }
    for consumer in &survey.queue_consumers {
        let add = |source: &mut OldSource| {
            source.consumers += 1;
            source.attention.extend(consumer.is_selective.then_some(Attention::Selective));
            source.attention.extend(consumer.is_exclusive.then_some(Attention::Exclusive));
        };
        for name in consumer.destination.split(',') {
            let name = name.strip_prefix("queue://").unwrap_or(name);
            if is_pattern(name) {
                let pattern = binding_key(name);
                let matching =
                    sources.iter_mut().filter(|it| topics::overlap(&pattern, &it.0.name));
                matching.for_each(|(_, source)| add(source));
            } else if let Some(source) = sources.get_mut(&Key::new(vhost, name)) {
                add(source);
            }
        }
    }
    for each in &survey.subscriptions {
        let name = format!("{}{}", names::CLIENT, each.client_id);
        let clients = survey.clients.get(&name).into_iter().flatten();
        let source = sources.entry(Key::new(vhost, &name)).or_default();
        source.consumers = clients.filter(|it| it.role == OldClientRole::Consumer).count() as u32;
        source.messages = Some(source.messages.unwrap_or(0) + each.messages);
    }
    let Survey { subscriptions, mut topics, scheduled, .. } = survey;
    topics.retain(|name| !name.starts_with(ADVISORY_PREFIX));
    OldBroker {
        sources,
        subscriptions,
        topics,
        has_jobs: scheduled > Some(0),
        ..OldBroker::default()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_applications_count_as_consumers() {
        let queue = json!({ "vhost": "/", "name": "q" });
        let temporary = json!({ "vhost": "/", "name": "t", "auto_delete": true });
        let tags = ["isthmus-move-1", "bridge.move.q", "bridge.other", "ctag1"];
        let consumers = tags.map(|tag| json!({ "queue": queue, "consumer_tag": tag }));
        let old = of_rabbitmq(&[queue.clone(), temporary], &consumers);
        let counts: Vec<_> = old.sources.iter().map(|it| (&*it.0.name, it.1.consumers)).collect();
        assert_eq!(counts, [("q", 2)]);
    }
}
