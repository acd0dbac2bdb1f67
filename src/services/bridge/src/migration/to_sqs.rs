//! Moves from this broker to SQS.
//!
//! They are named `sqs://QUEUE`, so that a move from an old broker can fill the same queue.

use std::sync::Arc;
use std::time::Duration;

use isthmus_api::frameworks::{FRAMEWORKS_KEY, Framework};
use isthmus_api::migrations::{
    EXCHANGE_ATTRIBUTE, MoveStatus, ROUTING_KEY_ATTRIBUTE, StartMoveResult, StartMoves, TO_SQS,
};
use isthmus_aws_mapping::head::Field;
use isthmus_broker::{Receive, TraceEvent, Unrestricted};
use isthmus_model::{
    AttachMode, CommandError, Delivery, EncodingId, JMS_SUBSCRIPTION_OWNER,
    JMS_SUBSCRIPTION_PREFIX, QueueDescription, Value, json as convert,
};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Map, Value as Json, json};

use super::actions::{Acting, value};
use super::definitions::add;
use super::{Leg, Move, bridge_name};
use crate::context::Context;
use crate::definition::migration::{IS_ROLLBACK, NAME};
use crate::definition::{Input, Output, declares_stream};
use crate::local::scheduled::may_arrive;
use crate::message::{DEDUPLICATION, Message};
use crate::meter::{Meter, Part};
use crate::supervisor::Bridges;

const ADDRESS: [&str; 2] = [EXCHANGE_ATTRIBUTE, ROUTING_KEY_ATTRIBUTE];

/// The limit of AMQP 0-9-1 for exchange names and routing keys.
const ADDRESS_BYTES_MAX: usize = 255;

/// How many messages of a backlog are inspected before a move.
const SAMPLED: u32 = 10;

/// How long a move waits for a delivery to inspect, if consumers keep the queue empty.
const SAMPLE_WAIT: Duration = Duration::from_secs(1);

/// Carries a message's exchange and routing key through SQS as attributes.
pub(crate) fn carry_address(cx: &Context, message: &mut Message, exchange: &str, key: &str) {
    let Some(migration) = &cx.definition.migration else { return };
    match (&cx.definition.input, &cx.definition.output, migration.is_rollback) {
        (Input::Local(_, from), Output::Aws(..), false) => {
            // Otherwise a publisher could forge them.
            message.remove_headers(|name| ADDRESS.contains(&name));
            let is_native = message.aws_head().is_some_and(|it| it.field(Field::Bridged).is_none());
            if is_native || exchange.is_empty() && key == from.queue.name {
                return;
            }
            for (name, text) in ADDRESS.into_iter().zip([exchange, key]) {
                if !text.is_empty() {
                    message.set_header(name, Value::String(text.to_owned()));
                }
            }
        }
        (Input::Sqs(..), Output::Local(..), true) => {
            let [exchange, key] = ADDRESS.map(|name| {
                let text = message.properties.headers.get(name).and_then(Value::as_str);
                text.unwrap_or_default().to_owned()
            });
            if (1..=ADDRESS_BYTES_MAX).contains(&exchange.len().max(key.len())) {
                message.remove_headers(|name| ADDRESS.contains(&name));
                message.keep_address(&exchange, &key);
            }
        }
        _ => {}
    }
}

impl Move {
    /// The queue that it empties, if it is a move to SQS.
    pub(super) fn queue_for_sqs(&self) -> Option<&str> {
        match (&self.forward.definition.input, &self.forward.definition.output) {
            (Input::Local(_, from), Output::Aws(..)) => Some(&from.queue.name),
            _ => None,
        }
    }

    /// The remote end of its bridge forward, and of its bridge back.
    pub(super) fn remote_ends(&self) -> (Part, Part) {
        match self.queue_for_sqs() {
            Some(_) => (Part::Destination, Part::Source),
            None => (Part::Source, Part::Destination),
        }
    }

