//! What only the start of a move needs to know of RabbitMQ.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use isthmus_model::federation::PURPOSE;
use isthmus_model::{BindingDef, Destination};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use serde_json::Value as Json;

use super::rabbitmq::{MQTT_PREFIX, list};
use super::{Management, text};
use crate::definition::Uri;
use crate::migration::compare::binding;
use crate::rabbitmq::delays_returns;
use crate::supervisor::Shared;

/// How RabbitMQ's queues and streams can be read.
#[derive(Default)]
pub(crate) struct Terms {
    pub(crate) stream_port: Option<u16>,
    pub(crate) delivery_limits: HashMap<String, u64>,
    /// The queues that hold back a message that is returned to them.
    pub(crate) delaying_returns: HashSet<String>,
    /// The bindings of applications' exclusive and auto-delete queues, by their exchange.
    pub(crate) temporary_bindings: HashMap<Arc<str>, Vec<BindingDef>>,
}

/// The subscriptions of MQTT clients do not count, because the move of a topic can reach them.
fn temporary_queue(queue: &Json) -> Option<Destination> {
    let name = queue["name"].as_str().filter(|it| !it.starts_with(MQTT_PREFIX))?;
    let is_temporary = queue["exclusive"] == true || queue["auto_delete"] == true;
    (is_temporary && queue["arguments"][PURPOSE].is_null()).then(|| Destination::Queue(name.into()))
}

fn delaying_queue(queue: &Json) -> Option<String> {
    let by_policy = queue["effective_policy_definition"]["delayed-retry-type"].as_str();
    let retry_type = by_policy.or(queue["arguments"]["x-delayed-retry-type"].as_str());
    text(&queue["name"]).filter(|_| queue["type"] == "quorum" && delays_returns(retry_type))
}

impl Terms {
    /// Asks the management API at `uri` about the broker `old`, for moves in `vhost`.
    pub(crate) async fn of(
        shared: &Shared,
        vhost: &str,
        uri: &Uri,
        old: &Uri,
    ) -> Result<Terms, String> {
        let api = Management::new(shared, vhost, uri)?;
        let vhost = utf8_percent_encode(old.vhost(), NON_ALPHANUMERIC);
        let path = format!(
            "queues/{vhost}?columns=name,type,exclusive,auto_delete,arguments,effective_policy_definition"
        );
        let (overview, queues) =
            tokio::try_join!(api.ask("api", "overview", None), list(&api, &path))?;
        let temporary: HashSet<_> = queues.iter().filter_map(temporary_queue).collect();
        let mut temporary_bindings = HashMap::<_, Vec<_>>::new();
        if !temporary.is_empty() {
            let listed = list(&api, &format!("bindings/{vhost}")).await?;
            let all = listed.iter().filter_map(binding);
            for each in all.filter(|it| temporary.contains(&it.destination)) {
                temporary_bindings.entry(Arc::clone(&each.source)).or_default().push(each);
            }
        }
        let protocol = if old.tls { "stream/ssl" } else { "stream" };
        let mut listeners = overview["listeners"].as_array().into_iter().flatten();
        let listener = listeners.find(|listener| listener["protocol"] == protocol);
        let limits = queues.iter().filter_map(|queue| {
            let declared = queue["arguments"]["x-delivery-limit"].as_i64();
            let by_policy = queue["effective_policy_definition"]["delivery-limit"].as_i64();
            // A negative one is no limit.
            let limit = |number: i64| u64::from(u32::try_from(number).unwrap_or(u32::MAX));
            text(&queue["name"]).zip(declared.into_iter().chain(by_policy).map(limit).min())
        });
        Ok(Terms {
            stream_port: listener.and_then(|it| it["port"].as_u64()?.try_into().ok()),
            delivery_limits: limits.collect(),
            delaying_returns: queues.iter().filter_map(delaying_queue).collect(),
            temporary_bindings,
        })
    }
}
