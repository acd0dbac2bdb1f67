//! Publishes to this broker.
//!
//! Each durable message with an id is stored in one log entry with a note of that id. The note goes
//! when the source confirms the settlement. So the notes that a new session finds name exactly the
//! messages that are stored here and may be delivered again.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use isthmus_amqp10::convert::{Foreign, moved};
use isthmus_aws_mapping::edits::rewrite;
use isthmus_broker::Client;
use isthmus_model::federation::Relay;
use isthmus_model::{
    Batch, BatchAnnotations, BatchBuilder, CommandError, EncodingId, NO_TTL, Note, PublishRefusal,
    RecordFlags, RecordOptions, TTL_MS_MAX, TopologyChange, TtlMs, unix_ms,
};
use tokio::time::Instant;

use super::recipients::Recipients;
use super::{change, ensure_queue, super_stream};
use crate::amqp091::head;
use crate::context::Context;
use crate::definition::{Input, Place, Queue};
use crate::end::{Cause, Destination, Failure, Verdict, Work};
use crate::message::{Id, Message};
use crate::meter::State;
use crate::migration::requests::ReplyQueues;
use crate::migration::{address, replaced};
use crate::mqtt::qos0;
use crate::openwire;
use crate::transform::MARKS;

/// If a source got a settlement and its confirmation was lost, the message never comes again. Notes of
/// earlier sessions therefore go after this long, which is above the longest visibility timeout.
const INHERITED_FOR: Duration = Duration::from_secs(2 * 3600);

/// Of those notes only the newest are kept, so that a flapping link cannot fill the session.
const INHERITED_MAX: usize = 70_000;

struct LocalDestination {
    cx: Arc<Context>,
    client: Client,
    vhost: String,
    user: Arc<str>,
    /// Whether the bridge declares its destination queue.
    has_queue: bool,
    /// Whether messages go to a stream or a super stream, which store transient messages too.
    is_stream: bool,
    /// Whether all messages go to one exchange.
    has_exchange: bool,
    /// Set if the queue that each message names is checked.
    recipients: Option<Recipients>,
    /// All ids that have a note.
    noted: HashSet<Id>,
    /// Those of earlier sessions that have not come again.
    inherited: HashSet<Id>,
    opened_at: Instant,
    reply_queues: ReplyQueues,
}

fn session_name(cx: &Context) -> String {
    format!("{}@{}", cx.name, cx.vhost_mark)
}

pub(crate) async fn open(
    cx: &Arc<Context>,
    place: &Place,
    queue: Option<&Queue>,
) -> Result<Box<dyn Destination>, Failure> {
    let client = cx.client(place).await?;
    let is_stream = match queue {
        Some(queue) => ensure_queue(cx, &client, &place.vhost, queue).await?.is_some(),
        None => cx.definition.changes.partitioning.is_some(),
    };
    match cx.definition.changes.fixed_exchange().filter(|name| !name.is_empty()) {
        Some(name) if is_stream => super_stream::prepare(cx, &client, name).await?,
        Some(name) => change(&client, TopologyChange::LookUpExchange { name: name.into() }).await?,
        None => {}
    }
    let recipients = match cx.definition.checks_each_queue() {
        true => Some(Recipients::open(cx, place).await?),
        false => None,
    };
    let mut notes = Vec::new();
    if !cx.is_test {
        notes = match client.open_bridge_session(&session_name(cx)).await {
            // The bridge has a new owner.
            Err(CommandError::Refused(_)) => {
                end_session(cx, place).await?;
                client.open_bridge_session(&session_name(cx)).await?
            }
            opened => opened?,
        };
    }
    // A note's value is its time.
    notes.sort_unstable_by(|one, other| other.value.cmp(&one.value));
    let ids: Vec<Id> =
        notes.iter().filter_map(|note| Some(Id::from_be_bytes(*note.key.first_chunk()?))).collect();
    let (newest, oldest) = ids.split_at(ids.len().min(INHERITED_MAX));
    let mut destination = LocalDestination {
        cx: Arc::clone(cx),
        client,
        vhost: place.vhost.clone(),
        user: Arc::clone(cx.user(place)?.name()),
        has_queue: queue.is_some(),
        is_stream,
        has_exchange: cx.definition.changes.fixed_exchange().is_some(),
        recipients,
        noted: ids.iter().copied().collect(),
        inherited: newest.iter().copied().collect(),
        opened_at: Instant::now(),
        reply_queues: ReplyQueues::default(),
    };
    destination.forget(oldest);
    Ok(Box::new(destination))
}