    /// The consumers of `queue` other than its bridge.
    fn other_consumers(&self, queue: &QueueDescription) -> usize {
        queue.consumers.saturating_sub(self.forward.is_running().into()) as usize
    }
}

fn length(queue: &QueueDescription) -> u64 {
    queue.ready + queue.taken + queue.delayed
}

impl Bridges {
    pub(super) async fn queue(
        &self,
        vhost: &str,
        name: &str,
    ) -> Result<QueueDescription, CommandError> {
        let client = self.shared.broker.client(vhost.into(), Box::new(Unrestricted)).await?;
        client.describe_queue(name).await
    }

    /// The framework of the first messages of a queue, or of the next one that it delivers.
    async fn framework(&self, vhost: &str, queue: &str, has_consumers: bool) -> Option<Framework> {
        let broker = &self.shared.broker;
        let of = |Delivery { batch, record, .. }: &Delivery| {
            let record = &batch.records[*record as usize];
            let encoding = broker.encodings().get(batch.encoding)?;
            let headers = encoding.properties(batch.head(record)).headers;
            let found = Framework::of(|name| headers.get(name).is_some(), batch.body(record));
            found.filter(|_| batch.encoding != EncodingId::AWS)
        };
        let client = broker.client(vhost.into(), Box::new(Unrestricted)).await.ok()?;
        let look =
            Receive { max: SAMPLED, wait: Duration::ZERO, mode: AttachMode::Browse, lease: None };
        let backlog = client.receive(queue, look).await.unwrap_or_default();
        if !backlog.is_empty() || !has_consumers {
            return backlog.iter().find_map(|message| of(message.delivery()));
        }
        let mut trace = broker.trace();
        let next = async {
            loop {
                for traced in trace.next().await? {
                    if let TraceEvent::Delivered { queue: name, delivery } = &traced.event
                        && (&*traced.vhost, &**name) == (vhost, queue)
                    {
                        return of(delivery);
                    }
                }
            }
        };
        tokio::time::timeout(SAMPLE_WAIT, next).await.ok()?
    }

    pub(super) async fn status_to_sqs(&self, each: &Move, queue: &str) -> MoveStatus {
        let queue = self.queue(&each.forward.key.vhost, queue).await.ok();
        MoveStatus {
            from: None,
            to: each.forward.definition.output.service().map(|it| it.resource.clone()),
            left: each.rollback().and_then(Leg::left),
            client_count: queue.as_ref().map(|queue| each.other_consumers(queue)),
            ..each.status(None, queue.as_ref().map(length))
        }
    }

    /// For a move whose running bridge is idle.
    pub(super) async fn why_unfinished_to_sqs(&self, each: &Move, name: &str) -> Option<String> {
        let vhost = &*each.forward.key.vhost;
        for leg in each.back.iter().chain([&each.forward]) {
            let name = &leg.definition.dead_letter_queue;
            if let Ok(count @ 1..) = self.queue(vhost, name).await.map(|queue| length(&queue)) {
                return Some(format!("{count} messages did not move, and are in queue '{name}'"));
            }
        }
        if let Some(back) = each.rollback() {
            return match self.messages_at_sqs(back).await {
                Some(0) => None,
                Some(count) => Some(format!("{count} messages are still in SQS")),
                None => Some("the SQS queue's attributes cannot be read".to_owned()),
            };
        }
        let moves = self.moves(Some(vhost), None);
        if let Some(other) = moves.iter().find(|other| other.local_queues().contains(&name)) {
            return Some(format!("the move '{}' still fills its queue", other.name));
        }
        if may_arrive(&self.shared.broker, vhost, name).await.unwrap_or(true) {
            return Some("scheduled messages may still arrive here".to_owned());
        }
        match self.queue(vhost, name).await.map(|it| (length(&it), each.other_consumers(&it))) {
            Ok((0, 0)) => None,
            Ok((0, count)) => Some(format!("{count} consumers are still here")),
            Ok((count, _)) => Some(format!("{count} messages are still here")),
            Err(error) => Some(error.to_string()),
        }
    }

