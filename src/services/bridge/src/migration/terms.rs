//! Finds out whether and how a queue can move without a change to its messages.

use isthmus_api::migrations::StartMoveResult;
use isthmus_broker::Unrestricted;
use isthmus_model::{CommandError, QueueDescription, Value, json as convert};
use serde_json::{Map, Value as Json};

use super::actions::Acting;
use super::definitions::Protocol;
use super::start::Starting;
use super::survey::Terms;
use super::{Kind, Move, bridge_name};
use crate::definition::migration::{
    DELIVERY_LIMIT, FILTER_PROPERTY, PROTOCOL, STREAM_CONSUMERS, STREAM_PORT,
};
use crate::definition::{Input, declares_stream};
use crate::rabbitmq;
use crate::stored::Key;

type Keys = Map<String, Json>;

/// The options that say how RabbitMQ is read.
pub(super) const OPTIONS: [&str; 3] = [PROTOCOL, DELIVERY_LIMIT, FILTER_PROPERTY];

impl Starting<'_> {
    /// Adds to the `keys` of a move how it reads from RabbitMQ, and to `outcome` what it cannot keep.
    pub(super) async fn complete(
        &self,
        mut keys: Keys,
        terms: &Terms,
        outcome: &mut StartMoveResult,
    ) -> Result<Keys, CommandError> {
        if self.protocol != Protocol::Amqp {
            return Ok(keys);
        }
        let (request, name) = (self.request, outcome.name.as_str());
        let queue = self.client.describe_queue(name).await?;
        if self.is_retry_queue(name, &queue, &keys).await? {
            let what = "it looks like a retry queue (a TTL, a dead-letter exchange, no consumer)";
            if request.all && !request.names.contains(&outcome.name) {
                outcome.skipped = Some(format!(
                    "{what}, so its timers fire at the old broker; name it to move it anyway"
                ));
                return Ok(keys);
            }
            outcome.warning = Some(format!("{what}; the timers of its backlog restart here"));
        }
        let is_stream = declares_stream(&queue.arguments);
        let applies = |key: &str| OPTIONS.contains(&key) && (is_stream || key != FILTER_PROPERTY);
        let mut more: Keys =
            request.options.clone().into_iter().filter(|it| applies(&it.0)).collect();
        if !request.stream_consumers.is_empty() {
            if !is_stream {
                return Err(CommandError::Invalid(
                    "it is not a stream, so it has no offsets".into(),
                ));
            }
            more.insert(STREAM_CONSUMERS.into(), request.stream_consumers.clone().into());
        }
        keys.insert(PROTOCOL.into(), "auto".into());
        keys.extend(terms.delivery_limits.get(name).map(|n| (DELIVERY_LIMIT.into(), (*n).into())));
        keys.extend(more);
        if keys[PROTOCOL] == "auto" && terms.delaying_returns.contains(name) {
            return Err(CommandError::Precondition(rabbitmq::delayed_returns_problem()));
        }
        if is_stream {
            outcome.warning = self.add_stream_port(name, &mut keys, terms).await?;
        }
        Ok(keys)
    }

    /// Returns a warning if the stream will not keep its timestamps.
    async fn add_stream_port(
        &self,
        name: &str,
        keys: &mut Keys,
        terms: &Terms,
    ) -> Result<Option<String>, CommandError> {
        let what = "its messages get new timestamps, and those of stream clients may be converted";
        let lost = |why: &str| Ok(Some(format!("{what}: {why}")));
        let Some(port) = self.request.stream_port.or(terms.stream_port) else {
            return lost(
                "to keep them, enable RabbitMQ's stream plugin and give the stream port (--stream-port)",
            );
        };
        keys.insert(STREAM_PORT.into(), port.into());
        if let Err(error) = self.acting.test(name, keys).await {
            if self.request.stream_port.is_some() || keys.contains_key(STREAM_CONSUMERS) {
                return Err(error);
            }
            // The reported port may be behind a firewall or a port mapping.
            keys.remove(STREAM_PORT);
            return lost(&format!("{error}; to keep them, give the stream port (--stream-port)"));
        }
        let is_new = self.acting.bridges.moves(Some(self.acting.vhost), Some(name)).is_empty();
        if is_new && self.client.describe_stream(name).await?.next > 0 {
            let why = "the stream here has messages already, and timestamps cannot decrease";
            return Ok(Some(format!("its messages get new timestamps: {why}")));
        }
        Ok(None)
    }

    /// Whether messages wait in it to be dead-lettered. RabbitMQ does not report their age.
    async fn is_retry_queue(
        &self,
        name: &str,
        queue: &QueueDescription,
        keys: &Keys,
    ) -> Result<bool, CommandError> {
        let old_clients = self.survey.and_then(|survey| survey.clients.get(name));
        let is_consumed = queue.consumers > 0 || old_clients.is_some_and(|all| !all.is_empty());
        if is_consumed || queue.options.dead_letter_exchange.is_none() {
            return Ok(false);
        }
        // Looking at a message counts as a delivery.
        let may_look = !self.request.preview
            && queue.options.delivery_limit.is_none_or(|it| it >= rabbitmq::DEFAULT_DELIVERY_LIMIT);
        if queue.options.message_ttl_ms.is_some() || !self.request.all || !may_look {
            return Ok(queue.options.message_ttl_ms.is_some());
        }
        let key = Key::new(self.acting.vhost, &bridge_name(name, false));
        let definition = Value::Map(convert::table(keys.clone()));
        let cx = self.acting.bridges.trial(self.acting.user, &key, definition).await?;
        let first = rabbitmq::first_properties(&cx).await;
        first.map(|it| it.is_some_and(|it| it.expiry_ms.is_some())).map_err(|failure| {
            CommandError::Invalid(format!(
                "cannot check whether it is a retry queue ({}); move it by name",
                failure.text
            ))
        })
    }
}

impl Acting<'_> {
    /// ActiveMQ forwards whatever is sent to a composite queue, and has no way around that.
    pub(super) async fn refuse_second_forwarding(&self, found: &Move) -> Result<(), CommandError> {
        let is_jms = matches!(found.forward.definition.input, Input::OpenWire(..));
        if !is_jms || found.kind() != Kind::Queue || found.rollback().is_some() {
            return Ok(());
        }
        let broker = &self.bridges.shared.broker;
        let client = broker.client(self.vhost.into(), Box::new(Unrestricted)).await?;
        let Ok(QueueDescription { id, .. }) = client.describe_queue(&found.name).await else {
            return Ok(());
        };
        match broker.inspect(move |leader| leader.dispatcher().forwards(id)).await {
            Some(true) => Err(CommandError::Precondition(
                "its policy has forward-to, and a composite queue at ActiveMQ would copy each \
                 message again; consume the messages here and remove the policy, or force it (--force) and \
                 accept duplicates without a marker".into(),
            )),
            _ => Ok(()),
        }
    }
}