/// Ends the bridge's persistent session at `place`, with its notes.
pub(crate) async fn end_session(cx: &Context, place: &Place) -> Result<(), CommandError> {
    super::end_session(cx, &place.vhost, &session_name(cx)).await
}

/// The encoding in which the first of `messages` is stored, and how many in a row have it.
pub(crate) fn first_run<'m>(
    cx: &Context,
    messages: impl IntoIterator<Item = &'m Message>,
) -> (EncodingId, usize) {
    let mut encodings = messages.into_iter().map(|message| match &message.head {
        Some((id, _)) if message.keeps_head || *id == EncodingId::AMQP_1_0 => *id,
        _ if qos0::is_native(cx, message) => EncodingId::MQTT,
        _ if openwire::is_native(cx, message) => EncodingId::OPENWIRE,
        _ if message.aws_head().is_some() => EncodingId::AWS,
        _ => EncodingId::AMQP_0_9_1,
    });
    let Some(first) = encodings.next() else { return (EncodingId::AMQP_0_9_1, 0) };
    (first, 1 + encodings.take_while(|id| *id == first).count())
}

/// A batch of `messages`, which all have this `encoding`.
pub(crate) fn batch_of(cx: &Context, encoding: EncodingId, messages: &[&Message]) -> Arc<Batch> {
    relayed_batch_of(cx, encoding, messages, None)
}

/// The same for messages that may be moved, and then all have this `relay`.
fn relayed_batch_of(
    cx: &Context,
    encoding: EncodingId,
    messages: &[&Message],
    relay: Option<Relay>,
) -> Arc<Batch> {
    let bytes = messages.iter().map(|each| each.bytes() + 96).sum();
    let mut batch = BatchBuilder::with_capacity(encoding, messages.len(), bytes);
    for message in messages {
        let properties = &message.properties;
        // A retained message has arrived even if no queue takes it.
        let flags = match (message.scheduling, message.exchange.is_empty()) {
            (None, false) if message.retain => RecordFlags::RETAIN,
            // Subscribers may come before it fires.
            (Some(flags), false) => flags,
            (flags, _) => RecordFlags::MANDATORY.with(flags.unwrap_or_default()),
        };
        let mut options = RecordOptions {
            ttl_ms: properties.expiry_ms.map_or(NO_TTL, |ms| TtlMs::new(ms.min(TTL_MS_MAX))),
            priority: properties.priority.unwrap_or(0),
            flags: flags.with(RecordFlags::of_mode(message.stated_mode(), true)),
        };
        // The old broker of a move has verified the user.
        let trusts_user_id = cx.definition.migration.is_some()
            && matches!(message.head, Some((EncodingId::AMQP_0_9_1, _)));
        let head: &[u8] = match &message.head {
            Some((_, head)) if message.keeps_head => head,
            _ if encoding == EncodingId::MQTT => &qos0::head(message),
            _ if encoding == EncodingId::OPENWIRE => {
                &openwire::head_of(message, cx.shared.broker.encodings(), cx.env().now_ms())
            }
            // Only this encoding keeps the types of a map message.
            Some((EncodingId::AMQP_1_0, head)) => {
                &Foreign::new(properties, &message.body).with_original(head).head()
            }
            _ => &match message.aws_head().filter(|_| encoding == EncodingId::AWS) {
                Some(head) => rewrite(head, properties, &MARKS),
                None => head::encode(message, trusts_user_id),
            },
        };
        // Without the flag, consumers would see the header that carries its AMQP 1.0 form.
        if trusts_user_id && moved::may_carry(encoding, head) {
            options.flags = options.flags.with(RecordFlags::MORE_KEYS);
        }
        let address = match (&message.origin, &relay) {
            (Some(origin), Some(Relay::MeshQueue(_))) => {
                batch.address(&origin.exchange, &origin.key)
            }
            _ => batch.address(&message.exchange, &message.routing_key),
        };
        batch.add(address, head, &message.body, options);
    }
    let annotations = messages.iter().map(|each| each.annotations.as_ref());
    let marks = match relay {
        None => BatchAnnotations::new(annotations),
        Some(relay) => {
            BatchAnnotations::relayed(relay, None, annotations.map(Option::<&_>::cloned).collect())
                .with_times(messages.iter().map_while(|each| each.appended_ms).collect())
        }
    };
    Arc::new(Batch { marks, ..batch.finish() })
}