    /// `None` also if the source of `leg` is not SQS.
    pub(super) async fn messages_at_sqs(&self, leg: &Leg) -> Option<u64> {
        let (shared, meter) = (&self.shared, Arc::new(Meter::new(self.shared.env.clone())));
        let origin = shared.origin().await.ok()?;
        let cx = Arc::new(Context::new(shared, &leg.key, &leg.plan, &origin, meter).ok()?);
        let Input::Sqs(service, _) = &cx.definition.input else { return None };
        crate::aws::depth::of(&cx, service).await.ok()?
    }
}

impl Acting<'_> {
    pub(super) async fn start_to_sqs(
        &self,
        request: &StartMoves,
        url: &str,
    ) -> Result<Vec<StartMoveResult>, CommandError> {
        let plain = StartMoves {
            to: request.to.clone(),
            names: request.names.clone(),
            options: request.options.clone(),
            prepare: request.prepare,
            ..StartMoves::default()
        };
        let ([queue], true) = (&request.names[..], json!(plain) == json!(request)) else {
            let text = "`to` takes exactly one queue in `names`, and only `options` and `prepare`";
            return Err(CommandError::Invalid(text.to_owned()));
        };
        let name = format!("{TO_SQS}{queue}");
        let started = async {
            let keys = self.keys_to_sqs(queue, url, request).await?;
            match (request.preview, request.prepare) {
                (false, false) => self.forward(&name, Some(keys), false).await,
                (_, true) if self.find(&name).is_some_and(|it| !it.is_prepared()) => {
                    Err(CommandError::Precondition("it has moved already; use rollback".into()))
                }
                (false, true) => self.prepare(&name, keys).await,
                (true, _) => Ok(()),
            }
        };
        let error = started.await.err().map(|error| error.to_string());
        Ok(vec![StartMoveResult { name, error, ..StartMoveResult::default() }])
    }

    /// The definition of the bridge forward, after a test of both ends.
    async fn keys_to_sqs(
        &self,
        queue: &str,
        url: &str,
        request: &StartMoves,
    ) -> Result<Map<String, Json>, CommandError> {
        let refuse = |text: &str| Err(CommandError::Invalid(text.to_owned()));
        let local = self.bridges.queue(self.vhost, queue).await?;
        if local.auto_delete || declares_stream(&local.arguments) {
            return refuse("streams and auto-delete queues cannot move to SQS");
        }
        let (name, mut keys) = (format!("{TO_SQS}{queue}"), Map::new());
        let ends = json!({
            NAME: name, "src-queue": queue, "src-predeclared": true,
            "dest-protocol": "sqs", "dest-uri": url,
        });
        add(&mut keys, ends);
        // Only its owner may consume from a JMS subscription.
        let owner = local.arguments.get(JMS_SUBSCRIPTION_OWNER).and_then(Value::as_str);
        if let Some(owner) = owner.filter(|_| queue.starts_with(JMS_SUBSCRIPTION_PREFIX)) {
            let user = utf8_percent_encode(owner, NON_ALPHANUMERIC).to_string();
            let vhost = utf8_percent_encode(self.vhost, NON_ALPHANUMERIC).to_string();
            keys.insert("src-uri".to_owned(), format!("amqp://{user}@/{vhost}").into());
        }
        let is_reserved = |key: &&String| {
            keys.contains_key(*key) || ["src-uri", "src-protocol", IS_ROLLBACK].contains(&&***key)
        };
        if let Some(key) = request.options.keys().find(is_reserved) {
            return refuse(&format!("the option {key} is set by the move itself"));
        }
        add(&mut keys, json!({ "dest-attributes": [ROUTING_KEY_ATTRIBUTE] }));
        // Unlike the check below, this also covers messages that come later.
        add(&mut keys, json!({ FRAMEWORKS_KEY: "refuse" }));
        keys.extend(request.options.clone());
        let resource = self.validate(&name, &keys)?.output.service().map(|it| it.resource.clone());
        // A rollback would miss the first SQS queue, or take another queue's messages.
        for other in self.bridges.moves(None, None) {
            let Some(service) = other.forward.definition.output.service() else { continue };
            let is_same_move = other.name == name && *other.forward.key.vhost == *self.vhost;
            if is_same_move != (Some(&service.resource) == resource.as_ref()) {
                let (name, url) = (&other.name, &service.resource);
                return refuse(&format!("the move '{name}' goes to {url}; finish it first"));
            }
        }
        let (bridge, definition) = (bridge_name(&name, false), value(keys.clone()));
        let test = self.bridges.test(self.user, (self.vhost, &bridge), Some(definition)).await?;
        let here = test.source.error.map(|error| format!("reading the queue here: {error}"));
        if let Some(error) = here.or(test.destination.error.map(|error| format!("SQS: {error}"))) {
            return refuse(&error);
        }
        if keys.get(FRAMEWORKS_KEY).is_none_or(|word| word != "forward")
            && let Some(found) =
                self.bridges.framework(self.vhost, queue, local.consumers > 0).await
        {
            return refuse(&format!(
                "{}. If your consumers read the format that is used here, add the option \
                 {FRAMEWORKS_KEY}=forward",
                found.refusal()
            ));
        }
        Ok(keys)
    }

    /// The definition of the bridge back, for a move of either direction.
    pub(super) async fn keys_back(
        &self,
        found: &Move,
    ) -> Result<Option<Map<String, Json>>, CommandError> {
        let Some(queue) = found.queue_for_sqs() else { return Ok(found.reversed()) };
        let (forward, mut keys) = (convert::json(&found.forward.plan.value), found.shared_keys());
        for (key, value) in forward.as_object().into_iter().flatten() {
            let own = key.strip_prefix("dest-aws-");
            keys.extend(own.map(|key| (format!("src-aws-{key}"), value.clone())));
        }
        let ends = json!({
            IS_ROLLBACK: true, "src-protocol": "sqs", "src-uri": forward["dest-uri"],
            "dest-queue": queue, "dest-predeclared": true,
        });
        add(&mut keys, ends);
        // The queue has seen the returning messages, and would drop them as duplicates.
        let arguments = self.bridges.queue(self.vhost, queue).await?.arguments;
        if arguments.get("x-message-deduplication").is_some() {
            let header = arguments.get(DEDUPLICATION).and_then(Value::as_str);
            add(&mut keys, json!({ "remove-headers": [header.unwrap_or(DEDUPLICATION)] }));
        }
        Ok(Some(keys))
    }

    /// Receiving needs other permissions than sending, so it is tested before a move stops.
    pub(super) async fn test_way_back(&self, found: &Move) -> Result<(), CommandError> {
        let (bridge, keys) = (bridge_name(&found.name, true), self.keys_back(found).await?);
        let test = self.bridges.test(self.user, (self.vhost, &bridge), keys.map(value)).await?;
        test.source.error.map_or(Ok(()), |it| Err(CommandError::Precondition(format!("SQS: {it}"))))
    }

    /// A move to SQS and a rollback to an old broker would compete for their queue's messages.
    pub(super) fn check_other_move(&self, name: &str, is_back: bool) -> Result<(), CommandError> {
        let other = match (name.strip_prefix(TO_SQS), is_back) {
            (Some(queue), false) => self.find(queue).filter(|it| it.rollback().is_some()),
            (None, true) => {
                self.find(&format!("{TO_SQS}{name}")).filter(|it| it.forward.is_running())
            }
            _ => None,
        };
        other.map_or(Ok(()), |Move { name, .. }| {
            let fix = if is_back { "roll it back" } else { "resume it" };
            let text =
                format!("the move '{name}' sends the queue's messages elsewhere; {fix} first");
            Err(CommandError::Precondition(text))
        })
    }
}
