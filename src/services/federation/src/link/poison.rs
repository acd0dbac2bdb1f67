//! Dead-letters the messages that this broker will never accept, so that they do not block a link.
//!
//! Rejecting them upstream would lose them wherever the queue has no dead-letter exchange.

use std::sync::Arc;

use isthmus_amqp091::codec::Malformed;
use isthmus_amqp091::codec::fields::Fields;
use isthmus_api::federation::LinkKind;
use isthmus_bridge::remote::Itself;
use isthmus_bridge::{Failure, State};
use isthmus_broker::{Client, decide};
use isthmus_contract::{Command, declare};
use isthmus_model::federation::Relay;
use isthmus_model::internal::LINK_DEAD_LETTERS;
use isthmus_model::{
    Action, Annotations, CommandError, EncodingId, Lifetime, NO_TTL, PublishRefusal, RecordFlags,
    RecordOptions, Resource, Table, TopologyChange, Value,
};

use super::Link;
use super::bindings::{table_of, text};
use super::convert::Message;
use super::forward::batches_of;
use crate::amqp::Delivery;
use crate::service::ITSELF;

/// How much of a malformed head is kept. It must fit into a consumer's header frame.
const HEAD_BYTES_MAX: usize = 64 << 10;

/// `message` as it goes to the dead-letter queue, with the headers that bridges set.
pub(super) fn dead_letter<'d>(message: Message<'d>, reason: &str) -> Message<'d> {
    let mut annotations = message.annotations.map(Arc::unwrap_or_clone).unwrap_or_default();
    annotations.headers.merge(&table_of([
        (isthmus_model::internal::ERROR_HEADER, text(reason)),
        ("x-isthmus-exchange", text(&message.exchange)),
        ("x-isthmus-routing-key", text(&message.routing_key)),
    ]));
    let flags = message.options.flags.without(RecordFlags::MORE_KEYS);
    let flags = flags.with(RecordFlags::DURABLE).with(RecordFlags::MANDATORY);
    Message {
        exchange: "".into(),
        routing_key: LINK_DEAD_LETTERS.into(),
        options: RecordOptions { ttl_ms: NO_TTL, flags, ..message.options },
        annotations: Some(Arc::new(annotations)),
        ..message
    }
}

/// The dead letter for a delivery that cannot be decoded: its body, with its head in a header.
pub(super) fn unreadable(delivery: &Delivery, malformed: Malformed) -> Message<'_> {
    let head = &delivery.head[..delivery.head.len().min(HEAD_BYTES_MAX)];
    let headers = table_of([("x-isthmus-properties", Value::Binary(head.to_vec()))]);
    let message = Message {
        id: None,
        encoding: EncodingId::AMQP_0_9_1,
        exchange: String::from_utf8_lossy(&delivery.exchange),
        routing_key: String::from_utf8_lossy(&delivery.routing_key),
        head: Fields { delivery_mode: Some(2), ..Fields::default() }.write().into(),
        body: &delivery.body,
        options: RecordOptions::default(),
        annotations: Some(Arc::new(Annotations { headers, ..Annotations::default() })),
        redelivered: delivery.redelivered,
    };
    dead_letter(message, &format!("the upstream sent a {malformed}"))
}

/// Whether a refusal concerns this message, and not all messages of the link.
pub(super) async fn is_at_fault(
    link: &Link,
    message: &Message<'_>,
    refusal: PublishRefusal,
) -> bool {
    match (refusal, &link.plan.upstream.user, link.plan.key.kind) {
        (PublishRefusal::TooLarge, ..) => true,
        (PublishRefusal::Forbidden, Some(owner), LinkKind::Exchange) => {
            let owner = (link.shared.options.users)(owner);
            let Ok(mut access) = owner.enter(&link.plan.key.vhost).await else { return false };
            let (exchange, key) = (&*message.exchange, &*message.routing_key);
            let to_exchange =
                decide(&mut *access, |it| it.check(Action::Write, Resource::Exchange(exchange)))
                    .await;
            let with_key =
                decide(&mut *access, |it| it.check_topic(Action::Write, exchange, key)).await;
            to_exchange.is_ok()
                && (with_key.is_err() || message.options.flags.has(RecordFlags::MORE_KEYS))
        }
        _ => false,
    }
}

/// Stores a link's dead letters. Its owner needs no permission for that, as for diverted copies.
#[derive(Default)]
pub(super) struct DeadLetterQueue(Option<Client>);

impl DeadLetterQueue {
    /// Publishes `letters`, and leaves those that were refused. Returns why they were.
    pub(super) async fn store(
        &mut self,
        link: &Link,
        letters: &mut Vec<Message<'_>>,
    ) -> Result<Option<Failure>, Failure> {
        let vhost = &link.plan.key.vhost;
        let client = match &mut self.0 {
            Some(client) => client,
            none => {
                tracing::warn!(
                    "the link moves messages that it cannot store to {LINK_DEAD_LETTERS}"
                );
                let user = Arc::new(Itself(ITSELF.into()));
                none.insert(link.shared.connect(user, vhost, "Federation dead letters").await?)
            }
        };
        if !ensure_queue(client, vhost).await? {
            let text = format!("queue '{LINK_DEAD_LETTERS}' is not durable; delete it");
            return Ok(Some(Failure::refused(text)));
        }
        let batches = batches_of(&Relay::Upstream, None, letters);
        let (mut refused, mut first) = (Vec::new(), 0);
        for (batch, exceptions) in batches.iter().zip(client.publish_all(&batches).await?) {
            refused.extend(exceptions.iter().map(|it| letters[first + it.record as usize].clone()));
            first += batch.records.len();
        }
        link.meter.update(|status| status.rejected += (letters.len() - refused.len()) as u64);
        *letters = refused;
        let text = format!("queue '{LINK_DEAD_LETTERS}' is full; empty it, or raise its limit");
        Ok((!letters.is_empty()).then(|| Failure::new(State::Full, text)))
    }
}

/// Returns whether the queue is durable.
async fn ensure_queue(client: &Client, vhost: &str) -> Result<bool, CommandError> {
    match client.describe_queue(LINK_DEAD_LETTERS).await {
        Err(CommandError::NotFound(_)) => {
            let name = LINK_DEAD_LETTERS.into();
            let def = declare::queue(name, Lifetime::Durable, false, Table::default(), vhost)?;
            let change = TopologyChange::DeclareQueueFor { def, uses: Vec::new() };
            client.ask(|token| Command::Topology { token, change }).await.map(|_| true)
        }
        found => Ok(found?.is_durable),
    }
}