/// Why this broker has not taken `message` from `user`.
pub(super) fn explain(
    refusal: PublishRefusal,
    message: &Message,
    user: &str,
    vhost: &str,
) -> Failure {
    let exchange = if message.exchange.is_empty() { "amq.default" } else { &message.exchange };
    let (exchange, key) =
        (format!("exchange '{exchange}' in vhost '{vhost}'"), &message.routing_key);
    match refusal {
        PublishRefusal::Unroutable => Failure::unroutable(message),
        PublishRefusal::Full | PublishRefusal::Duplicate => {
            Failure::new(State::Full, format!("a queue for key '{key}' is full"))
        }
        PublishRefusal::TooLarge => Failure::refused(format!(
            "the message exceeds the MaximumMessageSize of a queue for key '{key}'"
        )),
        PublishRefusal::NoExchange => Failure::refused(format!("there is no {exchange}")),
        PublishRefusal::InternalExchange => Failure::refused(format!("{exchange} is internal")),
        PublishRefusal::Forbidden => {
            Failure::refused(format!("user '{user}' may not write to {exchange} with key '{key}'"))
        }
    }
}

fn note(id: Id, value: Option<Arc<[u8]>>) -> Note {
    Note { key: id.to_be_bytes().into(), value }
}

impl LocalDestination {
    /// Whether each message leaves a queue of the same virtual host for one other queue. That needs no
    /// more storage, and waiting for the quota could keep the host from ever getting below it.
    fn only_relocates(&self) -> bool {
        let Input::Local(place, from) = &self.cx.definition.input else { return false };
        let source = (place.vhost.clone(), from.queue.name.clone());
        self.has_queue
            && place.vhost == self.vhost
            && !self.cx.meter.streams.lock().contains(&source)
    }

    /// Whether usage is at most a quarter above the quota. Dead-lettering can copy what the bridge has
    /// moved, and return it to the bridge, so without a ceiling the host could grow for ever.
    async fn is_near_quota(&mut self) -> bool {
        let (broker, vhost) = (&self.cx.shared.broker, Arc::from(self.vhost.as_str()));
        let usage =
            broker.inspect(move |leader| leader.dispatcher().quota_usage(leader.ledger(), &vhost));
        usage.await.flatten().is_some_and(|(bytes, max)| bytes <= max + max / 4)
    }

    async fn publish(
        &mut self,
        batch: &[Message],
        verdicts: &mut [Verdict],
    ) -> Result<(), Failure> {
        let mut shortage = self.client.shortage();
        shortage.quota = shortage.quota && !(self.only_relocates() && self.is_near_quota().await);
        if shortage.is_persistent() {
            let text = format!("this broker is {}", shortage.reason());
            verdicts.fill(Verdict::Retry(Failure::new(State::Blocked, text)));
            return Ok(());
        }
        // The source notices it within a second, and returns these messages.
        let ended = replaced::ended_queues(&self.cx).await?;
        if batch.iter().any(|it| !it.is_redriven && ended.contains(&it.routing_key)) {
            let failure = Failure::temporary("a durable subscription has changed here");
            return Err(failure.caused_by(Cause::Outage));
        }
        let now: Arc<[u8]> = unix_ms(self.cx.shared.broker.wall_clock()).to_be_bytes().into();
        let (mut messages, mut awaited, mut notes) = (Vec::new(), Vec::new(), Vec::new());
        let (encoding, count) = first_run(&self.cx, batch);
        let relay = address::relay(&self.cx);
        let refusals = match &mut self.recipients {
            Some(recipients) => recipients.refusals(&self.cx, &batch[..count]).await?,
            None => HashMap::new(),
        };
        let mut unanswerable = self.reply_queues.refusals(&self.cx, &batch[..count]).await?;
        for (at, (message, verdict)) in batch[..count].iter().zip(verdicts).enumerate() {
            // The note of a transient message would outlive it, and its redelivery would be dropped.
            let id = message.receipt.id.filter(|_| message.properties.durable || self.is_stream);
            let may_be_known = message.redelivered || message.may_be_unflagged;
            if may_be_known && id.is_some_and(|id| self.inherited.remove(&id)) {
                *verdict = Verdict::Known;
            } else if message.exchange.is_empty()
                && let Some(reason) = refusals.get(message.routing_key.as_str())
            {
                *verdict = Verdict::Rejected(reason.clone());
            } else if let Some(reason) = unanswerable.remove(&at) {
                *verdict = Verdict::Rejected(reason);
            } else if message.exchange.len() > 255
                || message.routing_key.len() > usize::from(u16::MAX)
            {
                *verdict = Verdict::Rejected("its exchange or routing key is too long".to_owned());
            } else {
                notes
                    .extend(id.map(|id| (messages.len() as u32, note(id, Some(Arc::clone(&now))))));
                self.noted.extend(id);
                *verdict = Verdict::InDoubt;
                messages.push(message);
                awaited.push(verdict);
            }
        }
        if messages.is_empty() {
            return Ok(());
        }
        let exceptions = self
            .client
            .publish_noted(relayed_batch_of(&self.cx, encoding, &messages, relay), notes)
            .await?;
        awaited.iter_mut().for_each(|verdict| **verdict = Verdict::Accepted);
        let mut result = Ok(());
        for exception in exceptions {
            let at = exception.record as usize;
            let mut failure = explain(exception.refusal, messages[at], &self.user, &self.vhost);
            if exception.refusal == PublishRefusal::NoExchange && !self.has_exchange {
                failure.state = State::Unroutable;
            }
            if exception.refusal == PublishRefusal::TooLarge {
                *awaited[at] = Verdict::Rejected(failure.text.to_string());
            } else if self.has_queue && failure.state == State::Unroutable {
                // Opening the destination again declares the queue.
                (*awaited[at], result) = (Verdict::Unsent, Err(failure));
            } else {
                *awaited[at] = Verdict::Retry(failure);
            }
        }
        result
    }
}

impl Destination for LocalDestination {
    fn send<'a>(&'a mut self, batch: &'a [Message], verdicts: &'a mut [Verdict]) -> Work<'a> {
        Box::pin(self.publish(batch, verdicts))
    }

    fn forget(&mut self, ids: &[Id]) {
        let is_due = self.opened_at.elapsed() > INHERITED_FOR;
        let stale = if is_due { std::mem::take(&mut self.inherited) } else { HashSet::new() };
        let noted = ids.iter().chain(&stale).filter(|id| self.noted.remove(id));
        let removals: Vec<Note> = noted.map(|id| note(*id, None)).collect();
        if !removals.is_empty() {
            // If this fails, the next session inherits the notes.
            drop(self.client.note(removals));
        }
    }
}
